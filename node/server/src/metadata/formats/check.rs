//! Validates custom log formats. These functions compile patterns, so they must not run on the async runtime.

use grapevine_logql::ast::{Expr, LogExpr};
use grapevine_logql::formats::{Format, Formats, built_in};
use grapevine_logql::pipeline::{Pipeline, Wanted};
use grapevine_logql::print::to_query;
use grapevine_querier::formats::FormatStage;

/// The maximum size of the stage with its escapes. A subquery of 128 KiB has room for it twice.
const STAGE_BYTES_MAX: usize = 60 << 10;

/// Checks a definition that is to be saved under a name.
pub(super) fn check_definition(name: &str, definition: &str, is_new: bool) -> Result<(), String> {
    let format = Format::parse(definition).map_err(|error| error.to_string())?;

    if format.name() != name {
        return Err(format!("the definition has the name {:?}, but the URL has {name:?}", format.name()));
    }
    // A custom format can be older than the built-in one with its name.
    if is_new && built_in().iter().any(|other| other.name() == name) {
        return Err(format!("{name:?} is the name of a built-in format; choose another name"));
    }
    format.check_samples().map_err(|error| error.to_string())
}

/// Compiles all definitions of a tenant.
pub(super) fn compile<'a>(definitions: impl Iterator<Item = &'a String>) -> FormatStage {
    let sources: Vec<&str> = definitions.map(String::as_str).collect();
    let stage = Formats::with_custom(&sources).map_err(|error| error.message)?.stage();

    let query = Expr::Log(LogExpr { selector: Vec::new(), stages: stage.as_slice().to_vec() });
    if to_query(&query).len() > STAGE_BYTES_MAX {
        return Err("the custom formats are too large together; delete or shorten some of them".to_owned());
    }

    // This fills the cache of compiled sets, which the first query would otherwise do on the runtime.
    Pipeline::compile(stage.as_slice(), &Wanted::All).map_err(|error| error.to_string())?;
    Ok(stage)
}

#[cfg(test)]
mod tests {
    use super::check_definition;

    const TILL: &str = "name = 'till'\n[[messages]]\npattern = 'till %{int:till}'\n";

    #[test]
    fn an_existing_format_can_keep_the_name_of_a_built_in_one() {
        let definition = TILL.replace("till", "redis");

        check_definition("redis", &definition, false).unwrap();
        check_definition("redis", &definition, true).unwrap_err();
    }
}
