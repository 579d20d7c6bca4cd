//! Reads a user's name and groups from verified claims.

use std::collections::BTreeSet;

use grapevine_base::config::sections::oidc::Oidc as Settings;
use serde_json::Value;

use super::error::OidcError;
use crate::sessions::Identity;

/// Maximum size of a subject, a user name or a group name. OpenID Connect has this limit for subjects.
const NAME_BYTES_MAX: usize = 255;
/// The claims that name a user if `oidc.user_claim` does not, in order of preference.
const NAME_CLAIMS: [&str; 3] = ["preferred_username", "email", "sub"];

/// Looks up a claim by a path with dots. The name of a claim may itself contain dots, as URLs and client IDs do.
fn lookup<'a>(claims: &'a Value, path: &str) -> Option<&'a Value> {
    let nested =
        || path.match_indices('.').find_map(|(at, _)| lookup(claims.get(&path[..at])?, &path[at + 1..]));
    claims.get(path).filter(|value| !value.is_null()).or_else(nested)
}

/// The value of a claim in the first source that has it.
fn find<'a>(sources: &[&'a Value], path: &str) -> Option<&'a Value> {
    // Users can enter any address at some providers.
    let is_unverified = |claims: &&Value| {
        let flag = &claims["email_verified"];
        !(flag.is_null() || flag.as_bool() == Some(true) || flag.as_str() == Some("true"))
    };
    if path == "email" && sources.iter().any(is_unverified) {
        return None;
    }
    sources.iter().find_map(|claims| lookup(claims, path))
}

fn is_name(text: &str) -> bool {
    (1..=NAME_BYTES_MAX).contains(&text.len()) && !text.contains(char::is_control)
}

fn name(value: &Value) -> Option<&str> {
    value.as_str().filter(|text| is_name(text))
}

/// The groups in one value of the claim. Zitadel sends `{ROLE: {ORGANIZATION_ID: DOMAIN}}`. The keys of other objects are
/// field names, which must not grant anything.
fn group_names(value: &Value) -> Vec<&str> {
    let Value::Object(roles) = value else { return name(value).into_iter().collect() };
    let is_granted =
        |by: &Value| by.as_object().is_some_and(|by| !by.is_empty() && by.values().all(Value::is_string));
    roles.iter().filter(|(role, by)| is_name(role) && is_granted(by)).map(|(role, _)| role.as_str()).collect()
}

pub(super) fn has_groups(settings: &Settings, claims: &Value) -> bool {
    find(&[claims], &settings.groups_claim).is_some()
}

pub(super) fn has_name(settings: &Settings, claims: &Value) -> bool {
    let claim = if settings.user_claim.is_empty() { NAME_CLAIMS[0] } else { &settings.user_claim };
    find(&[claims], claim).is_some()
}

/// The user that a token describes. `user_info` supplies the claims that the token lacks, and may be null.
pub(super) fn identity(settings: &Settings, token: &Value, user_info: &Value) -> Result<Identity, OidcError> {
    let subject =
        name(&token["sub"]).ok_or_else(|| OidcError::rejected("the token has an invalid `sub` claim"))?;
    if !user_info.is_null() && user_info["sub"] != subject {
        return Err(OidcError::rejected("the userinfo response describes another user than the token"));
    }
    let sources = [token, user_info];
    let mut name_claims = [settings.user_claim.as_str()].into_iter().chain(NAME_CLAIMS);
    let user = name_claims.find_map(|claim| name(find(&sources, claim)?)).unwrap_or(subject);
    let values: &[Value] = match find(&sources, &settings.groups_claim) {
        Some(Value::Array(values)) => values,
        Some(value) => std::slice::from_ref(value),
        None => &[],
    };
    let groups: BTreeSet<&str> = values.iter().flat_map(group_names).collect();
    let groups = groups.into_iter().map(str::to_owned).collect();
    Ok(Identity { subject: subject.to_owned(), name: user.to_owned(), groups })
}

#[cfg(test)]
mod tests {
    use proptest::prelude::{prop_assert_eq, proptest};
    use serde_json::{Value, json};

    use super::{Settings, identity, lookup};

    #[test]
    fn groups_are_read_from_strings_lists_and_nested_claims() {
        let token = json!({
            "sub": "1", "groups": ["b", "a", 7, "a", "x\ny"], "department": "sales", "realm_access": {"roles": ["r"]},
            "https://logs.test/teams": ["t"], "email": "boss@logs.test", "email_verified": false,
            "urn:roles": {"z": {"1": "corp.test"}, "revoked": {}, "off": false}, "listed": [{"y": {"1": "corp.test"}}],
            "resource_access": {"wiki": {"roles": ["r"]}},
        });
        let user_info = json!({"sub": "1", "groups": ["ignored"], "teams": ["u"]});
        for (claim, expected) in [
            ("groups", vec!["a", "b"]),
            ("department", vec!["sales"]),
            ("realm_access.roles", vec!["r"]),
            ("https://logs.test/teams", vec!["t"]),
            ("teams", vec!["u"]),
            ("urn:roles", vec!["z"]),
            ("listed", vec!["y"]),
            ("resource_access", vec![]),
            ("realm_access", vec![]),
            ("email", vec![]),
        ] {
            let settings = Settings { groups_claim: claim.to_owned(), ..Settings::default() };
            assert_eq!(identity(&settings, &token, &user_info).unwrap().groups, expected, "{claim}");
        }
        identity(&Settings::default(), &token, &json!({"sub": "2"})).unwrap_err();
    }

    #[test]
    fn the_name_is_the_first_usable_claim() {
        for (claim, token, expected) in [
            ("upn", json!({"sub": "1", "upn": "u", "preferred_username": "p"}), "u"),
            ("upn", json!({"sub": "1", "preferred_username": "p", "email": "e"}), "p"),
            ("", json!({"sub": "1", "preferred_username": "a\nb", "email": "e"}), "e"),
            ("", json!({"sub": "1", "email": "e", "email_verified": "false"}), "1"),
            ("", json!({"sub": "1", "email": "e", "email_verified": 0}), "1"),
        ] {
            let settings = Settings { user_claim: claim.to_owned(), ..Settings::default() };
            assert_eq!(identity(&settings, &token, &Value::Null).unwrap().name, expected, "{token}");
        }
    }

    proptest! {
        #[test]
        fn a_nested_claim_is_found_whatever_its_names_contain(names in proptest::collection::vec("[aé./]{0,4}", 1..4)) {
            let claims = names.iter().rev().fold(json!(1), |inner, name| json!({ name.as_str(): inner }));
            prop_assert_eq!(lookup(&claims, &names.join(".")).cloned(), Some(json!(1)));
        }
    }
}
