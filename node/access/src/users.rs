//! The users file, which lists each user's credentials, tenants and permissions. Earlier releases wrote `permissions` as `may`.
//!
//! ```toml
//! [users.grafana]
//! password = "pbkdf2-sha256$600000$…" # from `grapevine hash password`
//! tenants = ["shop", "ship"]          # or ["*"]
//! permissions = ["read"]
//!
//! [users.alloy]
//! token = "sha256$…"                  # from `grapevine hash token`
//! tenants = ["shop"]
//! permissions = ["push"]
//! selectors = ['{app="shop"}']        # only these streams
//!
//! [groups.support]                    # a group of an identity provider, a directory or a proxy
//! tenants = ["shop"]
//! permissions = ["read"]
//! ```

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use grapevine_logql::ast::Matcher;
use grapevine_logql::parse::parse_matchers;
use serde::Deserialize;

use super::dn::{GroupName, fold_case};
use super::hash::{PasswordHash, TokenHash, parse_token};
use super::principal::{Grant, Privilege};

/// Maximum number of users. All of them are kept in memory.
const USERS_MAX: usize = 10_000;
/// The wildcard that matches every tenant.
const EVERY_TENANT: &str = "*";
/// The group that every user of an identity provider, a directory or a proxy belongs to.
const EVERY_GROUP: &str = "*";
/// Maximum number of selectors of a user or a group. Each stream that a query finds is checked against all of them.
const SELECTORS_MAX: usize = 100;

/// All users of a node.
#[derive(Clone, Debug, Default)]
pub struct Users {
    passwords: BTreeMap<String, PasswordHash>,
    token_owners: BTreeMap<TokenHash, String>,
    user_grants: BTreeMap<String, Arc<Grant>>,
    group_grants: BTreeMap<String, Arc<Grant>>,
    /// The names of all users, in lower case.
    folded_names: BTreeSet<String>,
    /// The grants of groups by the names that a directory considers equal.
    directory_grants: BTreeMap<GroupName, Vec<Arc<Grant>>>,
    /// The labels that the selectors of any user or group name.
    pub(super) selected_labels: BTreeSet<String>,
}

