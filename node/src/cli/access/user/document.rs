//! Changes the text of a users file, and keeps its comments and layout.

use grapevine_access::users::{Credentials, Users};
use toml_edit::{DocumentMut, Item, RawString, Table, TableLike, Value};

const USERS: &str = "users";
const GROUPS: &str = "groups";
const PERMISSIONS: &str = "permissions";
/// The name under which releases up to 0.7.0 wrote `permissions`.
const MAY: &str = "may";

/// The values to set for a user. An empty list leaves the current one as it is.
#[derive(Debug, Default)]
pub(crate) struct Changes {
    /// `password` or `token`, and its hash.
    pub(crate) secret: Option<(&'static str, String)>,
    pub(crate) tenants: Vec<String>,
    pub(crate) permissions: Vec<String>,
    pub(crate) selectors: Vec<String>,
}

/// A users file, which is valid TOML but may have other errors.
pub(crate) struct Document(DocumentMut);

impl Document {
    /// Parses the text. The error does not quote it, because it may contain a password.
    pub(crate) fn parse(text: &str) -> Result<Self, String> {
        text.parse().map(Document).map_err(|error: toml_edit::TomlError| {
            let before = text.bytes().take(error.span().map_or(0, |span| span.start));
            format!("line {}: {}", before.filter(|byte| *byte == b'\n').count() + 1, error.message())
        })
    }

    /// The text, if a node would accept it.
    pub(crate) fn to_checked_text(&self, credentials: Credentials) -> Result<String, String> {
        let text = self.0.to_string();
        Users::parse_with(&text, credentials).map(|_| text)
    }

    /// The users or the groups, by name.
    fn entries(&self, kind: &str) -> impl Iterator<Item = (&str, &Item)> {
        self.0.get(kind).and_then(Item::as_table_like).into_iter().flat_map(TableLike::iter)
    }

    /// Whether a user exists.
    pub(crate) fn has(&self, name: &str) -> bool {
        self.entries(USERS).any(|(own, _)| own == name)
    }

    /// The name, login methods, tenants, permissions and selectors of each user and group.
    pub(crate) fn rows(&self) -> Vec<[String; 5]> {
        let row = |name: &str, login: &str, item: &Item| {
            let list = |key: &str, separator: &str| {
                let values: Vec<&str> = item.get(key)?.as_array()?.iter().filter_map(Value::as_str).collect();
                Some(values.join(separator))
            };
            let permissions = list(PERMISSIONS, ",").or_else(|| list(MAY, ","));
            [
                Some(name.to_owned()),
                Some(login.to_owned()),
                list("tenants", ","),
                permissions,
                list("selectors", " or "),
            ]
            .map(|cell| cell.unwrap_or_else(|| "-".to_owned()))
        };
        let users = self.entries(USERS).map(|(name, item)| {
            let methods: Vec<&str> =
                ["password", "token"].into_iter().filter(|key| item.get(*key).is_some()).collect();
            row(name, &if methods.is_empty() { "proxy".to_owned() } else { methods.join(",") }, item)
        });
        users.chain(self.entries(GROUPS).map(|(name, item)| row(name, "group", item))).collect()
    }

    /// Creates or changes a user.
    pub(crate) fn set(&mut self, name: &str, changes: Changes) -> Result<(), &'static str> {
        let Changes { secret, tenants, permissions, selectors } = changes;
        let mut new_user = Table::new();
        if self.0.is_empty() {
            // In a file without tables, all comments are trailing text, which would end up below the new user.
            new_user.decor_mut().set_prefix(heading(text_of(Some(self.0.trailing()))));
            self.0.set_trailing("");
        }
        let mut new_users = Table::new();
        new_users.set_implicit(true);
        let users = self.0.entry(USERS).or_insert(Item::Table(new_users));
        let users = users.as_table_like_mut().ok_or("`users` is not a table")?;
        if !users.contains_key(name) {
            users.insert(name, Item::Table(new_user));
        }
        let user = users.get_mut(name).and_then(Item::as_table_like_mut).ok_or("the user is not a table")?;
        if let Some((key, hash)) = secret {
            put(user, key, Value::from(hash));
        }
        // A user cannot have both keys, and the existing one may have comments.
        let permissions_key = if user.contains_key(MAY) { MAY } else { PERMISSIONS };
        for (key, list) in [("tenants", tenants), (permissions_key, permissions), ("selectors", selectors)] {
            if !list.is_empty() {
                put(user, key, list.into_iter().collect());
            }
        }
        Ok(())
    }

    /// Removes a user with the comment directly above it. Returns false if there is no such user.
    pub(super) fn remove(&mut self, name: &str) -> bool {
        let Some(users) = self.0.get_mut(USERS) else { return false };
        let Some(removed) = users.as_table_like_mut().and_then(|users| users.remove(name)) else {
            return false;
        };
        // A node ignores a file without tables, and would keep the last user.
        if let Some(users) = users.as_table_mut().filter(|users| users.is_empty()) {
            users.set_dotted(false);
            users.set_implicit(false);
            if let Some(removed) = removed.as_table() {
                users.set_position(users.position().or(removed.position()));
            }
        }
        if let Some(removed) = removed.as_table() {
            self.keep_comments_above(removed);
        }
        true
    }

