//! Finds the certificates that are due for renewal. rustls checks validity but does not expose the dates.

use serde::{Deserialize, Serialize};
use x509_cert::der::Decode;
use x509_cert::time::Time;
use x509_cert::{Certificate, TbsCertificate};

const DAY: i64 = 86_400;
/// How many seconds before its expiry a certificate is reported at the earliest, which leaves time to renew it.
pub(super) const NOTICE_MAX: i64 = 30 * DAY;
/// A certificate from a CA is reported only in the last of this many parts of its lifetime. ACME clients renew it before
/// its last third.
const LIFETIME_PARTS: i64 = 4;
/// The most issuers that are followed. CAs can sign each other.
const ISSUERS_MAX: usize = 8;

/// A certificate that has expired or is due for renewal.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Expiring {
    /// The subject of a CA, or `None` for the server's own certificate.
    pub authority: Option<String>,
    /// Its expiry, in seconds since 1970.
    pub ends: i64,
}

impl Expiring {
    /// Describes it as a problem of its node at `now`, in seconds since 1970.
    pub fn description(&self, now: i64) -> String {
        let state = match self.ends.saturating_sub(now) {
            ..=0 => "has expired".to_owned(),
            left if left < 2 * DAY => format!("expires in {} hours", left / 3600),
            left => format!("expires in {} days", left / DAY),
        };

        match &self.authority {
            None => format!("its HTTPS certificate {state}"),
            Some(subject) => format!("the CA `{subject}` of its HTTPS certificate {state}"),
        }
    }

    /// The command that helps.
    pub fn fix(&self) -> &'static str {
        match self.authority {
            None => {
                "sudo cp cert.pem key.pem /etc/grapevine/ && sudo systemctl restart grapevine # with the renewed \
                 certificate"
            }
            Some(_) => {
                "sudo grapevine setup --ca-cert ca.pem # with the renewed CA; also renew the chain in `http.tls_cert`"
            }
        }
    }
}

/// Checks a server's certificate, which is the first of `chain`, and those of its issuers on which clients depend. `pinned`
/// are the certificates that the clients trust. All are in DER, and `now` is in seconds since 1970.
pub fn expiring<C: AsRef<[u8]>>(chain: &[C], pinned: &[C], now: i64) -> Vec<Expiring> {
    let Some(server) = chain.first().and_then(parse) else { return Vec::new() };
    let intermediates: Vec<TbsCertificate> = chain[1..].iter().filter_map(parse).collect();
    let pinned: Vec<TbsCertificate> = pinned.iter().filter_map(parse).collect();

    let mut found: Vec<Expiring> = Vec::new();
    if is_due(&server, now) {
        found.push(Expiring { authority: None, ends: end(&server) });
    }

    let mut current = &server;
    for depth in 0..ISSUERS_MAX {
        let trusted = issuer(current, &pinned);
        let Some(next) = trusted.or_else(|| issuer(current, &intermediates)) else { break };

        // The rest of a chain can be a cross-signature that only old clients use.
        if (trusted.is_some() || depth == 0) && is_due(next, now) {
            found.push(Expiring { authority: Some(next.subject().to_string()), ends: end(next) });
        }
        if trusted.is_some() {
            break;
        }
        current = next;
    }
    found
}

fn parse(der: &impl AsRef<[u8]>) -> Option<TbsCertificate> {
    Some(Certificate::from_der(der.as_ref()).ok()?.tbs_certificate().clone())
}

/// The issuer that is valid for the longest time.
fn issuer<'a>(certificate: &TbsCertificate, candidates: &'a [TbsCertificate]) -> Option<&'a TbsCertificate> {
    let issuers =
        candidates.iter().filter(|one| one.subject() == certificate.issuer() && !is_self_signed(certificate));

    issuers.max_by_key(|one| end(one))
}

fn is_due(certificate: &TbsCertificate, now: i64) -> bool {
    let lifetime = end(certificate) - seconds(certificate.validity().not_before);
    let notice = if is_self_signed(certificate) {
        NOTICE_MAX
    } else {
        (lifetime / LIFETIME_PARTS).clamp(0, NOTICE_MAX)
    };

    end(certificate).saturating_sub(now) < notice
}

