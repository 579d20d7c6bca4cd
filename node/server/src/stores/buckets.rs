//! Decides with which settings a bucket is reached. Credentials are used only for the endpoint that was configured with them.

use std::collections::BTreeMap;

use anyhow::{Context, Result};
use grapevine_base::config::sections::bucket::Bucket;
use grapevine_base::config::{Config, ConfigError};
use grapevine_base::tls::trust;
use grapevine_storage::chunk_store::{ChunkStore, S3Client, S3Options, UploadOptions};
use url::Url;

/// The environment variables that select the file and the profile with an access key.
const PROFILE_VARIABLES: [&str; 5] =
    ["AWS_PROFILE", "AWS_DEFAULT_PROFILE", "AWS_SHARED_CREDENTIALS_FILE", "AWS_CONFIG_FILE", "HOME"];

/// Reads an environment variable.
pub(super) type Variables<'a> = &'a dyn Fn(&str) -> Option<String>;

/// The settings of one bucket, after inheritance.
pub(super) struct Access {
    /// The section that has the credentials, unless that is `[s3]`.
    section: Option<&'static str>,
    settings: Bucket,
    allow_http: bool,
}

impl Access {
    /// The settings of `[s3]`.
    pub(super) fn main(config: &Config) -> Self {
        let s3 = config.s3.clone();
        let settings = Bucket {
            endpoint: s3.endpoint,
            region: s3.region,
            access_key_id: s3.access_key_id,
            secret_access_key: s3.secret_access_key,
            session_token: s3.session_token,
            virtual_hosted_style: s3.virtual_hosted_style,
            checksums: s3.checksums,
            ca_cert: s3.ca_cert,
            sse: s3.sse,
            sse_kms_key_id: s3.sse_kms_key_id,
            storage_class: s3.storage_class,
            ..Bucket::default()
        };

        Access { section: None, settings, allow_http: s3.allow_http }
    }

    pub(super) fn cold(config: &Config) -> Self {
        Self::main(config).overridden("cold_s3", &config.cold_s3)
    }

    pub(super) fn backup(config: &Config) -> Self {
        Self::main(config).overridden("backup_s3", &config.backup_s3)
    }

    /// The settings for a previous bucket at `endpoint`, if any are meant for it.
    pub(super) fn previous(
        config: &Config,
        endpoint: Option<&str>,
        was_cold: bool,
        variable: Variables<'_>,
    ) -> Result<Option<Self>, ConfigError> {
        let Config { previous_s3, s3, .. } = config;
        if !previous_s3.endpoint.is_empty() && service(Some(&previous_s3.endpoint)) == service(endpoint) {
            return Ok(Some(Self::own("previous_s3", previous_s3.clone())));
        }
        if !s3.previous_profile.is_empty() {
            let settings = Bucket {
                profile: s3.previous_profile.clone(),
                ca_cert: s3.ca_cert.clone(),
                ..Bucket::default()
            };
            return Ok(Some(Self::own("s3", settings)));
        }

        let mut candidates = [Self::main(config), Self::cold(config)];
        if was_cold {
            candidates.reverse();
        }
        for access in candidates {
            if service(access.options(variable)?.endpoint.as_deref()) == service(endpoint) {
                return Ok(Some(access));
            }
        }
        Ok(None)
    }

    fn own(section: &'static str, settings: Bucket) -> Self {
        Access { section: Some(section), settings, allow_http: false }
    }

    fn overridden(mut self, section: &'static str, own: &Bucket) -> Self {
        if !own.endpoint.is_empty() {
            return Self::own(section, own.clone());
        }

        let settings = &mut self.settings;
        settings.virtual_hosted_style |= own.virtual_hosted_style;
        settings.checksums |= own.checksums;
        if !own.region.is_empty() {
            settings.region.clone_from(&own.region);
        }
        if !own.ca_cert.as_os_str().is_empty() {
            settings.ca_cert.clone_from(&own.ca_cert);
        }
        if !own.sse.is_empty() {
            settings.sse.clone_from(&own.sse);
            settings.sse_kms_key_id.clone_from(&own.sse_kms_key_id);
        }
        if !own.storage_class.is_empty() {
            settings.storage_class.clone_from(&own.storage_class);
        }
        self
    }