    /// Moves the comments that a blank line separates from a removed table to whatever followed it.
    fn keep_comments_above(&mut self, removed: &Table) {
        let above = text_of(removed.decor().prefix()).replace("\r\n", "\n");
        let Some((kept, _)) = above.rsplit_once("\n\n").filter(|(kept, _)| kept.contains('#')) else {
            return;
        };
        let mut following: Vec<&mut Table> = Vec::new();
        for table in self.0.iter_mut().filter_map(|(_, item)| item.as_table_mut()) {
            if !table.is_implicit() && table.position() >= removed.position() {
                following.push(table);
            } else {
                following.extend(table.iter_mut().filter_map(|(_, item)| item.as_table_mut()));
            }
        }
        following.retain(|table| table.position() >= removed.position());
        match following.into_iter().min_by_key(|table| table.position()) {
            Some(next) => {
                let prefix = format!("{kept}\n\n{}", text_of(next.decor().prefix()).trim_start());
                next.decor_mut().set_prefix(prefix);
            }
            None => {
                let trailing = format!("{kept}\n{}", text_of(Some(self.0.trailing())));
                self.0.set_trailing(trailing);
            }
        }
    }
}

fn text_of(raw: Option<&RawString>) -> &str {
    raw.and_then(RawString::as_str).unwrap_or_default()
}

/// Comments with a blank line after them, so that they do not belong to the next table.
fn heading(comments: &str) -> String {
    match comments.trim_end() {
        "" => String::new(),
        comments => format!("{comments}\n\n"),
    }
}

/// Sets a value, and keeps the comments above and beside the previous one.
pub(crate) fn put(table: &mut dyn TableLike, key: &str, mut value: Value) {
    match table.get_mut(key).and_then(Item::as_value_mut) {
        Some(old) => {
            *value.decor_mut() = old.decor().clone();
            *old = value;
        }
        None => drop(table.insert(key, Item::Value(value))),
    }
}

#[cfg(test)]
mod tests {
    use grapevine_access::hash::{of_token, token_text};
    use grapevine_access::users::Credentials;

    use super::{Changes, Document};

    fn changes(token: &str, permission: &str) -> Changes {
        let secret = Some(("token", token_text(&of_token(token))));
        Changes {
            secret,
            tenants: vec!["x".into()],
            permissions: vec![permission.into()],
            selectors: Vec::new(),
        }
    }

    fn table(name: &str) -> String {
        format!(
            "[users.{name}]\ntoken = \"{}\"\ntenants = [\"x\"]\npermissions = [\"read\"]\n",
            token_text(&of_token(name))
        )
    }

    fn edited(text: &str, edit: impl FnOnce(&mut Document)) -> String {
        let mut document = Document::parse(text).unwrap();
        edit(&mut document);
        document.to_checked_text(Credentials::Required).unwrap()
    }

    fn set(text: &str, name: &str, changes: Changes) -> String {
        edited(text, |document| document.set(name, changes).unwrap())
    }

    fn remove(text: &str, name: &str) -> String {
        edited(text, |document| assert!(document.remove(name)))
    }

    #[test]
    fn changes_keep_the_comments_of_the_file_and_of_other_users() {
        let (a, b) = (table("a"), table("b"));
        assert_eq!(set("# Heading\n", "a", changes("a", "read")), format!("# Heading\n\n{a}"));
        let text = format!("# Heading\n\n# About a\n{a}\n# Section\n\n# About b\n{b}");
        assert_eq!(set(&text, "c", changes("c", "read")), format!("{text}\n{}", table("c")));
        assert_eq!(remove(&text, "a"), format!("# Heading\n\n# Section\n\n# About b\n{b}"));
        assert_eq!(remove(&text, "b"), format!("# Heading\n\n# About a\n{a}\n# Section\n"));
        let text = a.replace("permissions = [\"read\"]", "# Above\npermissions  =  [\"read\"] # Beside");
        assert_eq!(set(&text, "a", changes("a", "write")), text.replace("read", "write"));
    }

    #[test]
    fn a_file_without_its_last_user_is_valid_in_every_notation() {
        let fields = table("a").lines().skip(1).map(str::to_owned).collect::<Vec<_>>().join(", ");
        for text in [
            table("a"),
            format!("users.a = {{ {fields} }}"),
            format!("[users]\na = {{ {fields} }}"),
            format!("users = {{ a = {{ {fields} }} }}"),
        ] {
            let empty = remove(&text, "a");
            assert!(Document::parse(&empty).unwrap().rows().is_empty(), "{empty}");
            for (text, count) in [(empty, 1), (text, 2)] {
                let added = set(&text, "b.c \"d\"", changes("b", "read"));
                assert_eq!(Document::parse(&added).unwrap().rows().len(), count, "{added}");
            }
        }
        assert_eq!(remove(&format!("# Heading\n\n{}", table("a")), "a"), "# Heading\n\n[users]\n");
    }

    #[test]
    fn only_a_user_that_has_may_keeps_it() {
        let stored = table("a").replace("permissions", "may");

        assert_eq!(set(&stored, "a", changes("a", "write")), stored.replace("read", "write"));
        assert_eq!(set(&stored, "b", changes("b", "read")), format!("{stored}\n{}", table("b")));
        assert_eq!(Document::parse(&stored).unwrap().rows()[0][3], "read");
    }

    #[test]
    fn a_syntax_error_does_not_quote_the_file() {
        let error = Document::parse("[users.a]\npassword = 'hush").err().unwrap();
        assert!(error.starts_with("line 2: ") && !error.contains("hush"), "{error}");
    }
}
