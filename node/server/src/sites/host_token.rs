//! The token with which a host joins a node: a [`Token`], followed by further fields in JSON, which older releases ignore.

use serde::{Deserialize, Serialize};

use super::token::Token;

/// Everything that a host needs to join.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct HostToken {
    pub token: Token,
    pub options: TokenOptions,
}

/// The fields that were added after release 0.6.0.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct TokenOptions {
    /// The names for which the host trusts public CAs besides the token's certificates. Without certificates, it trusts them
    /// for every name. An older node does not know them.
    #[serde(rename = "public", skip_serializing_if = "Option::is_none")]
    pub public_ca_names: Option<Vec<String>>,
}

impl HostToken {
    /// The token as one word, which needs no quotes in a shell. It contains the secret.
    pub fn expose(&self) -> String {
        self.token.expose_host_with(&serde_json::to_vec(&self.options).expect("the options are strings"))
    }

    /// Parses the text of [`Self::expose`], or the token of an older release.
    pub fn parse(text: &str) -> anyhow::Result<Self> {
        let (token, rest) = Token::parse_host_with_rest(text)?;
        let options = match rest.is_empty() {
            true => TokenOptions::default(),
            false => serde_json::from_slice(&rest)
                .map_err(|_| anyhow::anyhow!("invalid host token: unknown options"))?,
        };

        Ok(HostToken { token, options })
    }
}

#[cfg(test)]
mod tests {
    use super::{HostToken, Token, TokenOptions};

    #[test]
    fn tokens_with_and_without_options_are_read_by_both_parsers() {
        let token = Token {
            name: "a".into(),
            secret: "b".into(),
            urls: vec!["https://logs.example".into()],
            tenants: Vec::new(),
            certificates: vec![vec![1]],
        };

        for public_ca_names in [None, Some(Vec::new()), Some(vec!["logs.example".to_owned()])] {
            let new = HostToken { token: token.clone(), options: TokenOptions { public_ca_names } };

            assert_eq!(HostToken::parse(&new.expose()).unwrap(), new);
            assert_eq!(Token::parse_host(&new.expose()).unwrap(), token);
        }

        assert_eq!(HostToken::parse(&token.expose_host_with(&[])).unwrap().options, TokenOptions::default());
        assert!(HostToken::parse(&token.expose_host_with(br#"{"later":1}"#)).is_ok());
        assert!(HostToken::parse(&token.expose_host_with(b"{")).is_err());
    }
}
