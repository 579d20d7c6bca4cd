//! The sections `[cold_s3]`, `[previous_s3]` and `[backup_s3]`, which have the same settings.

use std::path::PathBuf;

use url::Url;

use super::server::Secret;
use crate::config::keys::table;

table! {
    /// Access to the bucket of the cold store (`[cold_s3]`), of a store that packs are moving out of (`[previous_s3]`), or of
    /// backups (`[backup_s3]`). See [Several buckets](storage.md#several-buckets).
    BucketWritten => Bucket {
        /// URL of the service. If set, the section needs its own credentials and inherits nothing. Otherwise the credentials
        /// and all empty settings come from `[s3]`.
        endpoint: String = String::new(),
        /// Region of the bucket.
        region: String = String::new(),
        /// Access key ID for `endpoint`.
        access_key_id: String = String::new(),
        /// Secret access key.
        secret_access_key: Secret = Secret::default(),
        /// Session token for temporary credentials.
        session_token: Secret = Secret::default(),
        /// Profile in the AWS credentials file, instead of an access key.
        profile: String = String::new(),
        /// Uses the web identity, container credentials or instance role of this host instead of an access key.
        use_role: bool = false,
        /// Like `s3.virtual_hosted_style`.
        virtual_hosted_style: bool = false,
        /// Like `s3.checksums`.
        checksums: bool = false,
        /// Like `s3.ca_cert`.
        ca_cert: PathBuf = PathBuf::new(),
        /// Like `s3.sse`.
        sse: String = String::new(),
        /// Like `s3.sse_kms_key_id`.
        sse_kms_key_id: String = String::new(),
        /// Like `s3.storage_class`.
        storage_class: String = String::new(),
    }
}

impl Bucket {
    /// An endpoint and its credentials must be in one section, so that neither is combined with those of another provider.
    pub(crate) fn validate(&self, section: &str) -> Result<(), String> {
        validate_uploads(section, &self.sse, &self.sse_kms_key_id, &self.storage_class)?;

        let has_key = !self.access_key_id.is_empty();
        if has_key == self.secret_access_key.reveal().is_empty()
            || (!has_key && !self.session_token.reveal().is_empty())
        {
            return Err(format!(
                "the access key in `[{section}]` needs both `access_key_id` and `secret_access_key`"
            ));
        }

        let sources =
            [has_key, !self.profile.is_empty(), self.use_role].into_iter().filter(|is_set| *is_set).count();
        let needs_endpoint = sources > 0 || (section == "previous_s3" && *self != Bucket::default());
        match self.endpoint.as_str() {
            "" if needs_endpoint => Err(format!(
                "`{section}.endpoint` is missing; for Amazon S3, use https://s3.REGION.amazonaws.com"
            )),
            "" => Ok(()),
            url if !is_endpoint(url) => Err(format!(
                "invalid `{section}.endpoint`; use https://HOST or http://HOST:PORT, without credentials"
            )),
            _ if sources != 1 => Err(format!(
                "`{section}.endpoint` needs exactly one of `access_key_id`, `profile` and `use_role` in its \
                 section; the credentials of `[s3]` are not sent there"
            )),
            _ => Ok(()),
        }
    }

    /// Takes a rotated access key, unless that belongs to another endpoint.
    pub(crate) fn reload(&mut self, new: &Bucket) {
        if !self.access_key_id.is_empty() && !new.access_key_id.is_empty() && self.endpoint == new.endpoint {
            self.access_key_id.clone_from(&new.access_key_id);
            self.secret_access_key = new.secret_access_key.clone();
            self.session_token = new.session_token.clone();
        }
    }
}

fn is_endpoint(url: &str) -> bool {
    let has_scheme = url.starts_with("http://") || url.starts_with("https://");

    has_scheme && is_printable(url) && !url.contains(['@', '?', '#']) && Url::parse(url).is_ok()
}

fn is_printable(text: &str) -> bool {
    text.bytes().all(|byte| byte.is_ascii_graphic())
}

/// Checks the settings that become headers of uploads.
pub(crate) fn validate_uploads(
    section: &str,
    sse: &str,
    kms_key_id: &str,
    class: &str,
) -> Result<(), String> {
    if !["", "none", "SSE-S3", "SSE-KMS"].contains(&sse) {
        return Err(format!("invalid `{section}.sse` `{sse}`; use SSE-S3, SSE-KMS or none"));
    }
    if !kms_key_id.is_empty() && sse != "SSE-KMS" {
        return Err(format!("`{section}.sse_kms_key_id` needs `sse = \"SSE-KMS\"` in its section"));
    }
    for (name, value) in [("sse_kms_key_id", kms_key_id), ("storage_class", class)] {
        if !is_printable(value) {
            return Err(format!("invalid `{section}.{name}` {value:?}; use ASCII without spaces"));
        }
    }

    let upper = class.to_ascii_uppercase();
    if upper == "GLACIER" || upper.ends_with("ARCHIVE") {
        return Err(format!(
            "`{section}.storage_class` `{class}` archives objects, which then cannot be read; use a class such \
             as STANDARD_IA or GLACIER_IR"
        ));
    }
    Ok(())
}
