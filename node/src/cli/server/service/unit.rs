//! Reads what systemd gives the service: the flags, variables and credentials in its unit and drop-ins.
//!
//! The files are read directly, because `systemctl show` does not print credentials and needs a running systemd.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};

use anyhow::{Context, Result};
use grapevine_base::config::variable_of;

use crate::cli::server::config_sources::{CREDENTIAL_FILES, CREDENTIALS, ConfigArgs};

/// The folders of units. A file hides those of the same name in later folders.
const FOLDERS: [&str; 6] = [
    "etc/systemd/system.control",
    "etc/systemd/system",
    "run/systemd/system",
    "usr/local/lib/systemd/system",
    "usr/lib/systemd/system",
    "lib/systemd/system",
];
const NAME: &str = "grapevine.service";
/// Where systemd puts the credentials while the service runs, decrypted.
const RUNNING: &str = "run/credentials/grapevine.service";
/// Where systemd looks for a credential that is named without a path.
const STORES: [&str; 3] = ["etc/credstore", "run/credstore", "usr/lib/credstore"];

/// The `[Service]` section of the unit with its drop-ins.
#[derive(Debug)]
pub(super) struct Unit {
    root: PathBuf,
    /// The values of each directive, in order.
    directives: BTreeMap<String, Vec<String>>,
}

impl Unit {
    /// Reads the unit of the system whose root directory is `root`.
    pub(super) fn read(root: &Path) -> Result<Self> {
        let folders = FOLDERS.map(|folder| root.join(folder));
        let mut drop_ins = BTreeMap::new();
        for folder in &folders {
            for entry in std::fs::read_dir(folder.join(format!("{NAME}.d"))).into_iter().flatten().flatten() {
                if entry.path().extension().is_some_and(|ending| ending == "conf") {
                    drop_ins.entry(entry.file_name()).or_insert(entry.path());
                }
            }
        }
        let main = folders.iter().map(|folder| folder.join(NAME)).find(|path| path.exists());
        let mut unit = Unit { root: root.to_owned(), directives: BTreeMap::new() };
        for path in main.into_iter().chain(drop_ins.into_values()) {
            unit.add(&read(&path)?);
        }
        Ok(unit)
    }

    fn add(&mut self, text: &str) {
        let lines = text.lines().map(str::trim).filter(|line| !line.starts_with(['#', ';']));
        let text = lines.collect::<Vec<_>>().join("\n").replace("\\\n", " ");
        let mut section = "";
        for line in text.lines() {
            if line.starts_with('[') {
                section = line;
            } else if let Some((name, value)) = line.split_once('=').filter(|_| section == "[Service]") {
                let values = self.directives.entry(name.trim().to_owned()).or_default();
                match value.trim() {
                    "" => values.clear(),
                    value => values.push(expand_specifiers(value)),
                }
            }
        }
    }

    fn values(&self, directive: &str) -> impl DoubleEndedIterator<Item = &str> {
        self.directives.get(directive).into_iter().flatten().map(String::as_str)
    }

    fn path(&self, absolute: &str) -> PathBuf {
        self.root.join(absolute.trim_start_matches('/'))
    }

    /// The service's environment, with its credentials as the variables that mean the same. Later entries win.
    pub(super) fn variables(&self) -> Result<Vec<(String, String)>> {
        let mut variables = Vec::new();
        for name in CREDENTIALS {
            let set = self.values("SetCredential").filter_map(|value| value.split_once(':'));
            let set = set.filter(|(id, _)| *id == name).map(|(_, value)| value.to_owned()).next_back();
            let loaded = self.credential(name).map(|path| read(&path)).transpose();
            // Only the secrets of the chunk store are needed while the service is stopped.
            let loaded = if name.starts_with("s3.") { loaded? } else { loaded.unwrap_or_default() };
            variables.extend(loaded.or(set).map(|value| (variable_of(name), value.trim_end().to_owned())));
        }
        for name in CREDENTIAL_FILES {
            variables
                .extend(self.credential(name).map(|path| (variable_of(name), path.display().to_string())));
        }
        variables.extend(self.environment()?);
        Ok(variables)
    }