/// Whether each user needs a password or a token.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Credentials {
    Required,
    /// A trusted proxy can authenticate users.
    Optional,
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct RawUsersFile {
    users: Option<BTreeMap<String, RawUser>>,
    groups: Option<BTreeMap<String, RawGrant>>,
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct RawGrant {
    tenants: BTreeSet<String>,
    permissions: BTreeSet<Privilege>,
    selectors: Option<Vec<String>>,
}

impl RawGrant {
    /// Validates the table with this name.
    fn check(self, table: &str) -> Result<Grant, String> {
        let RawGrant { tenants, permissions, selectors } = self;
        if tenants.is_empty() || permissions.is_empty() {
            return Err(format!("`{table}`: `tenants` and `permissions` each need at least one entry"));
        }
        if selectors.as_ref().is_some_and(|selectors| !(1..=SELECTORS_MAX).contains(&selectors.len())) {
            return Err(format!(
                "`{table}.selectors` needs 1 to {SELECTORS_MAX} entries; leave it out to allow all streams"
            ));
        }
        let parse = |text: &String| -> Result<Vec<Matcher>, String> {
            parse_matchers(text)
                .map_err(|error| format!("`{table}.selectors`: invalid selector `{text}`: {error}"))
        };
        let selectors = selectors.map(|texts| texts.iter().map(parse).collect()).transpose()?;
        let tenants = (!tenants.contains(EVERY_TENANT)).then_some(tenants);
        Ok(Grant { tenants, privileges: permissions, selectors })
    }
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct RawUser {
    password: Option<String>,
    token: Option<String>,
    tenants: BTreeSet<String>,
    #[serde(alias = "may")]
    permissions: BTreeSet<Privilege>,
    selectors: Option<Vec<String>>,
}

impl Users {
    /// Parses a users file.
    ///
    /// # Errors
    /// The file is invalid. The message never quotes a password or token field.
    pub fn parse(text: &str) -> Result<Self, String> {
        Self::parse_with(text, Credentials::Required)
    }

    /// Parses a users file in which credentials may be optional.
    pub fn parse_with(text: &str, credentials: Credentials) -> Result<Self, String> {
        let written: RawUsersFile = toml::from_str(text).map_err(|error| {
            // The full error would quote the line, which may contain a password.
            let line =
                error.span().map_or(0, |span| text[..span.start.min(text.len())].matches('\n').count() + 1);
            format!("line {line}: {}", error.message())
        })?;
        // An editor may empty the file before it writes it. The previous users must then stay in effect.
        if written.users.is_none() && written.groups.is_none() {
            return Err("the file has neither `[users.NAME]` nor `[groups.NAME]` tables".to_owned());
        }
        let (of_users, of_groups) = (written.users.unwrap_or_default(), written.groups.unwrap_or_default());
        if of_users.len() > USERS_MAX {
            return Err(format!("too many users: {}, limit {USERS_MAX}", of_users.len()));
        }
        let mut users = Users::default();
        for (name, written) in of_users {
            users.add(name, written, credentials)?;
        }
        for (name, written) in of_groups {
            let grant = Arc::new(written.check(&format!("groups.{name}"))?);
            users.directory_grants.entry(GroupName::of_table(&name)).or_default().push(grant.clone());
            users.group_grants.insert(name, grant);
        }

        let grants = users.user_grants.values().chain(users.group_grants.values());
        let matchers = grants.flat_map(|grant| grant.selectors.iter().flatten().flatten());
        users.selected_labels = matchers.map(|matcher| matcher.name.clone()).collect();
        Ok(users)
    }

    /// All selectors, each with the name of its table.
    pub(crate) fn selectors(&self) -> Vec<(String, Vec<Matcher>)> {
        let mut all: Vec<(String, Vec<Matcher>)> = Vec::new();

        for (table, grants) in [("users", &self.user_grants), ("groups", &self.group_grants)] {
            for (name, grant) in grants {
                all.extend(
                    grant
                        .selectors
                        .iter()
                        .flatten()
                        .map(|selector| (format!("{table}.{name}"), selector.clone())),
                );
            }
        }
        all
    }

    fn add(&mut self, name: String, written: RawUser, credentials: Credentials) -> Result<(), String> {
        let RawUser { password, token, tenants, permissions, selectors } = written;
        if name.contains(':') {
            return Err(format!("invalid user `users.{name}`: the name must not contain `:`"));
        }
        let grant = RawGrant { tenants, permissions, selectors }.check(&format!("users.{name}"))?;
        self.user_grants.insert(name.clone(), Arc::new(grant));
        self.folded_names.insert(fold_case(&name));
        let no_hash =
            |key| format!("`users.{name}.{key}` is not a valid hash; create one with `grapevine hash {key}`");
        if let Some(password) = &password {
            let hash = PasswordHash::parse(password).ok_or_else(|| no_hash("password"))?;
            self.passwords.insert(name.clone(), hash);
        }
        if let Some(token) = &token {
            let hash = parse_token(token).ok_or_else(|| no_hash("token"))?;
            if self.token_owners.insert(hash, name.clone()).is_some() {
                return Err(format!("`users.{name}.token` is already used by another user"));
            }
        }
        match password.or(token) {
            None if credentials == Credentials::Required => Err(format!(
                "`users.{name}` has neither a `password` nor a `token`; only a node with `http.user_header` \
                 accepts such a user"
            )),
            _ => Ok(()),
        }
    }

    /// The password hash of the user with this name, if they have a password.
    pub(crate) fn password_of(&self, name: &str) -> Option<&PasswordHash> {
        self.passwords.get(name)
    }

    /// The name of the user who owns this token.
    pub fn with_token(&self, hash: &TokenHash) -> Option<&str> {
        self.token_owners.get(hash).map(String::as_str)
    }

    /// What the user with this name is granted.
    pub(crate) fn grant_of_user(&self, name: &str) -> Option<Arc<Grant>> {
        self.user_grants.get(name).cloned()
    }

    /// What a member of these groups is granted. Groups that the file does not list grant nothing.
    pub(crate) fn grants_of_groups(&self, groups: &[String]) -> Vec<Arc<Grant>> {
        let names: BTreeSet<&str> = groups.iter().map(String::as_str).chain([EVERY_GROUP]).collect();
        names.into_iter().filter_map(|name| self.group_grants.get(name).cloned()).collect()
    }

    /// What a member of these groups of a directory is granted.
    pub(super) fn grants_of_directory_groups(&self, groups: Vec<GroupName>) -> Vec<Arc<Grant>> {
        let names: BTreeSet<GroupName> =
            groups.into_iter().chain([GroupName::of_table(EVERY_GROUP)]).collect();
        names.iter().filter_map(|name| self.directory_grants.get(name)).flatten().cloned().collect()
    }

    /// Whether the file has a user whose name differs from this one at most in case.
    pub(super) fn reserves(&self, name: &str) -> bool {
        self.folded_names.contains(&fold_case(name))
    }
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use super::{Credentials, Users};
    use crate::dn::{Dn, GroupName};
    use crate::hash::{of_token, token_text};
    use crate::principal::{Grant, Privilege};

    /// A file whose groups may read a tenant each.
    fn groups(tables: &[(&str, &str)]) -> Users {
        let table = |(name, tenant): &(&str, &str)| {
            format!("[groups.'{name}']\ntenants = ['{tenant}']\npermissions = ['read']\n")
        };
        Users::parse(&tables.iter().map(table).collect::<String>()).unwrap()
    }

    fn tenants(grants: &[Arc<Grant>]) -> String {
        let mut names: Vec<String> = grants.iter().flat_map(|grant| grant.tenants.clone().unwrap()).collect();
        names.sort();
        names.join(" ")
    }

    #[test]
    fn a_member_gets_the_grants_of_the_listed_groups_and_of_everyone() {
        let users = groups(&[("dev", "d"), ("ops", "o"), ("*", "all")]);
        let of = |names: &[&str]| {
            tenants(&users.grants_of_groups(&names.iter().map(|name| (*name).to_owned()).collect::<Vec<_>>()))
        };
        assert_eq!(of(&["ops", "dev", "ops", "other"]), "all d o");
        assert_eq!(of(&["OPS"]), "all");
        assert!(groups(&[("dev", "d")]).grants_of_groups(&["*".to_owned()]).is_empty());
        assert!(users.grant_of_user("dev").is_none());
    }

    #[test]
    fn a_group_of_a_directory_is_found_by_its_dn_or_cn_in_any_case() {
        let users = groups(&[("ops", "a"), ("Ops", "b"), ("CN=ops, OU=guests, DC=x", "c"), ("*", "z")]);
        let base = Dn::parse("ou=groups,dc=x");
        let of =
            |dn: &str| tenants(&users.grants_of_directory_groups(GroupName::of_group(dn, base.as_ref())));
        assert_eq!(of("cn=OPS,ou=groups,dc=x"), "a b z");
        assert_eq!(of("cn=OPS,ou=guests,dc=x"), "c z");
        assert_eq!(of("cn=dev,ou=groups,dc=x"), "z");
    }

    #[test]
    fn selectors_and_the_audit_permission_are_part_of_a_grant() {
        let token = token_text(&of_token("t"));
        let start =
            format!("[users.a]\ntoken = '{token}'\ntenants = ['x']\npermissions = ['read', 'audit']\n");
        assert_eq!(Users::parse(&start).unwrap().grant_of_user("a").unwrap().selectors, None);
        let users =
            Users::parse(&format!(r#"{start}selectors = ['{{a="1", b!="2"}}', '{{c="3"}}']"#)).unwrap();
        let grant = users.grant_of_user("a").unwrap();
        assert_eq!(grant.selectors.iter().flatten().map(Vec::len).collect::<Vec<_>>(), [2, 1]);
        assert_eq!(grant.privileges, [Privilege::Read, Privilege::Audit].into());
        let many = r#"'{a="1"}',"#.repeat(101);
        for (list, expected) in [
            ("", "needs 1 to 100 entries"),
            (many.as_str(), "needs 1 to 100 entries"),
            ("'a=1'", "invalid selector `a=1`"),
            (r#"'{a="1"} |= "x"'"#, "invalid selector"),
        ] {
            let error = Users::parse(&format!("{start}selectors = [{list}]")).unwrap_err();
            assert!(error.contains("`users.a.selectors`") && error.contains(expected), "{error}");
        }
    }

    #[test]
    fn a_user_without_credentials_needs_a_proxy_and_reserves_the_name() {
        let text = "[users.Ada]\ntenants = ['x']\npermissions = ['read']";
        assert!(Users::parse(text).unwrap_err().contains("`http.user_header`"));
        let users = Users::parse_with(text, Credentials::Optional).unwrap();
        assert!(users.password_of("Ada").is_none() && users.grant_of_user("Ada").is_some());
        assert!(users.reserves("aDA") && !users.reserves("adam"));
    }

    #[test]
    fn users_are_parsed_with_their_permissions() {
        let token = token_text(&of_token("t"));
        let text = format!("[users.a]\ntoken = '{token}'\ntenants = ['x']\nmay = ['write', 'read']");
        let users = Users::parse(&text).unwrap();
        assert_eq!(users.with_token(&of_token("t")), Some("a"));
        assert_eq!(tenants(&[users.grant_of_user("a").unwrap()]), "x");

        let all = Users::parse(&text.replace("'x'", "'*', 'x'")).unwrap();
        assert_eq!(all.grant_of_user("a").unwrap().tenants, None);
        assert!(users.with_token(&of_token("other")).is_none() && users.password_of("a").is_none());
    }

    #[test]
    fn permissions_and_may_are_the_same_list() {
        let token = of_token("t");
        let start = format!("[users.a]\ntoken = '{}'\ntenants = ['x']\n", token_text(&token));
        let parse = |lists: &str| Users::parse(&format!("{start}{lists}"));
        let (new, old) = (parse("permissions = ['read']").unwrap(), parse("may = ['read']").unwrap());
        assert_eq!(new.grant_of_user("a").unwrap(), old.grant_of_user("a").unwrap());
        let error = parse("permissions = ['read']\nmay = ['admin']").unwrap_err();
        assert!(error.contains("duplicate field `permissions`"), "{error}");
    }

    #[test]
    fn errors_name_the_problem_without_revealing_secrets() {
        for (text, expected) in [
            (
                "[users.a]\npassword = 'hush'\ntenants = ['x']\nmay = ['read']",
                "`users.a.password` is not a valid hash",
            ),
            (
                "[users.a]\ntoken = 'hush'\ntenants = ['x']\nmay = ['read']",
                "`users.a.token` is not a valid hash",
            ),
            ("[users.a]\npassword = 'hush\ntenants = ['x']", "line 2: "),
            ("[users.a]\ntenants = ['x']\nmay = ['read']", "neither"),
            ("[users.a]\nmay = ['read']", "tenants"),
            ("", "neither `[users.NAME]` nor `[groups.NAME]`"),
            ("[groups.a]\ntenants = ['x']\npermissions = []", "`groups.a`"),
            ("[groups.a]\ntoken = 'hush'\ntenants = ['x']\npermissions = ['read']", "unknown field `token`"),
            ("[users.a]\ntenants = []\nmay = ['read']", "at least one"),
            ("[users.a]\ntenants = ['x']\nmay = ['everything']", "everything"),
        ] {
            let error = Users::parse(text).unwrap_err();
            assert!(error.contains(expected) && !error.contains("hush"), "{error}");
        }
    }
}
