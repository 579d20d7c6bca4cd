//! Finds the directories and buckets in which a Loki configuration keeps chunks and rules.
//!
//! Loki has two storage clients with separate settings, and the default depends on its release. Unless
//! `use_thanos_objstore` is set, the locations of both are candidates.

use std::collections::BTreeSet;
use std::path::{Path, PathBuf};

use anyhow::{Result, bail, ensure};
use grapevine_storage::chunk_store::{S3Options, StoreLocation};

use super::yaml::Yaml;
use super::{Config, s3};

/// A possible location of an object store.
#[derive(Clone, Debug, PartialEq)]
pub(crate) struct Candidate {
    pub(crate) location: StoreLocation,
    /// Whether this is Loki's working directory, which a client without settings uses. It has unrelated files too.
    pub(crate) is_guess: bool,
    pub(crate) trust: Trust,
}

/// Which certificates of an S3 server are accepted.
#[derive(Clone, Debug, PartialEq)]
pub(crate) enum Trust {
    /// Those from the CAs of the operating system.
    System,
    /// Also those in this file, and those that they have signed.
    CaFile(PathBuf),
    /// All, because of `insecure_skip_verify`.
    Any,
}

#[derive(Debug, PartialEq)]
pub(crate) enum RuleStore {
    /// A directory with `TENANT/FILE`.
    Files(PathBuf),
    /// An object store that the ruler's API has written.
    Objects(StoreLocation, Trust),
}

/// The settings of one storage client.
struct Client<'a> {
    /// The section that has `filesystem`, `s3` and so on, and its counterpart in `common`.
    own: Yaml<'a>,
    common: Yaml<'a>,
    is_thanos: bool,
}

impl<'a> Client<'a> {
    /// The type of a store, and the sections with its settings in falling precedence.
    fn sections(&self, name: &'a str) -> (&'a str, [Yaml<'a>; 2]) {
        let Client { own, common, .. } = *self;
        let named = own.key("named_stores").pairs().find(|(_, stores)| stores.key(name).0.is_some());

        match (named, name) {
            (Some((kind, stores)), _) => (kind, [stores.key(name), Yaml(None)]),
            (None, "aws" | "s3") => (name, [own.key("aws").or(own.key("s3")), common.key("s3")]),
            (None, _) => (name, [own.key(name), common.key(name)]),
        }
    }
}

impl Config {
    /// A setting of the S3 client that writes the latest period.
    pub(super) fn latest_s3_setting(&self, path: &str) -> Yaml<'_> {
        let name = self.periods().last().and_then(|period| period.key("object_store").text());
        let clients = self.clients("storage_config", "storage_config.object_store");

        clients
            .map(|client| client.sections(name.unwrap_or_default()))
            .filter(|(kind, _)| ["aws", "s3"].contains(kind))
            .flat_map(|(_, sections)| sections.map(|section| section.at(path)))
            .find(|value| value.text().is_some())
            .unwrap_or(Yaml(None))
    }

    /// The candidates for each object store that has chunks, index files or delete requests.
    pub(crate) fn stores(&self) -> Result<Vec<Vec<Candidate>>> {
        let of_periods = self.periods().map(|period| period.key("object_store").or(period.key("store")));
        let others = [
            "compactor.delete_request_store",
            "compactor.shared_store",
            "storage_config.boltdb_shipper.shared_store",
            "storage_config.tsdb_shipper.shared_store",
        ];
        let names: BTreeSet<&str> =
            of_periods.chain(others.map(|path| self.at(path))).filter_map(Yaml::text).collect();
        let store = |name: &str| {
            let clients = self.clients("storage_config", "storage_config.object_store");
            let candidates =
                clients.map(|client| self.candidates(&client, name)).collect::<Result<Vec<_>>>()?.concat();
            ensure!(!candidates.is_empty(), "no directory or S3 bucket is configured for the store `{name}`");
            Ok(candidates)
        };
        names.into_iter().map(store).collect()
    }

