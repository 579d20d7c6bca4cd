//! Tests that only `cargo xtask check --long` runs, like those of every other module with this name.

mod any_site;
mod injected_bugs;
mod lone_node;
mod variants;
