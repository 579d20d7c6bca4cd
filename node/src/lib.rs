//! The `grapevine` program: its command line, its manual and its web UI. `ARCHITECTURE.md` describes the crates behind it.

mod assets;
pub mod cli;
pub mod manual;
