//! The pattern `credentials`: passwords in URLs, authorization headers, and the values of names such as `password` and `api_key`.
//!
//! It also applies to notifications and to the node's own log, so it must leave ordinary error text as it is.

use std::sync::LazyLock;

use regex::bytes::Regex;

use super::patterns::Pattern;
use super::{DEFAULT_REPLACEMENT, Masker, Matches};

/// The endings of names whose values are secret.
const NAME: &str = r"(?:pass(?:word|wd|phrase)|[_.-](?:pass|pwd)|secret|token|(?:api|access|private|secret|account)[_-]?key)";
/// A quoted value, which may have been cut off.
const QUOTED: &str = r#""((?:[^"\\\n]|\\.)*)|'([^'\n]*)"#;
/// Values that say that there is none.
const PLACEHOLDERS: [&str; 9] =
    ["null", "nil", "none", "true", "false", "yes", "no", "undefined", DEFAULT_REPLACEMENT];
/// Where the syntax does not tell a value from prose, a shorter word is not taken for a secret.
const SECRET_BYTES_MIN: usize = 6;

/// Whether a captured value is masked.
type Check = fn(&[u8]) -> bool;

static FORMS: LazyLock<Vec<(Regex, Check)>> = LazyLock::new(|| {
    let forms: [(String, Check); 17] = [
        // A password may contain `@` or `/`, but digits before a `/` are a port. A shortened text can end within it.
        (
            r#"://[^\s/:@"]*:([^\s/"]+|[^\s/0-9"][^\s"]*)@|://[^\s/:@"]*:([^\s/@0-9"][^\s/@"]*)\xE2\x80\xA6"#
                .into(),
            is_value,
        ),
        (r"://([\w-]{20,})@|\w:([^\s:]+)@(?:tcp|unix)\(".into(), is_value),
        (
            r#"authorization["'\]]*[:=][ \t"'\[]*(?:basic|token|apikey|splunk|negotiate) ([\w+/=.-]{8,})"#
                .into(),
            looks_secret,
        ),
        (r"cookie: ?([\w.-]+=[^\n\x22']+)".into(), is_value),
        (r"(?-i)\b((?:gh[pousr]_|github_pat_|glpat-|xox[abprs]-|[rs]k_live_)[\w-]{16,})".into(), is_value),
        (format!(r#"[?&][\w.-]*(?:{NAME}|\bsig(?:nature)?)=([^\s&"']+)"#), is_value),
        (
            format!(r#"(?:(?:^|[^?&\w.-])[\w.-]*{NAME}|(?-i:[; ]Pwd))=(?:{QUOTED}|([^\s="'][^\s"']*))"#),
            is_value,
        ),
        (format!(r#"{NAME}["'][ \t]*(?::|=>)[ \t]*(?:{QUOTED})"#), is_value),
        (
            format!(
                r#"(?:pass(?:word|wd|phrase)[ \t]*(?::|=>?)|identified by|(?-i:PASSWORD))[ \t]*(?:{QUOTED})"#
            ),
            is_value,
        ),
        (format!(r#"{NAME}(?:[ \t]*(?::|=>|=[ \t])|[ \t]=)[ \t]*["']?([^\s"',]+)"#), looks_secret),
        (format!(r"--[\w-]*{NAME} ([^\s-]\S*)"), looks_secret),
        // A name and its value as two items. A list of names, as in `missing: ["password", "email"]`, is no such pair.
        (
            format!(
                r#"{NAME}["'], ?["']value["']: ?(?:{QUOTED})|[\[(] ?["'][\w.-]*[_.]{NAME}["'], ?["']([^"'_.]+)["'] ?[\])]"#
            ),
            is_value,
        ),
        // Headers, XML elements, INI files and Go's structs cannot be prose.
        (format!(r#"\bx-[\w-]*{NAME}: ?([^\s"',]+)|<[\w:-]*{NAME}>([^<\n]+)</"#), is_value),
        (r"pass(?:word|wd) = ([^\s?$:'\x22]\S*)|[{ ](?-i:\w*(?:Password|Secret)):([^\s}]+)".into(), is_value),
        (r"\b(?:mysql\w*|mariadb[\w-]*) (?:[^\s|;]+ ){0,16}?(?-i:-p)(\S+)".into(), is_value),
        (r"\bcurl (?:[^\s|;]+ ){0,16}?(?:-u|--user) [^\s:]+:(\S+)".into(), is_value),
        // The path of a chat service's webhook is its password.
        (r"hooks\.slack\.com/\w+/([\w/]+)|/api/webhooks/\d+/([\w-]+)|/bot\d+:([\w-]+)".into(), is_value),
    ];

    let compile = |(form, check): (String, Check)| {
        (Regex::new(&format!("(?i-u){form}")).expect("the expression is valid"), check)
    };
    forms.into_iter().map(compile).collect()
});

pub(super) fn find(text: &[u8], matches: &mut Matches) {
    for (form, is_masked) in FORMS.iter().filter(|(form, _)| form.is_match(text)) {
        let values = form.captures_iter(text).filter_map(|captures| captures.iter().skip(1).flatten().next());

        values.filter(|value| is_masked(value.as_bytes())).for_each(|value| matches.add(value.range()));
    }
}

/// Whether the whole value of a label or of metadata with this name is secret.
pub(super) fn is_secret_name(name: &str) -> bool {
    static ENDING: LazyLock<Regex> =
        LazyLock::new(|| Regex::new(&format!("(?i-u){NAME}$")).expect("the expression is valid"));

    ENDING.is_match(name.as_bytes())
}

fn is_value(value: &[u8]) -> bool {
    !PLACEHOLDERS.iter().any(|placeholder| placeholder.as_bytes().eq_ignore_ascii_case(value))
        && !value.iter().all(|byte| b"*<_>".contains(byte))
}

/// Whether a word is unlike those in `invalid password: expired`, `bad token: x509: …` and `no secret: /etc/key`.
fn looks_secret(word: &[u8]) -> bool {
    let has = |test: fn(&u8) -> bool| word.iter().skip(1).any(test);
    let is_mixed = has(u8::is_ascii_digit) && has(u8::is_ascii_alphabetic)
        || word.iter().filter(|byte| byte.is_ascii_uppercase()).count() * 4 > word.len()
            && has(u8::is_ascii_lowercase);

    word.len() >= SECRET_BYTES_MIN
        && is_mixed
        && !word.starts_with(b"/")
        && !word.ends_with(b":")
        && is_value(word)
}

/// The text with its credentials masked, or `None` if it has none. `name` is set for the value of a label.
pub fn mask_credentials(name: Option<&str>, text: &str) -> Option<String> {
    let mut masker = Masker {
        patterns: vec![Pattern::BearerToken, Pattern::Credentials],
        expressions: Vec::new(),
        fields: None,
        replacement: DEFAULT_REPLACEMENT.to_owned(),
        has_overflowed: false,
    };

    masker.mask(name, text).filter(|masked| masked != text)
}

#[cfg(test)]
mod tests {
    use proptest::prelude::{prop_assert, proptest};

    use super::mask_credentials;

    const FORMS: [&str; 22] = [
        "cannot connect to postgres://shop:#@db1/shop",
        "dial redis://:#@cache:6379/0 failed",
        "amqp://guest:a/b@#@mq/ is down",
        "jdbc:mysql://db/shop?user=a&password=#&ssl=true",
        "shop:#@tcp(db:3306)/shop",
        "mysql://root:#…",
        "https://0123456789#@git.example.org/a.git",
        "Authorization: Bearer #",
        r#"{"headers":{"Authorization":"Basic #"}}"#,
        "Cookie: theme=dark; session=#",
        "GET /v1/items?api_key=#&page=2",
        "level=error DB_PASSWORD=# retry=1",
        r#"password="a b #" user=ada"#,
        r##"{"user":"ada","clientSecret": "#"}"##,
        r##"{"msg":"{\"password\":\"#\"}"}"##,
        "{'token': '#'}",
        "login failed, password: #",
        "Server=db;Uid=sa;Pwd=#;",
        "ALTER USER ada WITH PASSWORD '#';",
        "backup --password # --verbose",
        "X-Api-Key: #",
        "url=postgres%3A%2F%2Fshop%3A#%40db1",
    ];

    proptest! {
        #[test]
        fn a_secret_is_masked_in_every_form(secret in "[A-Z][a-z]{2}[0-9][a-z][A-Za-z0-9]{7,20}") {
            for form in FORMS {
                let masked = mask_credentials(None, &form.replace('#', &secret)).unwrap_or_default();
                prop_assert!(masked.contains("[masked]") && !masked.contains(&secret[..6]), "{form}: {masked}");
            }
        }

        #[test]
        fn no_text_causes_a_panic(text in r#"(password|token|://|[:=@"'\\%é… a1]){0,24}"#) {
            mask_credentials(None, &text);
        }
    }

    #[test]
    fn only_the_secret_is_replaced() {
        for (name, text, expected) in [
            (None, "postgres://shop:pw@db1/shop is down", "postgres://shop:[masked]@db1/shop is down"),
            (None, "/a?token=abc&page=2", "/a?token=[masked]&page=2"),
            (None, r#"{"password":"a b","n":1}"#, r#"{"password":"[masked]","n":1}"#),
            (Some("db_password"), "plain", "[masked]"),
        ] {
            assert_eq!(mask_credentials(name, text).as_deref(), Some(expected));
        }
    }

    #[test]
    fn a_plain_word_is_masked_where_the_syntax_leaves_no_doubt() {
        for form in [
            "headers: X-Auth-Token: #",
            "<password>#</password>",
            "password = #",
            "{Username:bob Password:#}",
            r##"{"name":"DB_PASSWORD","value":"#"}"##,
            r##"{"method":"set","params":["alerts.smtp_password","#"]}"##,
            "mysqldump -uroot -p# shop",
            "curl -s -u admin:# http://shop/",
            "POST https://hooks.slack.com/services/# failed",
            "https://discord.com/api/webhooks/12/#",
            "https://api.telegram.org/bot123:#/sendMessage",
        ] {
            let masked = mask_credentials(None, &form.replace('#', "tulip"));
            assert_eq!(masked, Some(form.replace('#', "[masked]")));
        }
    }

    #[test]
    fn ordinary_errors_stay_as_they_are() {
        for text in [
            "Failed password for root from 192.0.2.7 port 22 ssh2",
            r#"FATAL:  password authentication failed for user "shop""#,
            "Access denied for user 'root'@'localhost' (using password: YES)",
            "ada : TTY=pts/0 ; PWD=/home/ada ; USER=root ; COMMAND=/usr/bin/passwd",
            "failed to get token: connection refused",
            "failed to fetch token: x509: certificate has expired",
            "cannot read secret: /run/secrets/db1",
            "SyntaxError: Unexpected token: '<'",
            "invalid password: expired",
            r#"missing fields: ["password", "email"], ["db_password", "db_user"]"#,
            "mysql -h db1 -P3306 -p shop",
            "UPDATE users SET password = $1 WHERE id = $2",
            "GET http://shop:8080/users/ada@example.org failed",
            "ssh://git@git.example.org:22/a.git is unreachable",
            "bearer token expired, max_tokens=4096 password=null",
            "postgres://shop:[masked]@db1/shop",
        ] {
            assert_eq!(mask_credentials(None, text), None, "{text}");
        }
    }
}
