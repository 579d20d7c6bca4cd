//! Adds the first administrator to the users file, and a user for the commands that run on the server.

use std::path::Path;

use anyhow::{Result, anyhow};
use grapevine_access::hash::{PasswordHash, new_token, of_token, token_text};
use grapevine_access::users::{Credentials, Users};
use grapevine_base::config::sections::http::Http;
use rand::distr::{Alphanumeric, SampleString};

use super::files::{self, Readers};
use super::names::host_name;
use crate::cli::access::user::document::{Changes, Document};
use crate::cli::access::user::file::{self, Locked};

pub(super) const ADMIN: &str = "admin";
/// The start of the name of the commands' user. The host name follows, so that nodes can share a users file.
const CLI_PREFIX: &str = "cli@";
const PERMISSIONS: [&str; 5] = ["read", "write", "delete", "audit", "admin"];
const PASSWORD_LENGTH: usize = 24;

/// Adds the users that are missing. Returns the password of [`ADMIN`] if that user is new.
pub(super) fn create(http: &Http, token_file: &Path) -> Result<Option<String>> {
    let saved = files::read(token_file)?;
    let is_valid = saved.map_or(Ok(false), |token| is_accepted(http, token.trim()))?;
    // A token that was revoked is replaced, because it must not become valid again.
    let token: Option<String> = (!is_valid).then(new_token).transpose()?;
    if let Some(token) = &token {
        files::write(token_file, &format!("{token}\n"), Readers::Owner)?;
    }

    let invalid = |error: &str| anyhow!("the users file `{}` is invalid: {error}", http.users.display());
    let locked = Locked::open(&http.users)?;
    let before = file::read(&http.users)?.unwrap_or_default();
    let mut document = Document::parse(&before).map_err(|error| invalid(&error))?;

    let needs_admin = !document.has(ADMIN) && !has_administrator(&document);
    let password = needs_admin.then(|| Alphanumeric.sample_string(&mut rand::rng(), PASSWORD_LENGTH));
    if let Some(password) = &password {
        document
            .set(ADMIN, administrator("password", PasswordHash::new(password)?.to_text()))
            .map_err(invalid)?;
    }
    if let Some(token) = token {
        let name = format!("{CLI_PREFIX}{}", host_name());
        document.set(&name, administrator("token", token_text(&of_token(&token)))).map_err(invalid)?;
    }

    let text = document.to_checked_text(credentials(http)).map_err(|error| invalid(&error))?;
    if text != before {
        locked.replace(&text)?;
        eprintln!("Saved the users in `{}`.", http.users.display());
    }
    Ok(password)
}

fn credentials(http: &Http) -> Credentials {
    if http.user_header.is_empty() { Credentials::Required } else { Credentials::Optional }
}

fn is_accepted(http: &Http, token: &str) -> Result<bool> {
    let Some(text) = file::read(&http.users)?.filter(|text| !text.trim().is_empty()) else {
        return Ok(false);
    };
    let users = Users::parse_with(&text, credentials(http))
        .map_err(|error| anyhow!("the users file `{}` is invalid: {error}", http.users.display()))?;

    Ok(users.with_token(&of_token(token)).is_some())
}

fn has_administrator(document: &Document) -> bool {
    document.rows().iter().any(|[name, _, _, permissions, _]| {
        !name.starts_with(CLI_PREFIX) && permissions.split(',').any(|permission| permission == "admin")
    })
}

fn administrator(method: &'static str, hash: String) -> Changes {
    Changes {
        secret: Some((method, hash)),
        tenants: vec!["*".to_owned()],
        permissions: PERMISSIONS.map(str::to_owned).into(),
        selectors: Vec::new(),
    }
}
