//! Renders a webhook's body from a user-defined template, for services that have no built-in format.

use grapevine_logql::template::{Data, Template, TemplateError};
use serde_json::Value as Json;

use super::Localized;

/// A body template. `{{ toJson .title }}` quotes any text as a JSON string.
#[derive(Debug)]
pub struct Body(Template);

/// An error in parsing or rendering a body template.
#[derive(Debug, thiserror::Error)]
#[error("invalid `body` template: {0}")]
pub struct BodyError(#[from] TemplateError);

impl Body {
    /// Parses a template.
    ///
    /// # Errors
    /// The template is invalid.
    pub fn new(text: &str) -> Result<Self, BodyError> {
        Ok(Body(Template::parse_alert(text)?))
    }

    /// Renders the body for a message. The template's data is the payload of an Alertmanager webhook, with the same
    /// field names.
    ///
    /// # Errors
    /// A function was called with invalid arguments.
    pub fn write(&self, message: &Localized<'_>, now: i64) -> Result<Vec<u8>, BodyError> {
        let mut out = Vec::new();
        self.0.render_data(&data(message.json()), now, &mut out)?;
        Ok(out)
    }
}

fn data(json: Json) -> Data {
    match json {
        Json::Null => Data::Text(String::new()),
        Json::Bool(truth) => Data::Text(truth.to_string()),
        Json::Number(number) => Data::Number(number.as_f64().unwrap_or(f64::NAN)),
        Json::String(text) => Data::Text(text),
        Json::Array(items) => Data::List(items.into_iter().map(data).collect()),
        Json::Object(fields) => {
            Data::Map(fields.into_iter().map(|(name, value)| (name, data(value))).collect())
        }
    }
}

#[cfg(test)]
mod tests {
    use super::Body;
    use crate::message::tests::{NOW, message};

    #[test]
    fn a_template_can_read_the_fields_of_the_webhook_payload() {
        let mut message = message();
        message.firing[0].annotations.insert("summary".into(), "say \"no\"".into());
        let text = r#"{"s": {{ toJson .title }}, "n": "{{ range .alerts }}{{ .labels.alertname }}{{ end }}{{ .none }}"}"#;
        let body = Body::new(text).unwrap().write(&message.in_utc(), NOW).unwrap();
        let json: serde_json::Value = serde_json::from_slice(&body).unwrap();
        assert_eq!(json, serde_json::json!({"s": "[FIRING:1] Trial: say \"no\"", "n": "Trial"}));
        assert!(Body::new("{{ nothing }}").is_err());
    }
}