    /// The options that the settings give explicitly.
    fn explicit(&self) -> S3Options {
        let settings = &self.settings;

        S3Options {
            endpoint: given(&settings.endpoint),
            region: given(&settings.region),
            access_key_id: given(&settings.access_key_id),
            secret_access_key: given(settings.secret_access_key.reveal()),
            session_token: given(settings.session_token.reveal()),
            path_style: !settings.virtual_hosted_style,
            allow_http: self.allow_http,
            checksums: settings.checksums,
            ..S3Options::default()
        }
    }

    /// An environment variable, unless it belongs to `[s3]` and this bucket has its own credentials.
    fn visible(&self, name: &str, variable: Variables<'_>) -> Option<String> {
        let is_for_role = name == "AWS_ENDPOINT_URL_STS"
            || ["AWS_WEB_IDENTITY_", "AWS_ROLE_", "AWS_CONTAINER_", "AWS_EC2_"]
                .iter()
                .any(|start| name.starts_with(start));

        match name {
            _ if self.section.is_none() => variable(name),
            _ if self.settings.use_role => variable(name).filter(|_| is_for_role),
            "AWS_PROFILE" => given(&self.settings.profile),
            _ => variable(name).filter(|_| PROFILE_VARIABLES.contains(&name)),
        }
    }

    /// The options with what the environment and the profile add, without a bucket.
    pub(super) fn options(&self, variable: Variables<'_>) -> Result<S3Options, ConfigError> {
        resolved(self.explicit(), &|name| self.visible(name, variable)).map_err(|error| {
            ConfigError::Value(match self.section {
                Some(section) => error.replace("`AWS_PROFILE`", &format!("`[{section}]`")),
                None => error,
            })
        })
    }

    /// The client, as a sibling of `root`.
    pub(super) fn client(&self, root: &S3Client, variable: Variables<'_>) -> Result<S3Client> {
        let Bucket { ca_cert, sse, sse_kms_key_id, storage_class, .. } = &self.settings;
        let uploads = UploadOptions {
            encryption: match sse.as_str() {
                "SSE-S3" => given("AES256"),
                "SSE-KMS" => given("aws:kms"),
                _ => None,
            },
            kms_key_id: given(sse_kms_key_id),
            storage_class: given(storage_class),
        };

        let fixed = self.explicit().or_from_env(|name| self.visible(name, variable));
        let profile = BTreeMap::from(PROFILE_VARIABLES.map(|name| (name, self.visible(name, variable))));
        let endpoint = self.options(variable)?.endpoint;
        let client = root.sibling(self.section.unwrap_or_default(), uploads).with_key_source(move || {
            // The profile may have been rewritten for another provider.
            let current = resolved(fixed.clone(), &|name| profile.get(name)?.clone()).ok()?;
            (current.endpoint == endpoint).then_some(current)
        });
        if ca_cert.as_os_str().is_empty() {
            return Ok(client);
        }

        let invalid = || format!("invalid `{}.ca_cert`", self.section.unwrap_or("s3"));
        Ok(client.with_tls(trust::system_and_file(ca_cert).with_context(invalid)?))
    }
}

/// Gives the buckets of an open store the access keys that a reload has changed.
pub(crate) fn rotate_keys(store: &ChunkStore, old: &Config, new: &Config) {
    if old.s3 != new.s3 {
        store.set_access_key(Access::main(new).explicit());
    }

    for ((section, new), (_, old)) in new.buckets().into_iter().zip(old.buckets()) {
        if old != new {
            store.set_named_access_key(section, Access::own(section, new.clone()).explicit());
        }
    }
}

fn given(text: &str) -> Option<String> {
    (!text.is_empty()).then(|| text.to_owned())
}

fn resolved(given: S3Options, variable: Variables<'_>) -> Result<S3Options, String> {
    let options = given
        .or_from_env(variable)
        .or_from_profile(variable, |path| grapevine_base::tls::text::read(path).ok());

    options.map_err(|error| error.to_string())
}

/// The normalized endpoint, or `None` for Amazon S3, where one key is valid in all regions.
fn service(endpoint: Option<&str>) -> Option<String> {
    let Ok(url) = Url::parse(endpoint?) else { return endpoint.map(str::to_owned) };
    let is_amazon = url
        .domain()
        .is_some_and(|host| host.ends_with(".amazonaws.com") && host.split('.').any(|label| label == "s3"));

    (!is_amazon).then(|| url.as_str().trim_end_matches('/').to_owned())
}
