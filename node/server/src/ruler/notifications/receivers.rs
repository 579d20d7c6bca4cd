//! The receivers file, which defines who is notified of which alerts, how, and how often.
//!
//! Secrets are in separate files. A relative path is looked up in the service manager's credentials first, and then
//! next to the receivers file.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};

use anyhow::{Context, Result, bail, ensure};
use grapevine_base::config::sections::server::Secret;
use grapevine_base::config::units::Period;
use grapevine_base::runtime::exec::{Exec, Lane};
use grapevine_ruler::message::{Body, Form};
use grapevine_ruler::notify::{Rhythm, Wish};
use grapevine_ruler::silence::Matcher;
use lettre::message::Mailbox;
use serde::Deserialize;
use url::Url;

/// The maximum size of the file, in bytes.
const FILE_BYTES_MAX: u64 = 1 << 20;
/// The maximum number of receivers. All alerts are checked for each of them every second.
const RECEIVERS_MAX: usize = 1000;
/// The former and the present names of a receiver's settings. A former name is an error that gives the present one.
const RENAMED: [(&str, &str); 2] = [("form", "format"), ("when", "matchers")];

/// The content of the receivers file.
#[derive(Debug, Default)]
pub struct Receivers {
    /// Receivers by name.
    pub list: BTreeMap<String, Receiver>,
    /// The dead man's switch.
    pub deadman: Option<Deadman>,
}

/// One receiver.
#[derive(Debug)]
pub struct Receiver {
    /// The tenants whose alerts it receives; empty for all.
    pub tenants: Vec<String>,
    /// Its matchers, grouping and timing.
    pub wish: Wish,
    /// Its delivery channel.
    pub way: Way,
}

/// A delivery channel.
#[derive(Debug)]
pub enum Way {
    /// By mail.
    Mail(MailServer, Vec<Mailbox>),
    /// By a webhook.
    Webhook(Webhook),
}

/// A webhook.
#[derive(Debug)]
pub struct Webhook {
    /// The URL.
    pub url: Address,
    /// The payload format.
    pub form: Form,
    /// A body template that replaces the built-in format.
    pub body: Option<Body>,
    /// The value of the `Content-Type` header.
    pub content_type: String,
    /// A file with the value of `Authorization`; none if empty.
    pub authorization_file: PathBuf,
}

/// A secret URL, given directly or in a file.
#[derive(Clone, Debug)]
pub enum Address {
    /// The URL is in the receivers file.
    Written(Secret),
    /// The URL is in this file.
    File(PathBuf),
}

impl Address {
    /// Returns the URL.
    ///
    /// # Errors
    /// The file is unreadable or the URL is invalid. The error does not include the URL.
    pub fn read(&self) -> Result<Url> {
        let (text, place) = match self {
            Address::Written(secret) => (secret.reveal().to_owned(), "the receivers file".to_owned()),
            Address::File(path) => {
                let place = format!("`{}`", path.display());
                (grapevine_base::tls::text::read(path).with_context(|| format!("read {place}"))?, place)
            }
        };
        let url = Url::parse(text.trim()).ok().filter(|url| ["http", "https"].contains(&url.scheme()));
        url.with_context(|| format!("invalid URL in {place}: expected `http://…` or `https://…`"))
    }
}

/// How mail is encrypted.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum MailTls {
    /// Implicit TLS from the first byte.
    Always,
    /// STARTTLS after the greeting. A server that does not support it is rejected.
    Starttls,
    /// No encryption, for a server on this host.
    None,
}

/// An SMTP server.
#[derive(Clone, Debug)]
pub struct MailServer {
    /// Its host name.
    pub host: String,
    /// Its port.
    pub port: u16,
    /// The encryption mode.
    pub tls: MailTls,
    /// A file with a CA certificate that is trusted besides the public ones; none if empty.
    pub ca_cert: PathBuf,
    /// The sender.
    pub from: Mailbox,
    /// The user name, if the server needs a login.
    pub username: Option<String>,
    /// A file with the password.
    pub password_file: PathBuf,
}

/// A dead man's switch: an external service that raises an alarm when the calls stop.
#[derive(Debug)]
pub struct Deadman {
    /// The URL to call.
    pub url: Address,
    /// The interval between calls.
    pub every: Period,
}

