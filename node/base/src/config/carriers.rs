//! Stores the [`Extension`] in a [`Config`], which cannot get another field.
//!
//! A program can replace any field, so no single place is safe. Secrets are opaque, and one in each of five sections carries a
//! reference. The extension with the most references applies. It therefore survives the assignment of any setting, of two of
//! these sections from another loaded configuration, and of four that were built from scratch.

use std::sync::{Arc, LazyLock};

use super::Config;
use super::extension::Extension;

/// Borrows the references. In a tie, the last one applies.
macro_rules! carriers {
    ($($config:tt)+) => {[
        $($config)+.site.proxy.extension,
        $($config)+.oidc.client_secret.extension,
        $($config)+.ldap.bind_password.extension,
        $($config)+.s3.session_token.extension,
        $($config)+.cluster.join.extension,
    ]};
}

impl Extension {
    /// The settings that were loaded with `config`.
    pub fn of(config: &Config) -> &Self {
        static DEFAULT: LazyLock<Extension> = LazyLock::new(Extension::default);

        let carried = || carriers!(&config).into_iter().flatten();
        match carried().max_by_key(|one| carried().filter(|other| Arc::ptr_eq(one, other)).count()) {
            Some(extension) => extension,
            None => &DEFAULT,
        }
    }

    /// Replaces the settings of `config`.
    pub fn store_in(self, config: &mut Config) {
        let shared = Arc::new(self);

        for carrier in carriers!(&mut config) {
            *carrier = Some(shared.clone());
        }
    }
}

/// Secrets compare only their texts, so a derived comparison would ignore the extension.
impl PartialEq for Config {
    fn eq(&self, other: &Self) -> bool {
        macro_rules! are_equal {
            ($($name:ident)+) => {{
                let Config { $($name),+ } = self;
                $(*$name == other.$name)&&+
            }};
        }

        Extension::of(self) == Extension::of(other)
            && are_equal!(
                server cluster http ldap s3 oidc wal head memory disk housekeeping rules
                ingest syslog gelf grpc agent audit site hub ui log limits tenants
            )
    }
}
