//! The `[ui]` settings.

use serde::{Deserialize, Serialize};
use url::Url;

use crate::config::keys::table;

table! {
    /// The web UI.
    UiWritten => Ui {
        /// Links from a line to traces and metrics. Each has a `name`, a `url` with placeholders, and optionally the
        /// `field` whose value replaces `${value}`. See `grapevine help traces`.
        links: Vec<Link> = Vec::new(),
    }
}

/// A link in the details of a line.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Link {
    name: String,
    url: String,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    field: Option<String>,
}

impl Ui {
    /// Checks the values.
    pub(crate) fn validate(&self) -> Result<(), String> {
        self.links.iter().try_for_each(|link| {
            link.validate().map_err(|reason| format!("invalid link `{}` in `ui.links`: {reason}", link.name))
        })
    }
}

impl Link {
    fn validate(&self) -> Result<(), String> {
        if self.name.trim().is_empty() {
            return Err("the name is empty".to_owned());
        }
        let mut parts = self.url.split("${");
        let mut example = parts.next().unwrap_or_default().to_owned();
        if !example.starts_with("http://") && !example.starts_with("https://") {
            return Err("the URL must start with http:// or https://".to_owned());
        }
        for part in parts {
            let (placeholder, rest) = part.split_once('}').ok_or("a placeholder has no closing `}`")?;
            self.check_placeholder(placeholder)?;
            example.extend(["x", rest]);
        }
        match Url::parse(&example) {
            Ok(url) if url.password().is_some() => {
                Err("every reader would see the password in the URL".to_owned())
            }
            Ok(_) => Ok(()),
            Err(error) => Err(format!("the URL is invalid: {error}")),
        }
    }

    fn check_placeholder(&self, placeholder: &str) -> Result<(), String> {
        let is_name =
            |name: &str| !name.is_empty() && name.chars().all(|c| c.is_ascii_alphanumeric() || c == '_');
        let names_labels = placeholder.strip_prefix("label.").is_some_and(is_name)
            || placeholder.strip_prefix("selector:").is_some_and(|names| names.split(',').all(is_name));
        match placeholder {
            "value" if self.field.is_none() => Err("`${value}` needs a `field`".to_owned()),
            "value" | "selector" | "time" | "from" | "to" => Ok(()),
            _ if names_labels => Ok(()),
            _ => Err(format!(
                "unknown placeholder `${{{placeholder}}}`; use value, label.NAME, selector, selector:NAMES, time, from or to"
            )),
        }
    }
}

#[cfg(test)]
mod tests {
    use crate::config::Config;

    #[test]
    fn a_link_needs_an_http_url_and_known_placeholders() {
        let load = |url: &str| Config::load(&format!("[[ui.links]]\nname = 'A'\nurl = '{url}'"), [], []);
        load("https://${label.host}:9090/graph?g0.expr=up${selector:job,pod}&end=${to}").unwrap();
        for (url, reason) in [
            ("javascript:alert(1)", "must start with"),
            ("${label.url}", "must start with"),
            ("http://a/${value}", "needs a `field`"),
            ("http://a/${labels.a}", "unknown placeholder `${labels.a}`"),
            ("http://a/${time", "no closing"),
            ("http://", "is invalid"),
            ("http://a:b@c/", "password"),
        ] {
            let error = load(url).unwrap_err().to_string();
            assert!(error.contains(reason), "{url}: {error}");
        }
    }
}
