//! The scenario `any-site`, which draws a whole site from the seed: its layout, its faults and its operator's actions.
//!
//! `draw` makes a [`Plan`], and `site` runs it. Every response is compared with `model`, which has the promises of the
//! manual, and knows the stored data only as `zgrep` would find it (`census`). `search` runs and shrinks many plans.

mod census;
mod coverage;
mod diagnoses;
mod directory;
mod draw;
mod exemptions;
mod model;
mod plan;
mod process;
mod query;
mod receiver;
mod search;
mod settings;
mod shrink;
mod site;

pub use self::diagnoses::diagnosed_sites;
pub use self::plan::Plan;
pub use self::search::{Search, Source};
pub use self::site::run;

/// The name of the scenario.
pub const NAME: &str = "any-site";
/// Its description.
pub const ABOUT: &str = "a site whose layout, faults and operator are all drawn from the seed";
