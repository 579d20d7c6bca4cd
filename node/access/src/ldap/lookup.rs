//! The binds and searches of one login: finds the user's entry, verifies the password, and finds the groups.

use anyhow::{Context, Result, anyhow, bail, ensure};
use grapevine_base::config::sections::ldap::{DN, Ldap, USER, compact_filter};
use ldap3::asn1::StructureTag;
use ldap3::{Ldap as Client, LdapError, Scope, SearchOptions, dn_escape, ldap_escape};

use crate::dn::fold_case;
use crate::principal::is_valid_name;

/// Maximum number of groups of a user. Each request of the user looks all of them up in the users file.
const GROUPS_MAX: usize = 2000;
/// The attribute list that requests no attributes.
const NO_ATTRIBUTES: &str = "1.1";
/// The characters that Active Directory forbids in a logon name. They could select another domain or form a DN.
const NOT_IN_LOGON_NAMES: &str = "\"/\\[]:;|=,+*?<>";
/// The result codes with which servers reject a user's bind: `constraintViolation`, `noSuchObject`, `invalidDNSyntax`,
/// `inappropriateAuthentication`, `invalidCredentials`, `insufficientAccessRights` and `unwillingToPerform`.
const BIND_REJECTED: [u32; 7] = [19, 32, 34, 48, 49, 50, 53];
const SUCCESS: u32 = 0;
const SIZE_LIMIT_EXCEEDED: u32 = 4;

/// A user whose password the directory has accepted.
#[derive(Debug, PartialEq, Eq)]
pub(crate) struct Account {
    /// The name as the directory spells it.
    pub(crate) name: String,
    /// The DNs of the user's groups.
    pub(crate) groups: Vec<String>,
}

