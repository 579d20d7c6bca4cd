//! What a query returns: its result or error, statistics and warnings.

pub mod diagnostics;
pub mod error;
#[cfg(test)]
mod reference;
pub mod result;
pub mod site_warning;
pub mod warnings;
