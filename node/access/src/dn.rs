//! Distinguished names (RFC 4514) and group names, compared as a directory compares them.

/// A distinguished name without differences of case, spacing and escaping. Each element is one relative name, which is a
/// sorted list of attributes and values.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Dn(Vec<Vec<(String, String)>>);

/// One of the names by which the users file can refer to a group of a directory.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum GroupName {
    /// The CN, in lower case.
    Common(String),
    /// The full DN.
    Distinguished(Dn),
}

impl GroupName {
    /// The group that a `[groups.NAME]` table refers to.
    pub(super) fn of_table(name: &str) -> Self {
        Dn::parse(name).map_or_else(|| GroupName::Common(fold_case(name)), GroupName::Distinguished)
    }

    /// The names of the group with this DN.
    ///
    /// A CN is unique only among the children of one entry. It therefore counts only directly below `base`, so that nobody
    /// gains access by creating a group with the same CN elsewhere.
    pub(super) fn of_group(dn: &str, base: Option<&Dn>) -> Vec<Self> {
        let Some(dn) = Dn::parse(dn) else { return Vec::new() };
        let common = base.and_then(|base| dn.common_name_below(base)).map(str::to_owned);
        common.map(GroupName::Common).into_iter().chain([GroupName::Distinguished(dn)]).collect()
    }
}

impl Dn {
    /// Returns `None` if the text is not a DN.
    pub(super) fn parse(text: &str) -> Option<Self> {
        let relative = |text: &str| {
            let mut pairs = split(text, '+').map(attribute).collect::<Option<Vec<_>>>()?;
            pairs.sort();
            Some(pairs)
        };
        split(text, ',').map(relative).collect::<Option<_>>().map(Dn)
    }

    fn common_name_below(&self, base: &Dn) -> Option<&str> {
        let (own, parent) = self.0.split_first()?;
        match own.as_slice() {
            [(attribute, value)] if attribute == "cn" && parent == base.0 => Some(value),
            _ => None,
        }
    }
}

/// Converts a name to lower case. Characters that only resemble a capital letter, such as the Kelvin sign, stay distinct.
pub(super) fn fold_case(text: &str) -> String {
    let fold = |c: char| c.to_lowercase().find(|lower| lower.to_uppercase().eq([c])).unwrap_or(c);
    text.chars().map(fold).collect()
}

/// Splits at each separator that is not escaped.
fn split(text: &str, separator: char) -> impl Iterator<Item = &str> {
    let mut is_escaped = false;
    text.split(move |c: char| {
        let splits = c == separator && !is_escaped;
        is_escaped = c == '\\' && !is_escaped;
        splits
    })
}

/// Parses `NAME=VALUE`.
fn attribute(text: &str) -> Option<(String, String)> {
    let (name, value) = text.split_once('=')?;
    let name = name.trim_matches(' ');
    if name.is_empty() || !name.chars().all(|c| c.is_ascii_alphanumeric() || c == '-' || c == '.') {
        return None;
    }
    Some((name.to_ascii_lowercase(), fold_case(&unescape(value)?)))
}

/// Resolves the escapes in a value, and removes unescaped spaces around it.
fn unescape(value: &str) -> Option<String> {
    let digit = |byte: u8| char::from(byte).to_digit(16);
    let mut rest = value.trim_start_matches(' ').bytes();
    let (mut bytes, mut end) = (Vec::new(), 0);
    while let Some(byte) = rest.next() {
        if byte == b'\\' {
            let first = rest.next()?;
            bytes.push(match digit(first) {
                Some(high) => u8::try_from(high * 16 + digit(rest.next()?)?).ok()?,
                None => first,
            });
        } else {
            bytes.push(byte);
        }
        if byte != b' ' {
            end = bytes.len();
        }
    }
    bytes.truncate(end);
    String::from_utf8(bytes).ok()
}

#[cfg(test)]
mod tests {
    use proptest::prelude::proptest;

    use super::{Dn, GroupName, fold_case};

    #[test]
    fn case_spacing_and_the_style_of_escapes_do_not_matter() {
        for (one, other) in [
            ("CN=Log Readers,OU=Groups,DC=corp", "cn = log readers , ou=groups, dc=CORP"),
            (r"cn=Sales\, East,dc=a", r"cn=sales\2C east,dc=a"),
            ("cn=Ärzte,dc=a", r"cn=\C3\A4rzte,dc=a"),
            ("cn=a+ou=b,dc=a", "ou=b+cn=a,dc=a"),
            (r"cn=a\\,dc=a", r"cn=a\5c,dc=a"),
        ] {
            assert_eq!(Dn::parse(one).unwrap(), Dn::parse(other).unwrap());
        }
        for (one, other) in [
            (r"cn=a\,dc=b", "cn=a,dc=b"),
            (r"cn=a\ ,dc=b", "cn=a,dc=b"),
            ("cn=a+dc=b", "cn=a,dc=b"),
            ("cn=\u{212a}8s", "cn=k8s"),
        ] {
            assert_ne!(Dn::parse(one).unwrap(), Dn::parse(other).unwrap());
        }
        for text in ["", "ops", "=a", "cn=a,", r"cn=a\", r"cn=\4", r"cn=\ff", "a b=c"] {
            assert_eq!(Dn::parse(text), None, "{text}");
        }
    }

    #[test]
    fn only_a_group_directly_below_the_base_is_known_by_its_common_name() {
        let base = Dn::parse("ou=groups,dc=a");
        let matches = |table: &str, dn: &str| {
            GroupName::of_group(dn, base.as_ref()).contains(&GroupName::of_table(table))
        };
        assert!(matches("Ops", "CN=OPS,OU=Groups,DC=a"));
        assert!(matches("cn=ops,ou=guests,dc=a", "CN=Ops,OU=Guests,DC=a"));
        for dn in ["cn=ops,ou=guests,dc=a", "cn=ops,ou=b,ou=groups,dc=a", "ou=ops,ou=groups,dc=a", "ops"] {
            assert!(!matches("ops", dn), "{dn}");
        }
        assert!(!matches("cn=ops,dc=a", r"cn=cn\=ops\,dc\=a,ou=groups,dc=a"));
        assert!(!GroupName::of_group("cn=ops", None).contains(&GroupName::of_table("ops")));
    }

    proptest! {
        #[test]
        fn an_escaped_value_stays_one_value(value in "[a-cA-C0-2 ,+=\\\\#\"éÉ]{1,12}") {
            let dn = Dn::parse(&format!("cn={},dc=a", ldap3::dn_escape(value.as_str()))).unwrap();
            assert_eq!(dn.common_name_below(&Dn::parse("dc=a").unwrap()), Some(fold_case(&value).as_str()));
        }
    }
}