/// A server's decision about a login.
#[derive(Debug)]
pub(super) enum Verdict {
    Accepted(Account),
    Rejected(&'static str),
}

/// Verifies a password, which must not be empty. An error means that the server made no decision.
pub(super) async fn verify(
    client: &mut Client,
    settings: &Ldap,
    name: &str,
    password: &str,
) -> Result<Verdict> {
    let is_direct = !settings.user_bind.is_empty();
    let (mut base, mut scope) = (settings.user_base.clone(), Scope::Subtree);
    if is_direct {
        let Some(bind_name) = bind_name(settings, name) else {
            return Ok(Verdict::Rejected("invalid user name"));
        };
        if !bind_user(client, &bind_name, password).await? {
            return Ok(Verdict::Rejected("unknown LDAP user or wrong password"));
        }
        if settings.binds_by_dn() {
            (base, scope) = (bind_name, Scope::Base);
        }
    }
    bind_service(client, settings).await?;
    let filter = filter(&settings.user_filter, name, "");
    let attributes = vec![settings.name_attribute.clone(), settings.group_attribute.clone()];
    let found = search(client, &base, scope, &filter, attributes, 1).await;
    let Some(mut entries) = found.context("the search for the user failed")? else {
        return Ok(Verdict::Rejected("several LDAP entries match `ldap.user_filter`"));
    };
    // A bind with an empty DN would be anonymous.
    let Some(entry) = entries.pop().filter(|entry| !entry.dn.is_empty()) else {
        return Ok(Verdict::Rejected("no LDAP entry matches `ldap.user_filter`"));
    };
    if !is_direct && !bind_user(client, &entry.dn, password).await? {
        return Ok(Verdict::Rejected("wrong LDAP password, or the account is locked"));
    }
    let name = entry.user_name(&settings.name_attribute, name);
    Ok(match groups(client, settings, &entry, &name).await? {
        Some(groups) => Verdict::Accepted(Account { name, groups }),
        None => {
            bail!("user `{name}` has more groups than the server returns or than the limit of {GROUPS_MAX}")
        }
    })
}

/// The DNs of a user's groups, or `None` if there are too many.
async fn groups(
    client: &mut Client,
    settings: &Ldap,
    user: &Entry,
    name: &str,
) -> Result<Option<Vec<String>>> {
    if settings.group_filter.is_empty() {
        let groups = user.values(&settings.group_attribute);
        return Ok((groups.len() <= GROUPS_MAX).then_some(groups));
    }
    // The connection is bound as the user, who may not be allowed to read groups.
    bind_service(client, settings).await?;
    let filter = filter(&settings.group_filter, name, &user.dn);
    let attributes = vec![NO_ATTRIBUTES.to_owned()];
    let found = search(client, &settings.group_base, Scope::Subtree, &filter, attributes, GROUPS_MAX).await;
    let found = found.context("the search for groups failed")?;
    Ok(found.map(|groups| groups.into_iter().map(|group| group.dn).collect()))
}

/// The name for a direct bind, or `None` if the user name could change the meaning of the template.
fn bind_name(settings: &Ldap, name: &str) -> Option<String> {
    if settings.binds_by_dn() {
        return Some(settings.user_bind.replace(USER, &dn_escape(name)));
    }
    let has_domain = settings.user_bind != USER;
    let is_forbidden = |c: char| NOT_IN_LOGON_NAMES.contains(c) || has_domain && c == '@';
    (!name.contains(is_forbidden)).then(|| settings.user_bind.replace(USER, name))
}

/// Fills in the template of a filter. Placeholders within the values are not replaced.
fn filter(template: &str, name: &str, dn: &str) -> String {
    let template = compact_filter(template);
    let parts: Vec<String> = template.split(USER).map(|part| part.replace(DN, &ldap_escape(dn))).collect();
    parts.join(&*ldap_escape(name))
}

/// Binds as the service account, if there is one.
async fn bind_service(client: &mut Client, settings: &Ldap) -> Result<()> {
    if settings.bind_dn.is_empty() {
        return Ok(());
    }
    let result =
        client.simple_bind(&settings.bind_dn, settings.bind_password.reveal()).await.map_err(broken)?;
    ensure!(result.rc == SUCCESS, "the bind as `ldap.bind_dn` failed: {result}");
    Ok(())
}

/// Returns whether the server accepts a user's password.
async fn bind_user(client: &mut Client, bind_name: &str, password: &str) -> Result<bool> {
    let result = client.simple_bind(bind_name, password).await.map_err(broken)?;
    ensure!(result.rc == SUCCESS || BIND_REJECTED.contains(&result.rc), "the user's bind failed: {result}");
    Ok(result.rc == SUCCESS)
}

/// Returns the matching entries, or `None` if there are more than `limit` or than the server returns. Referrals are ignored.
async fn search(
    client: &mut Client,
    base: &str,
    scope: Scope,
    filter: &str,
    attributes: Vec<String>,
    limit: usize,
) -> Result<Option<Vec<Entry>>> {
    client.with_search_options(SearchOptions::new().sizelimit(i32::try_from(limit + 1)?));
    let mut stream = client.streaming_search(base, scope, filter, attributes).await.map_err(broken)?;
    let mut entries = Vec::new();
    while let Some(item) = stream.next().await.map_err(broken)? {
        // A server that obeys the size limit is read to the end, because `ldap3` logs a warning for an unread result.
        if entries.len() > limit {
            return Ok(None);
        }
        entries.push(Entry::parse(item.0).context("the server sent a malformed entry")?);
    }
    let result = stream.finish().await;
    ensure!([SUCCESS, SIZE_LIMIT_EXCEEDED].contains(&result.rc), "{result}");
    Ok((result.rc == SUCCESS && entries.len() <= limit).then_some(entries))
}

/// Drops the source of an error, which can hold the request and its password.
fn broken(error: LdapError) -> anyhow::Error {
    anyhow!("the connection failed: {error}")
}

/// An entry of a search result.
#[derive(Debug)]
struct Entry {
    dn: String,
    /// The name and the text values of each attribute.
    attributes: Vec<(String, Vec<String>)>,
}

impl Entry {
    /// Parses an entry. Unlike `ldap3::SearchEntry`, this does not panic on a malformed one.
    fn parse(tag: StructureTag) -> Option<Self> {
        let text = |tag: StructureTag| String::from_utf8(tag.expect_primitive()?).ok();
        let pair = |tag: StructureTag| {
            let mut parts = tag.expect_constructed()?.into_iter();
            Some((text(parts.next()?)?, parts.next()?.expect_constructed()?))
        };
        let attribute = |tag: StructureTag| {
            pair(tag).map(|(name, values)| (name, values.into_iter().filter_map(text).collect()))
        };
        let (dn, attributes) = pair(tag)?;
        Some(Entry { dn, attributes: attributes.into_iter().map(attribute).collect::<Option<_>>()? })
    }

