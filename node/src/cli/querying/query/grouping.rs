//! `query --by` and `--stat`: count the lines of a search or summarize a field, for each value of other fields.

use std::fmt::Write;
use std::str::FromStr;

use clap::Args;
use grapevine_logql::ast::LogExpr;

/// The functions of `--stat` besides percentiles.
const FUNCTIONS: [&str; 4] = ["sum", "avg", "min", "max"];
/// The conversions of values with units, as LogQL names them.
const UNITS: [&str; 2] = ["duration", "bytes"];

/// The flags that print numbers instead of lines.
#[derive(Debug, Args)]
#[group(id = "grouping", multiple = true,
    conflicts_with_all = ["after_context", "before_context", "context", "step", "columns", "direction", "forward"])]
pub(super) struct GroupArgs {
    /// Count the lines for each value of these fields or labels, such as path or host,status. The highest come first.
    #[arg(long, value_name = "NAMES", value_delimiter = ',', value_parser = field_name)]
    pub(super) by: Vec<String>,
    /// Compute `count`, or `sum`, `avg`, `min`, `max` or a percentile of a field, such as p99:took. Add `:duration` or
    /// `:bytes` for values such as 250ms or 3MB.
    #[arg(long, value_name = "FUNCTION:FIELD")]
    stat: Option<Statistic>,
}

#[derive(Clone, Debug)]
enum Statistic {
    Count,
    /// One of [`FUNCTIONS`], or a quantile. `values` is the argument of `unwrap`.
    Function {
        name: &'static str,
        values: String,
    },
    Quantile {
        quantile: String,
        values: String,
    },
}

/// The name that LogQL's parsers give to a field: `http.status` becomes `http_status`. `level` and `service` mean the same
/// as in a search.
fn field_name(text: &str) -> Result<String, String> {
    let name: String = text.trim().replace(|character: char| !character.is_ascii_alphanumeric(), "_");

    match name.bytes().next() {
        None => Err("the name of a field is missing".to_owned()),
        Some(first) if first.is_ascii_digit() => Ok(format!("_{name}")),
        Some(_) if ["level", "service"].contains(&name.as_str()) => Ok(format!("detected_{name}")),
        Some(_) => Ok(name),
    }
}

/// The number of series that a node allows, if a query has failed because it has more.
pub(super) fn series_limit(error: &anyhow::Error) -> Option<usize> {
    let text = format!("{error:#}");

    text.split_once("maximum number of series (")?.1.split_once(')')?.0.parse().ok()
}

impl FromStr for Statistic {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, String> {
        let invalid = || {
            "use count, or a function and a field such as sum:size, avg:took:duration or p99:took".to_owned()
        };
        let (function, values) = match Vec::from_iter(text.split(':'))[..] {
            ["count"] => return Ok(Statistic::Count),
            [function, field] => (function, field_name(field)?),
            [function, field, unit] if UNITS.contains(&unit) => {
                (function, format!("{unit}({})", field_name(field)?))
            }
            _ => return Err(invalid()),
        };
        if let Some(name) = FUNCTIONS.into_iter().find(|name| *name == function) {
            return Ok(Statistic::Function { name, values });
        }

        let percent: &str =
            if function == "median" { "50" } else { function.strip_prefix('p').ok_or_else(invalid)? };
        let (whole, fraction) = percent.split_once('.').unwrap_or((percent, ""));
        let is_valid: bool = (1..=2).contains(&whole.len())
            && whole.bytes().chain(fraction.bytes()).all(|byte| byte.is_ascii_digit());
        is_valid
            .then(|| Statistic::Quantile { quantile: format!("0.{whole:0>2}{fraction}"), values })
            .ok_or_else(invalid)
    }
}

impl GroupArgs {
    pub(super) fn is_given(&self) -> bool {
        !self.by.is_empty() || self.stat.is_some()
    }

    pub(super) fn heading(&self) -> &'static str {
        if matches!(self.stat, None | Some(Statistic::Count)) { "LINES" } else { "VALUE" }
    }

    /// A note if the result suggests a misspelled field.
    pub(super) fn advice(&self, groups: usize, has_values: bool) -> Option<&'static str> {
        match (groups, &self.stat) {
            (0, None | Some(Statistic::Count)) => Some("note: no lines match in this time range"),
            (0, _) => Some(
                "note: no matching line has a number in the field of --stat; for values with units, add :duration or :bytes",
            ),
            _ => (!self.by.is_empty() && !has_values)
                .then_some("note: no matching line has the fields of --by; their names are case-sensitive"),
        }
    }

    /// The query for the `limit` highest groups in a window, or for all if that is 0.
    pub(super) fn query(&self, log: &LogExpr, window: &str, limit: usize) -> String {
        let by: String = self.by.join(", ");
        let mut lines = format!(r#"{log} | __fields__="*""#);
        for name in &self.by {
            // An empty value and a missing one are the same group.
            write!(lines, r#" | drop {name}="""#).expect("a string takes any text");
        }

        let unwrapped = |values: &str| format!(r#"{lines} | unwrap {values} | __error__="" {window}"#);
        let groups: String = match self.stat.as_ref().unwrap_or(&Statistic::Count) {
            Statistic::Count => {
                format!(r#"sum by ({by}) (count_over_time({lines} | drop __error__ {window}))"#)
            }
            Statistic::Function { name: "sum", values } => {
                format!("sum by ({by}) (sum_over_time({}))", unwrapped(values))
            }
            // An average of the streams' averages would be wrong.
            Statistic::Function { name, values } => {
                format!("{name}_over_time({}) by ({by})", unwrapped(values))
            }
            Statistic::Quantile { quantile, values } => {
                format!("quantile_over_time({quantile}, {}) by ({by})", unwrapped(values))
            }
        };
        if limit == 0 { groups } else { format!("topk({limit}, {groups})") }
    }
}

#[cfg(test)]
mod tests {
    use grapevine_logql::parse::{parse, parse_log};

    use super::{GroupArgs, Statistic};

    #[test]
    fn each_statistic_gives_a_valid_query() {
        let log = parse_log(r#"{app="a"} |= "x""#).unwrap();

        for (stat, part) in [
            ("count", "count_over_time("),
            ("sum:http.size:bytes", "unwrap bytes(http_size)"),
            ("avg:took", "avg_over_time("),
            ("median:took", "(0.50,"),
            ("p5:took", "(0.05,"),
            ("p99.9:2xx", "(0.999,"),
        ] {
            for by in [Vec::new(), vec!["host".to_owned(), "path".to_owned()]] {
                let query = GroupArgs { by, stat: Some(stat.parse().unwrap()) }.query(&log, "[1h]", 3);
                assert!(parse(&query).is_ok() && query.contains(part), "{query}");
            }
        }
    }

    #[test]
    fn an_unknown_statistic_is_rejected() {
        for stat in ["", "avg", "avg:", "count:a", "mean:a", "p:a", "p100:a", "p-1:a", "sum:a:miles"] {
            assert!(stat.parse::<Statistic>().is_err(), "{stat}");
        }
    }
}