    /// The file that holds a credential.
    pub(super) fn credential(&self, name: &str) -> Option<PathBuf> {
        let source = |directive| {
            let all = self.values(directive).map(|value| value.split_once(':').unwrap_or((value, value)));
            all.filter(|(id, _)| *id == name).map(|(_, source)| source).next_back()
        };
        let running = self.path(RUNNING).join(name);
        match source("LoadCredential") {
            Some(source) if source.starts_with('/') => Some(self.path(source)),
            Some(source) => {
                let stored = STORES.iter().map(|store| self.path(store).join(source));
                stored.chain([running]).find(|path| path.exists())
            }
            // An encrypted credential can only be read while the service runs.
            None if source("LoadCredentialEncrypted").or(source("SetCredentialEncrypted")).is_some() => {
                Some(running)
            }
            None => Some(running).filter(|path| path.exists()),
        }
    }

    fn environment(&self) -> Result<Vec<(String, String)>> {
        let assigned = self.values("Environment").flat_map(words);
        let pair =
            |word: String| word.split_once('=').map(|(name, value)| (name.to_owned(), value.to_owned()));
        let mut variables: Vec<_> = assigned.filter_map(pair).collect();
        for file in self.values("EnvironmentFile") {
            let path = self.path(file.trim_start_matches('-'));
            if path.exists() || !file.starts_with('-') {
                variables.extend(assignments(&read(&path)?));
            }
        }
        Ok(variables)
    }

    /// The configuration flags of `grapevine serve`. Returns `None` if the unit runs something else, such as a script.
    pub(super) fn flags(&self) -> Option<ConfigArgs> {
        let environment: BTreeMap<String, String> =
            self.environment().unwrap_or_default().into_iter().collect();
        let expand = |word: String| match word.strip_prefix('$').and_then(|name| environment.get(name)) {
            Some(value) => words(value),
            None => {
                let replace =
                    |word: String, (name, value): (_, &String)| word.replace(&format!("${{{name}}}"), value);
                vec![environment.iter().fold(word, replace)]
            }
        };
        let command = words(self.values("ExecStart").next_back()?).into_iter().flat_map(expand);
        let mut rest = command.skip_while(|word| word != "serve").peekable();
        rest.next()?;
        let mut args = ConfigArgs::default();
        while let Some(word) = rest.next() {
            let (flag, value) = match word.split_once('=') {
                Some((flag, value)) => (flag, Some(value.to_owned())),
                None => (word.as_str(), rest.next_if(|next| !next.starts_with("--"))),
            };
            match flag {
                "--config" => args.config = value.map(PathBuf::from),
                "--data-dir" => args.data_dir = value.map(PathBuf::from),
                "--http-listen" => args.http_listen = value,
                "--chunk-store" => args.chunk_store = value,
                "--tenancy" => args.tenancy = value,
                "--set" => {
                    let pair = value.as_deref().and_then(|pair| pair.split_once('='));
                    args.set
                        .extend(pair.map(|(key, value)| (key.trim().to_owned(), value.trim().to_owned())));
                }
                _ => {}
            }
        }
        Some(args)
    }
}

fn read(path: &Path) -> Result<String> {
    std::fs::read_to_string(path)
        .with_context(|| format!("read `{}`, which the service uses", path.display()))
}

/// Replaces the specifiers whose values are fixed for a system service.
fn expand_specifiers(value: &str) -> String {
    let known =
        [("%S", "/var/lib"), ("%E", "/etc"), ("%C", "/var/cache"), ("%t", "/run"), ("%N", "grapevine")];
    let expand = |part: &str| {
        let part = part.replace("%d", &format!("/{RUNNING}"));
        known.iter().fold(part, |part, (specifier, meaning)| part.replace(specifier, meaning))
    };
    value.split("%%").map(expand).collect::<Vec<_>>().join("%")
}

/// Splits a value at white space outside quotes.
fn words(value: &str) -> Vec<String> {
    let (mut words, mut word, mut quote) = (Vec::new(), None::<String>, None);
    let mut characters = value.chars();
    while let Some(character) = characters.next() {
        match (character, quote) {
            ('\\', _) => word.get_or_insert_default().extend(characters.next()),
            ('"' | '\'', None) => (quote, word) = (Some(character), Some(word.unwrap_or_default())),
            (_, Some(open)) if character == open => quote = None,
            (_, None) if character.is_whitespace() => words.extend(word.take()),
            _ => word.get_or_insert_default().push(character),
        }
    }
    words.extend(word);
    words
}