    pub(crate) fn rule_stores(&self) -> Result<Vec<RuleStore>> {
        let directories = [
            "ruler_storage.local.directory",
            "ruler.storage.local.directory",
            "common.storage.filesystem.rules_directory",
        ];
        let directory = directories.iter().find_map(|setting| self.at(setting).text());
        let mut stores = Vec::from_iter(directory.map(|path| RuleStore::Files(self.path(path))));
        for client in self.clients("ruler.storage", "ruler_storage") {
            let configured = client.own.key(if client.is_thanos { "backend" } else { "type" }).text();
            let inherited = if client.common.key("s3").0.is_some() {
                "s3"
            } else if client.is_thanos {
                "filesystem"
            } else {
                "local"
            };
            let name = configured.unwrap_or(inherited);
            if name != "local" {
                let candidates = self.candidates(&client, name)?.into_iter().filter(|store| !store.is_guess);
                stores.extend(candidates.map(|store| RuleStore::Objects(store.location, store.trust)));
            }
        }
        stores.dedup();
        Ok(stores)
    }

    /// The clients that Loki may have used, given the section of each.
    fn clients(&self, older: &str, thanos: &str) -> impl Iterator<Item = Client<'_>> {
        let chosen = self.at("storage_config.use_thanos_objstore").flag();
        let clients = [
            Client { own: self.at(older), common: self.at("common.storage"), is_thanos: false },
            Client { own: self.at(thanos), common: self.at("common.storage.object_store"), is_thanos: true },
        ];
        clients.into_iter().filter(move |client| chosen.is_none_or(|chosen| chosen == client.is_thanos))
    }

    fn candidates(&self, client: &Client<'_>, name: &str) -> Result<Vec<Candidate>> {
        let Client { own, common, is_thanos } = *client;
        let (kind, sections) = client.sections(name);
        for (key, value) in sections.iter().flat_map(|section| section.pairs()) {
            let has_variable = value.text().is_some_and(|text| text.contains("${"));
            ensure!(
                self.options.expand_env || !has_variable,
                "`{key}` refers to an environment variable; set it and add --expand-env"
            );
        }
        let setting = |name: &str| {
            sections
                .iter()
                .map(|section| section.at(name))
                .find(|value| value.text().is_some())
                .unwrap_or(Yaml(None))
        };
        let prefix = if is_thanos {
            own.key("storage_prefix").or(common.key("storage_prefix"))
        } else {
            own.key("object_prefix")
        };
        let prefix = prefix.text().unwrap_or_default().trim_matches('/');
        match kind {
            "filesystem" => {
                let directory =
                    setting("dir").or(setting("directory")).or(setting("chunks_directory")).text();
                let location =
                    StoreLocation::Directory(self.path(Path::new(directory.unwrap_or(".")).join(prefix)));
                let candidate = Candidate { location, is_guess: directory.is_none(), trust: Trust::System };
                Ok(Vec::from_iter((is_thanos || directory.is_some()).then_some(candidate)))
            }
            "aws" | "s3" => s3::buckets(setting, is_thanos)?
                .into_iter()
                .map(|bucket| self.bucket(bucket, prefix, self.trust(setting, is_thanos)))
                .collect(),
            "gcs" | "azure" | "swift" | "alibabacloud" | "bos" | "cos" => bail!(
                "the store type `{kind}` is not supported; copy its objects to a directory or an S3 bucket, \
                 and name that in a copy of the configuration"
            ),
            _ => Ok(Vec::new()),
        }
    }

    fn trust<'a>(&self, setting: impl Fn(&str) -> Yaml<'a>, is_thanos: bool) -> Trust {
        let (skip_verify, ca_file) = match is_thanos {
            true => ("http.insecure_skip_verify", "http.tls_ca_path"),
            false => ("http_config.insecure_skip_verify", "http_config.ca_file"),
        };
        match setting(ca_file).text() {
            _ if setting(skip_verify).flag() == Some(true) => Trust::Any,
            Some(path) => Trust::CaFile(self.path(path)),
            None => Trust::System,
        }
    }

    fn bucket(&self, options: S3Options, prefix: &str, trust: Trust) -> Result<Candidate> {
        let variable = |name: &str| self.environment.get(name).cloned();
        let options = S3Options { prefix: prefix.to_owned(), ..options }
            .or_from_env(variable)
            .or_from_profile(variable, |path| grapevine_base::tls::text::read(path).ok())?;
        let is_plain = options.endpoint.as_ref().is_some_and(|url| url.starts_with("http://"));
        let trust = if is_plain { Trust::System } else { trust };
        Ok(Candidate { location: StoreLocation::S3(options), is_guess: false, trust })
    }
}
