//! Serializes a [`Config`] with the settings of its [`Extension`] in their sections.

use serde::ser::SerializeMap;
use serde::{Serialize, Serializer};

use super::extension::Extension;
use super::{Config, keys};

/// Serializes two tables as one.
#[derive(Serialize)]
struct Merged<A, B> {
    #[serde(flatten)]
    first: A,
    #[serde(flatten)]
    second: B,
}

/// Serializes each section together with its extension.
struct Sections<'a>(&'a Config);

impl Serialize for Sections<'_> {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        let mut added = keys::values(Extension::of(self.0));
        let mut map = serializer.serialize_map(None)?;
        macro_rules! entries {
            ($($name:ident)+) => {$(
                let section = Merged { first: &self.0.$name, second: added.remove(stringify!($name)) };
                map.serialize_entry(stringify!($name), &section)?;
            )+};
        }
        entries!(cluster http ldap s3 oidc wal head memory disk housekeeping rules);
        entries!(ingest syslog gelf grpc agent audit site hub ui log limits);
        added.iter().try_for_each(|(name, section)| map.serialize_entry(name, section))?;
        if !self.0.tenants.is_empty() {
            map.serialize_entry("tenants", &self.0.tenants)?;
        }
        map.end()
    }
}

impl Serialize for Config {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        Merged { first: &self.server, second: Sections(self) }.serialize(serializer)
    }
}
