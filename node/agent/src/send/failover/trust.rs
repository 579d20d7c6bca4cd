//! Decides which CAs a joined host trusts, from its configuration and its server's announcements.
//!
//! An *anchor* is a certificate in Base64, or a name for which public CAs are trusted. One that the server has announced ends
//! when it has been neither announced nor used for [`GRACE_SECONDS`], even if the configuration has it. Only a response of the
//! server ends anything, so a host that was switched off has what it had before.

use std::collections::BTreeMap;

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use grapevine_tls::host::{self, Anchor, HostTrust, name_matches};
use ring::digest::{SHA256, digest};
use serde::{Deserialize, Serialize};

use super::known::first_distinct;

const DAY_SECONDS: i64 = 86_400;
/// A shorter time would end the CA of a node that is being repaired, and make it harder to undo a change.
pub(super) const GRACE_SECONDS: i64 = 7 * DAY_SECONDS;
/// The number of certificates that are kept.
const CERTIFICATES_MAX: usize = 16;
/// The number of names, and of withdrawn anchors, that are kept.
const NAMES_MAX: usize = 128;

/// The fields are in one JSON object with those of `Known`.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub(super) struct Trust {
    /// The announced certificates, the latest first.
    certificates: Vec<String>,
    /// The announced names.
    public_names: Vec<String>,
    /// The anchors that are no longer announced, with the Unix time since which they were not used either.
    unannounced: BTreeMap<String, i64>,
    /// The anchors that have ended, the oldest first.
    withdrawn: Vec<String>,
    /// Release 0.6.0 trusted public CAs everywhere, and did not record where it needed them. A file of that release lacks
    /// this field, and keeps that trust until the first response of the server shows these names. They count as configured
    /// until a private CA vouches for them.
    inherited_names: Option<Vec<String>>,
}

impl Trust {
    /// For a host that has learned nothing.
    pub(super) fn empty() -> Trust {
        Trust { inherited_names: Some(Vec::new()), ..Trust::default() }
    }

    pub(super) fn is_inheriting(&self) -> bool {
        self.inherited_names.is_none()
    }

    pub(super) fn inherit(&mut self, names: Vec<String>) {
        self.inherited_names = Some(first_distinct(names.into_iter(), NAMES_MAX));
    }

    /// Ends the inherited trust in public CAs for a name that needs none. Returns whether it had any.
    pub(super) fn end_inherited(&mut self, name: &str) -> bool {
        self.inherited_names.as_mut().is_some_and(|names| names.extract_if(.., |own| own == name).count() > 0)
    }

    /// Takes the anchors of an announcement. `now` is in Unix seconds.
    pub(super) fn learn(&mut self, certificates: Vec<String>, names: Vec<String>, now: i64) {
        let mut unannounced = BTreeMap::new();

        for (kept, announced, limit) in [
            (&mut self.certificates, certificates, CERTIFICATES_MAX),
            (&mut self.public_names, names, NAMES_MAX),
        ] {
            *kept = first_distinct(announced.iter().cloned().chain(kept.drain(..)), limit);
            self.withdrawn.retain(|anchor| !announced.contains(anchor));

            for anchor in kept.iter().filter(|anchor| !announced.contains(anchor)) {
                unannounced.insert(anchor.clone(), self.unannounced.get(anchor).copied().unwrap_or(now));
            }
        }

        self.unannounced = unannounced;
    }