#[derive(Default, Deserialize)]
#[serde(default)]
struct Written {
    #[serde(flatten)]
    rhythm: RawGrouping,
    mail: Option<RawMail>,
    deadman: Option<RawDeadman>,
    receivers: BTreeMap<String, RawReceiver>,
    /// Unknown settings, which are rejected.
    #[serde(flatten)]
    unknown: BTreeMap<String, toml::Value>,
}

#[derive(Clone, Default, Deserialize)]
#[serde(default)]
struct RawGrouping {
    group_by: Option<Vec<String>>,
    group_wait: Option<Period>,
    group_interval: Option<Period>,
    repeat_interval: Option<Period>,
}

impl RawGrouping {
    fn over(self, base: &Rhythm) -> Rhythm {
        let or = |period: Option<Period>, base: i64| period.map_or(base, Period::nanos);
        Rhythm {
            group_by: self.group_by.unwrap_or_else(|| base.group_by.clone()),
            group_wait: or(self.group_wait, base.group_wait),
            group_interval: or(self.group_interval, base.group_interval),
            repeat_interval: or(self.repeat_interval, base.repeat_interval),
        }
    }
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct RawMail {
    server: String,
    from: String,
    tls: Option<MailTls>,
    username: Option<String>,
    #[serde(default)]
    password_file: PathBuf,
    #[serde(default)]
    ca_cert: PathBuf,
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct RawDeadman {
    url: Option<Secret>,
    url_file: Option<PathBuf>,
    every: Option<Period>,
}

#[derive(Default, Deserialize)]
#[serde(default)]
struct RawReceiver {
    mail: Vec<String>,
    webhook: Option<Secret>,
    webhook_file: Option<PathBuf>,
    format: Option<Form>,
    body: Option<String>,
    content_type: Option<String>,
    authorization_file: PathBuf,
    matchers: String,
    tenants: Vec<String>,
    firing_only: bool,
    #[serde(flatten)]
    rhythm: RawGrouping,
    /// Unknown settings, which are rejected.
    #[serde(flatten)]
    unknown: BTreeMap<String, toml::Value>,
}

impl Receivers {
    /// Reads the file on the disk pool. An empty path means no receivers.
    ///
    /// # Errors
    /// The file is unreadable or invalid.
    pub async fn open(exec: &Exec, path: &Path) -> Result<Self> {
        let path = path.to_owned();
        exec.run(Lane::Disk, move || Self::read(&path)).await
    }

    /// Like `open`, but blocks the calling thread.
    ///
    /// # Errors
    /// The file is unreadable or invalid.
    pub fn read(path: &Path) -> Result<Self> {
        if path.as_os_str().is_empty() {
            return Ok(Receivers::default());
        }
        let shown = path.display();
        let bytes = grapevine_storage::durable::read(path, FILE_BYTES_MAX)
            .with_context(|| format!("read `{shown}`"))?;
        let bytes =
            bytes.with_context(|| format!("the file `{shown}` (`rules.receivers`) does not exist"))?;
        let text = grapevine_base::tls::text::decode(&bytes).with_context(|| format!("read `{shown}`"))?;
        Self::parse(&text, path.parent().unwrap_or(Path::new(""))).with_context(|| format!("parse `{shown}`"))
    }

    /// Parses the text of a receivers file that is in the directory `dir`.
    ///
    /// # Errors
    /// The text is invalid.
    pub fn parse(text: &str, dir: &Path) -> Result<Self> {
        // The error would quote the line, which may hold a secret.
        let written: Written = toml::from_str(text).map_err(|error| {
            let at = error.span().map_or(0, |span| text[..span.start].matches('\n').count() + 1);
            anyhow::anyhow!("line {at}: {}", error.message())
        })?;
        reject_unknown_keys(&written.unknown)?;
        ensure!(written.receivers.len() <= RECEIVERS_MAX, "there are more than {RECEIVERS_MAX} receivers");
        let rhythm = written.rhythm.over(&Rhythm::default());
        let mail = written.mail.map(|mail| mail_server(mail, dir)).transpose().context("[mail]")?;
        let receiver = |(name, written): (String, RawReceiver)| {
            let receiver = receiver(written, &rhythm, mail.as_ref(), dir);
            receiver.map(|receiver| (name.clone(), receiver)).with_context(|| format!("[receivers.{name}]"))
        };
        let deadman = written.deadman.map(|written| -> Result<Deadman> {
            let url =
                address(written.url, written.url_file, dir)?.context("`url` or `url_file` is required")?;
            Ok(Deadman { url, every: written.every.unwrap_or(Period::seconds(60)) })
        });
        Ok(Receivers {
            list: written.receivers.into_iter().map(receiver).collect::<Result<_>>()?,
            deadman: deadman.transpose().context("[deadman]")?,
        })
    }
}

fn reject_unknown_keys(unknown: &BTreeMap<String, toml::Value>) -> Result<()> {
    match unknown.keys().next() {
        Some(name) => bail!("unknown key `{name}`"),
        None => Ok(()),
    }
}

fn receiver(
    written: RawReceiver,
    rhythm: &Rhythm,
    mail: Option<&MailServer>,
    dir: &Path,
) -> Result<Receiver> {
    if let Some((former, present)) = RENAMED.iter().find(|(former, _)| written.unknown.contains_key(*former))
    {
        bail!("`{former}` was renamed; use `{present}`");
    }
    reject_unknown_keys(&written.unknown)?;
    let webhook = address(written.webhook, written.webhook_file, dir)?;
    let way = match (webhook, &written.mail[..]) {
        (Some(url), []) => {
            let body = written.body.as_deref().map(Body::new).transpose()?;
            let content_type = written.content_type.unwrap_or_else(|| "application/json".into());
            let authorization_file = resolve_path(&written.authorization_file, dir);
            Way::Webhook(Webhook {
                url,
                form: written.format.unwrap_or_default(),
                body,
                content_type,
                authorization_file,
            })
        }
        (None, [_, ..]) => {
            let server =
                mail.context("no mail server is configured; add `[mail]` with `server` and `from`")?;
            let mailbox =
                |text: &String| text.parse().with_context(|| format!("invalid mail address `{text}`"));
            Way::Mail(server.clone(), written.mail.iter().map(mailbox).collect::<Result<_>>()?)
        }
        _ => bail!("set exactly one of `mail`, `webhook` and `webhook_file`"),
    };
    let when = match written.matchers.trim() {
        "" => Vec::new(),
        when => Matcher::read_all(when).map_err(anyhow::Error::msg)?,
    };
    let wish = Wish { when, firing_only: written.firing_only, rhythm: written.rhythm.over(rhythm) };
    Ok(Receiver { tenants: written.tenants, wish, way })
}

fn address(written: Option<Secret>, file: Option<PathBuf>, dir: &Path) -> Result<Option<Address>> {
    let address = match (written, file) {
        (Some(_), Some(_)) => bail!("set either the URL or the file that contains it, not both"),
        (Some(url), None) => Address::Written(url),
        (None, Some(file)) => Address::File(resolve_path(&file, dir)),
        (None, None) => return Ok(None),
    };
    address.read()?;
    Ok(Some(address))
}

fn mail_server(written: RawMail, dir: &Path) -> Result<MailServer> {
    let (host, port) = match written.server.rsplit_once(':') {
        Some((host, port)) => (host, Some(port.parse().with_context(|| format!("invalid port `{port}`"))?)),
        None => (written.server.as_str(), None),
    };
    let tls = written.tls.unwrap_or(if port == Some(465) { MailTls::Always } else { MailTls::Starttls });
    let usual = match tls {
        MailTls::Always => 465,
        MailTls::Starttls => 587,
        MailTls::None => 25,
    };
    ensure!(
        written.username.is_none()
            || tls != MailTls::None
            || ["localhost", "127.0.0.1", "[::1]"].contains(&host),
        "the password would be sent over the network unencrypted; remove `tls = \"none\"`"
    );
    Ok(MailServer {
        host: host.trim_matches(['[', ']']).to_owned(),
        port: port.unwrap_or(usual),
        tls,
        ca_cert: resolve_path(&written.ca_cert, dir),
        from: written.from.parse().with_context(|| format!("invalid mail address `{}`", written.from))?,
        username: written.username,
        password_file: resolve_path(&written.password_file, dir),
    })
}

/// Resolves a relative path in the credentials directory if the file exists there, and otherwise in `dir`.
fn resolve_path(path: &Path, dir: &Path) -> PathBuf {
    if path.as_os_str().is_empty() || path.is_absolute() {
        return path.to_owned();
    }
    let credential =
        std::env::var_os("CREDENTIALS_DIRECTORY").map(|credentials| Path::new(&credentials).join(path));
    credential.filter(|path| path.exists()).unwrap_or_else(|| dir.join(path))
}

#[cfg(test)]
mod tests {
    use std::path::Path;

    use grapevine_ruler::message::Form;

    use super::{MailTls, Receivers, Way};

    fn parse(text: &str) -> Result<Receivers, String> {
        Receivers::parse(text, Path::new("/nowhere")).map_err(|error| format!("{error:#}"))
    }

    #[test]
    fn a_file_names_mailboxes_webhooks_and_a_dead_mans_switch() {
        let text = r#"
            repeat_interval = "1d"
            [mail]
            server = "mail.example.net:465"
            from = "Grapevine <alerts@example.net>"
            username = "alerts"
            password_file = "smtp-password"
            [receivers.ops]
            mail = ["Ada <ada@example.net>", "ops@example.net"]
            matchers = 'severity=~"critical|page"'
            [receivers.phone]
            webhook = "https://ntfy.example.net/topic"
            format = "ntfy"
            group_by = ["..."]
            repeat_interval = "1h"
            [deadman]
            url = "https://watch.example.net/x"
        "#;
        let receivers = parse(text).unwrap();
        let Way::Mail(server, to) = &receivers.list["ops"].way else { panic!("it is a mailbox") };
        assert_eq!((server.port, server.tls, to.len()), (465, MailTls::Always, 2));
        assert!(server.password_file.ends_with("smtp-password"));
        assert_eq!(receivers.list["ops"].wish.rhythm.repeat_interval, 86_400_000_000_000);
        let phone = &receivers.list["phone"];
        assert!(matches!(&phone.way, Way::Webhook(webhook) if webhook.form == Form::Ntfy));
        assert_eq!(phone.wish.rhythm.repeat_interval, 3_600_000_000_000);
        assert!(!format!("{receivers:?}").contains("watch.example.net"), "addresses are secrets");
    }

    #[test]
    fn former_names_are_rejected_with_the_present_ones() {
        let with = |settings: &str| parse(&format!("[receivers.a]\nwebhook = 'http://a/'\n{settings}"));
        assert_eq!(with("form = 'slack'").unwrap_err(), "[receivers.a]: `form` was renamed; use `format`");
        assert_eq!(
            with("when = 'team=db'").unwrap_err(),
            "[receivers.a]: `when` was renamed; use `matchers`"
        );

        let receivers = with("matchers = 'team=db'").unwrap();
        let [matcher] = &receivers.list["a"].wish.when[..] else { panic!("expected one matcher") };
        assert_eq!((matcher.name.as_str(), matcher.value.as_str()), ("team", "db"));
    }

    #[test]
    fn invalid_receivers_are_reported_without_their_secrets() {
        for (text, expected) in [
            ("[receivers.a]\nwebhook = 'hush'", "[receivers.a]: invalid URL in the receivers file"),
            ("[receivers.a]\nwebhook = 'http://a/hush'\nfrom = 1", "unknown key `from`"),
            ("[receivers.a]\nmail = ['a@b.c']", "add `[mail]`"),
            ("[receivers.a]", "set exactly one of"),
            ("[receivers.a]\nwebhook = 'http://hush'\nbody = '{{ x }}'", "function `x` not defined"),
            ("[receivers.a]\nwebhook = hush", "line 2"),
            ("[mail]\nserver = 'far'\nfrom = 'a@b.c'\ntls = 'none'\nusername = 'a'", "unencrypted"),
            ("[receivers.a]\nwebhook_file = 'none'", "read `/nowhere/none`"),
        ] {
            let error = parse(text).unwrap_err();
            assert!(error.contains(expected) && !error.contains("hush"), "{text}: {error}");
        }
    }
}
