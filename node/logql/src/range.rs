//! Range aggregations, which reduce the lines in a window to one value per series and step.
//!
//! [`Windows`] assigns lines to steps. [`Accumulator`] accepts them in any order and from several sources, and
//! [`finish`](Accumulator::finish) returns the series.

mod accumulator;
mod cell;
mod cells;
mod counter;
mod fold;
mod fragment;
mod pages;
mod part;
mod quantile;
mod slide;
mod windows;

pub use accumulator::{Accumulator, SeriesId};
pub use fold::{after_leaves, finish_for};
pub use fragment::Fragment;
pub use part::{Part, Parts, Unfit};
pub use windows::{STEPS_MAX, Steps, Windows};