    /// Handles a response that has confirmed the last announcement. It came from `host`, for which `used` has vouched.
    /// Returns whether an anchor has ended.
    pub(super) fn handle_confirmation(&mut self, host: &str, used: Option<&Anchor>, now: i64) -> bool {
        let is_used = |anchor: &str| match used {
            Some(Anchor::Certificate(der)) => STANDARD.encode(der) == anchor,
            Some(Anchor::PublicCa) => name_matches(anchor, host),
            None => false,
        };

        // A use is recorded once a day, so that an idle host does not write. A time in the future is from a wrong clock.
        for (anchor, since) in &mut self.unannounced {
            if *since > now || now.saturating_sub(*since) >= DAY_SECONDS && is_used(anchor) {
                *since = now;
            }
        }

        let has_ended = |_: &String, since: &mut i64| now.saturating_sub(*since) >= GRACE_SECONDS;
        let ended: Vec<String> =
            self.unannounced.extract_if(.., has_ended).map(|(anchor, _)| anchor).collect();
        self.certificates.retain(|anchor| !ended.contains(anchor));
        self.public_names.retain(|anchor| !ended.contains(anchor));

        // The oldest are those of the token, which only this list keeps from being trusted again.
        self.withdrawn = first_distinct(self.withdrawn.drain(..).chain(ended.iter().cloned()), NAMES_MAX);
        !ended.is_empty()
    }

    /// Whether public CAs may vouch for a host. `configured` is the setting `public_ca_names`.
    pub(super) fn trusts_public_cas(&self, host: &str, configured: &[String]) -> bool {
        let has = |names: &[String]| names.iter().any(|name| name_matches(name, host));
        let Some(inherited) = &self.inherited_names else { return true };

        has(&self.public_names) || (has(configured) || has(inherited)) && !has(&self.withdrawn)
    }

    pub(super) fn for_connection(&self, trusts_public_cas: bool) -> HostTrust {
        let decode =
            |anchors: &[String]| anchors.iter().filter_map(|text| STANDARD.decode(text).ok()).collect();

        HostTrust {
            learned: decode(&self.certificates),
            withdrawn: decode(&self.withdrawn),
            trusts_public_cas,
            ..HostTrust::default()
        }
    }

    /// One sentence for each anchor. `certificates` and `names` are those of the configuration.
    pub(super) fn describe(&self, certificates: &[Vec<u8>], names: &[String]) -> Vec<String> {
        let origin = |anchor: &String, is_configured: bool| match self.unannounced.get(anchor) {
            Some(since) => {
                let end =
                    jiff::Timestamp::from_second(since.saturating_add(GRACE_SECONDS)).unwrap_or_default();
                format!("no longer announced, so it ends on {} unless it is used", end.strftime("%F"))
            }
            None if is_configured => "configured".to_owned(),
            None => "learned from the server".to_owned(),
        };
        let all = |configured: &[String], learned: &[String]| {
            let configured = configured.iter().filter(|anchor| !self.withdrawn.contains(anchor));
            first_distinct(configured.chain(learned).cloned(), usize::MAX)
        };

        let certificates: Vec<String> = certificates.iter().map(|der| STANDARD.encode(der)).collect();
        let mut lines: Vec<String> = Vec::new();
        for anchor in all(&certificates, &self.certificates) {
            let name = describe_certificate(&STANDARD.decode(&anchor).unwrap_or_default());
            lines.push(format!("{name}: {}", origin(&anchor, certificates.contains(&anchor))));
        }

        let inherited = self.inherited_names.as_deref().unwrap_or_default();
        for name in all(&[names, inherited].concat(), &self.public_names) {
            if !self.trusts_public_cas(&name, names) {
                continue;
            }

            let is_inherited = !names.contains(&name) && !self.public_names.contains(&name);
            let origin = if is_inherited {
                "in use at the upgrade".to_owned()
            } else {
                origin(&name, names.contains(&name))
            };
            lines.push(format!("public CAs for {name}: {origin}"));
        }

        lines.extend(
            self.is_inheriting()
                .then(|| "public CAs: until the server responds after the upgrade".to_owned()),
        );
        lines
    }
}

/// The subject, and the start of the fingerprint that `openssl x509 -fingerprint -sha256` prints.
fn describe_certificate(der: &[u8]) -> String {
    let hash = digest(&SHA256, der);
    let bytes: Vec<String> = hash.as_ref()[..6].iter().map(|byte| format!("{byte:02X}")).collect();

    format!(
        "{} (SHA-256 {})",
        host::subject(der).unwrap_or_else(|| "an invalid certificate".into()),
        bytes.join(":")
    )
}

#[cfg(test)]
mod tests {
    use grapevine_tls::host::Anchor;