    /// The values of an attribute, whatever its case and its options, such as `;range=0-1499`.
    fn values(&self, attribute: &str) -> Vec<String> {
        let is_it =
            |name: &str| name.split(';').next().is_some_and(|name| name.eq_ignore_ascii_case(attribute));
        self.attributes
            .iter()
            .filter(|(name, _)| is_it(name))
            .flat_map(|(_, values)| values.clone())
            .collect()
    }

    /// The directory's spelling of the name that the client sent, so that one person has one name.
    fn user_name(&self, attribute: &str, sent: &str) -> String {
        let (mut names, sent) = (self.values(attribute), fold_case(sent));
        names.retain(|name| is_valid_name(name));
        names.iter().find(|name| fold_case(name) == sent).or(names.first()).cloned().unwrap_or(sent)
    }
}

#[cfg(test)]
mod tests {
    use grapevine_base::config::sections::ldap::Ldap;
    use ldap3::asn1::Tag;
    use proptest::prelude::proptest;

    use super::{Entry, bind_name, filter};

    #[test]
    fn a_user_name_cannot_change_the_template_of_a_bind() {
        for (template, name, expected) in [
            ("uid={user},dc=a", "ada,ou=admins", Some(r"uid=ada\2cou\3dadmins,dc=a")),
            ("{user}@corp.example", "ada", Some("ada@corp.example")),
            ("{user}@corp.example", r"OTHER\ada", None),
            ("{user}@corp.example", "cn=ada,dc=a", None),
            (r"CORP\{user}", "ada@other.example", None),
            ("{user}", "ada@corp.example", Some("ada@corp.example")),
        ] {
            let settings = Ldap { user_bind: template.to_owned(), ..Ldap::default() };
            assert_eq!(bind_name(&settings, name).as_deref(), expected, "{template} {name}");
        }
    }

    #[test]
    fn spaces_between_the_parts_of_a_filter_are_ignored() {
        let filled = filter(" (& (ou=Head Office )\n  (| (uid={user}) (! (a=b)) ) ) ", " a b ", "");
        assert_eq!(filled, "(&(ou=Head Office )(|(uid= a b )(!(a=b))))");
        ldap3::parse_filter(filled).unwrap();
    }

    #[test]
    fn values_in_a_filter_are_escaped_and_not_expanded_again() {
        let filled = filter("(|(a={user})(b={dn}))", "*{dn}", r"cn=\,({user})");
        assert_eq!(filled, r"(|(a=\2a{dn})(b=cn=\5c,\28{user}\29))");
    }

    #[test]
    fn attributes_are_found_whatever_their_case_and_options() {
        let attributes = vec![
            ("memberof;range=0-1499".to_owned(), vec!["cn=a".to_owned()]),
            ("UID".to_owned(), vec!["alias".to_owned(), "Ada".to_owned()]),
        ];
        let entry = Entry { dn: "cn=ada".to_owned(), attributes };
        assert_eq!(entry.values("memberOf"), ["cn=a"]);
        assert_eq!(entry.user_name("uid", "ADA"), "Ada");
        assert_eq!(entry.user_name("uid", "ada@corp.example"), "alias");
        assert_eq!(entry.user_name("sAMAccountName", "ADA"), "ada");
    }

    proptest! {
        #[test]
        fn any_user_name_is_one_value_of_an_equality_filter(name in "[a-c0-2*()\\\\&|!=:{}\\x00é ]{1,16}") {
            let parsed = ldap3::parse_filter(filter("(uid={user})", &name, ""));
            let Ok(Tag::Sequence(equality)) = parsed else { panic!("{parsed:?}") };
            let [_, Tag::OctetString(value)] = equality.inner.as_slice() else { panic!("{equality:?}") };
            assert_eq!((equality.id, value.inner.as_slice()), (3, name.as_bytes()));
        }
    }
}