fn is_self_signed(certificate: &TbsCertificate) -> bool {
    certificate.subject() == certificate.issuer()
}

fn end(certificate: &TbsCertificate) -> i64 {
    seconds(certificate.validity().not_after)
}

fn seconds(time: Time) -> i64 {
    time.to_unix_duration().as_secs().try_into().unwrap_or(i64::MAX)
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use proptest::prelude::proptest;
    use rcgen::{CertificateParams, DnType, Issuer, KeyPair, date_time_ymd};

    use super::{DAY, expiring};

    /// The start of 2031.
    const START: i64 = 1_924_992_000;

    fn end(der: &[u8]) -> Option<i64> {
        Some(expiring(&[der], &[], i64::MAX).first()?.ends)
    }

    fn issue(name: &str, issuer: &str, days: u64) -> Vec<u8> {
        let named = |name: &str| {
            let mut params = CertificateParams::default();
            params.distinguished_name.push(DnType::CommonName, name);
            params.not_before = date_time_ymd(2031, 1, 1);
            params.not_after = params.not_before + Duration::from_secs(days * 86_400);
            params
        };
        let issuer = Issuer::new(named(issuer), KeyPair::generate().unwrap());

        named(name).signed_by(&KeyPair::generate().unwrap(), &issuer).unwrap().der().to_vec()
    }

    #[test]
    fn a_certificate_is_reported_in_time_but_not_before_an_acme_client_renews_it() {
        for (issuer, lifetime, last_quiet_day) in
            [("ca", 6, 4), ("ca", 90, 67), ("ca", 365, 335), ("server", 90, 60)]
        {
            let chain = [issue("server", issuer, lifetime)];
            let count = |day: i64| expiring(&chain, &[], START + day * DAY).len();

            assert_eq!([last_quiet_day, last_quiet_day + 1, 400].map(count), [0, 1, 1], "{lifetime}");
        }
    }

    #[test]
    fn only_the_issuers_that_clients_depend_on_are_reported() {
        let chain = |days: u64| {
            [issue("server", "middle", 900), issue("middle", "root", days), issue("root", "old", 1)]
        };
        let reported = |chain: &[Vec<u8>], pinned: &[Vec<u8>]| {
            String::from_iter(
                expiring(chain, pinned, START + 90 * DAY).iter().map(|one| one.description(START + 90 * DAY)),
            )
        };
        let [root, renewed, other] =
            [("root", 100), ("root", 900), ("other", 1)].map(|(name, days)| issue(name, name, days));

        assert_eq!(reported(&chain(900), &[]), "");
        assert_eq!(
            reported(&chain(91), &[]),
            "the CA `CN=middle` of its HTTPS certificate expires in 24 hours"
        );
        assert_eq!(reported(&chain(900), &[root.clone(), renewed, other]), "");
        assert_eq!(
            reported(&chain(900), &[root]),
            "the CA `CN=root` of its HTTPS certificate expires in 10 days"
        );
    }

    fn certificate(year: i32) -> Vec<u8> {
        let mut params = CertificateParams::new(vec!["a.example".to_owned()]).unwrap();
        params.not_after = date_time_ymd(year, 3, 1);
        params.self_signed(&KeyPair::generate().unwrap()).unwrap().der().to_vec()
    }

    #[test]
    fn the_expiry_is_parsed_in_both_time_formats() {
        for (year, seconds) in [(2031, 1_930_089_600), (2049, 2_498_169_600), (2051, 2_561_241_600)] {
            assert_eq!(end(&certificate(year)), Some(seconds), "{year}");
        }
    }

    #[test]
    fn a_truncated_certificate_has_no_expiry() {
        let whole = certificate(2031);
        assert!((0..whole.len()).all(|length| end(&whole[..length]).is_none()));
    }

    proptest! {
        #[test]
        fn parsing_arbitrary_bytes_never_panics(bytes: Vec<u8>, at in 0_usize..200, byte: u8) {
            let _ = end(&bytes);
            let mut whole = certificate(2031);
            whole[at] = byte;
            let _ = end(&whole);
        }
    }
}