    use super::{DAY_SECONDS, GRACE_SECONDS, Trust};

    const OLD: &str = "AQ==";
    const NEW: &str = "Ag==";

    fn learn(trust: &mut Trust, certificates: &[&str], names: &[&str], now: i64) {
        let owned = |texts: &[&str]| texts.iter().map(|text| (*text).to_owned()).collect();

        trust.learn(owned(certificates), owned(names), now);
    }

    /// A host whose server has replaced its CA at time 0.
    fn after_a_change() -> Trust {
        let mut trust = Trust::empty();
        learn(&mut trust, &[OLD], &[], 0);
        learn(&mut trust, &[NEW], &[], 0);

        trust
    }

    /// The learned and the withdrawn certificates.
    fn certificates(trust: &Trust) -> (Vec<u8>, Vec<u8>) {
        let connection = trust.for_connection(false);

        (connection.learned.concat(), connection.withdrawn.concat())
    }

    #[test]
    fn a_ca_that_is_no_longer_announced_ends_after_the_grace_period_and_can_return() {
        let mut trust = after_a_change();
        learn(&mut trust, &[NEW], &["other"], GRACE_SECONDS - 1);

        assert!(!trust.handle_confirmation("a", None, GRACE_SECONDS - 1));
        assert_eq!(certificates(&trust), (vec![2, 1], vec![]));
        assert!(trust.describe(&[], &[])[1].contains("ends on 1970-01-08"));
        assert!(trust.handle_confirmation("a", None, GRACE_SECONDS));
        assert_eq!(certificates(&trust), (vec![2], vec![1]));
        assert_eq!(trust.describe(&[vec![1]], &[]).len(), 2);

        learn(&mut trust, &[OLD, NEW], &[], GRACE_SECONDS);
        assert!(!trust.handle_confirmation("a", None, GRACE_SECONDS + 1));
        assert_eq!(certificates(&trust), (vec![1, 2], vec![]));
    }

    #[test]
    fn what_is_announced_or_in_use_lasts_for_years() {
        let mut trust = after_a_change();
        let mut writes = 0;

        for hour in 0..24 * 800 {
            let before = trust.clone();
            assert!(!trust.handle_confirmation("a", Some(&Anchor::Certificate(vec![1])), hour * 3600));
            writes += usize::from(trust != before);
        }

        assert!(!trust.handle_confirmation("a", Some(&Anchor::Certificate(vec![1])), 5000 * DAY_SECONDS));
        assert_eq!((certificates(&trust), writes), ((vec![2, 1], vec![]), 799));
    }

    #[test]
    fn a_clock_that_was_ahead_does_not_prolong_the_grace_period() {
        let mut trust = Trust::empty();
        learn(&mut trust, &[OLD], &[], 0);
        learn(&mut trust, &[NEW], &[], 4000 * DAY_SECONDS);

        assert!(!trust.handle_confirmation("a", None, 0));
        assert!(trust.handle_confirmation("a", None, GRACE_SECONDS));
    }

    #[test]
    fn public_cas_are_trusted_only_for_chosen_names_until_the_server_withdraws_them() {
        let configured = ["proxy.example".to_owned(), "a.logs.example".to_owned()];
        let trusted = |trust: &Trust| {
            ["proxy.example", "a.logs.example", "b.logs.example", "other.example"]
                .map(|host| trust.trusts_public_cas(host, &configured))
        };
        let mut trust = Trust::empty();
        assert_eq!(trusted(&trust), [true, true, false, false]);

        learn(&mut trust, &[], &["*.logs.example"], 0);
        learn(&mut trust, &[NEW], &[], 0);
        assert!(!trust.handle_confirmation("b.logs.example", Some(&Anchor::PublicCa), GRACE_SECONDS));
        assert_eq!(trusted(&trust), [true, true, true, false]);

        assert!(trust.handle_confirmation("proxy.example", Some(&Anchor::PublicCa), 2 * GRACE_SECONDS));
        assert_eq!(trusted(&trust), [true, false, false, false]);
    }
}