/// The assignments in a file that systemd reads with `EnvironmentFile=`.
pub(crate) fn assignments(text: &str) -> Vec<(String, String)> {
    let lines = text.lines().map(str::trim).filter(|line| !line.starts_with(['#', ';']));
    lines
        .filter_map(|line| line.split_once('='))
        .map(|(name, value)| (name.trim().to_owned(), unquoted(value.trim()).to_owned()))
        .collect()
}

fn unquoted(value: &str) -> &str {
    let within = |quote: char| value.strip_prefix(quote)?.strip_suffix(quote);
    within('"').or_else(|| within('\'')).unwrap_or(value)
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeMap;
    use std::path::Path;

    use proptest::collection::vec;
    use proptest::prelude::{prop_assert_eq, proptest};

    use super::{Unit, words};

    fn unit(files: &[(&str, &str)], check: impl FnOnce(Unit)) {
        let root = tempfile::tempdir().unwrap();
        let shipped = include_str!("../../../../../scripts/systemd/grapevine.service");
        for (path, text) in [("usr/lib/systemd/system/grapevine.service", shipped)].iter().chain(files) {
            let path = root.path().join(path);
            std::fs::create_dir_all(path.parent().unwrap()).unwrap();
            std::fs::write(path, text).unwrap();
        }
        check(Unit::read(root.path()).unwrap());
    }

    #[test]
    fn the_shipped_drop_in_for_s3_gives_the_bucket_and_its_credentials() {
        let drop_in = include_str!("../../../../../scripts/systemd/grapevine.service.d/s3.conf");
        let files = [
            ("etc/systemd/system/grapevine.service.d/s3.conf", drop_in),
            ("etc/grapevine/s3.access_key_id", "id\n"),
            ("etc/grapevine/s3.secret_access_key", "secret\n"),
            ("etc/grapevine/environment", "GRAPEVINE_S3_REGION=garage\n"),
        ];
        unit(&files, |unit| {
            let variables: BTreeMap<_, _> = unit.variables().unwrap().into_iter().collect();
            let names = ["CHUNK_STORE", "S3_ACCESS_KEY_ID", "S3_SECRET_ACCESS_KEY", "S3_REGION"];
            let values = names.map(|name| variables[&format!("GRAPEVINE_{name}")].as_str());
            assert_eq!(values, ["s3://logs/site-a", "id", "secret", "garage"]);
            assert_eq!(unit.flags().unwrap().data_dir.unwrap(), Path::new("/var/lib/grapevine"));
        });
        unit(&files[..2], |unit| {
            assert!(format!("{:#}", unit.variables().unwrap_err()).contains("s3.secret_access_key"));
        });
    }

    #[test]
    fn drop_ins_apply_in_order_and_may_replace_the_command() {
        let own = "[Unit]\nEnvironment=X=1\n[Service]\nEnvironment=\nEnvironment=\"A=a b\" \\\n# comment\n B=100%% D=/srv\n\
            ExecStart=\nExecStart=/bin/grapevine serve --agent --data-dir=%S/g --chunk-store ${D}/p --set s3.region=r\n";
        let files = [
            ("usr/lib/systemd/system/grapevine.service.d/1.conf", "[Service]\nEnvironment=RESET=1\n"),
            ("usr/lib/systemd/system/grapevine.service.d/2.conf", "[Service]\nEnvironment=HIDDEN=1\n"),
            ("etc/systemd/system/grapevine.service.d/2.conf", own),
            ("etc/systemd/system/grapevine.service.d/3.conf.old", "[Service]\nEnvironment=IGNORED=1\n"),
        ];
        unit(&files, |unit| {
            let variables = unit.variables().unwrap();
            let variables: Vec<_> = variables.iter().map(|(name, value)| format!("{name}={value}")).collect();
            assert_eq!(variables, ["A=a b", "B=100%", "D=/srv"]);
            let flags = unit.flags().unwrap();
            assert_eq!(flags.data_dir.unwrap(), Path::new("/var/lib/g"));
            assert_eq!(flags.chunk_store.unwrap(), "/srv/p");
            assert_eq!(flags.set, [("s3.region".to_owned(), "r".to_owned())]);
        });
    }

    proptest! {
        #[test]
        fn quoted_words_are_read_back(original in vec("[a \"'\\\\ä]{0,6}", 0..5)) {
            let quote = |word: &String| format!("\"{}\"", word.replace('\\', "\\\\").replace('"', "\\\""));
            prop_assert_eq!(words(&original.iter().map(quote).collect::<Vec<_>>().join("  ")), original);
        }
    }
}
