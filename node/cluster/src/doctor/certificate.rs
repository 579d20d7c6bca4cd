//! Reads the expiry time of an X.509 certificate. rustls checks validity but does not expose the dates.

use x509_cert::Certificate;
use x509_cert::der::Decode;

/// Returns the `notAfter` time of a DER-encoded certificate in Unix seconds, or `None` if it cannot be parsed.
pub(super) fn end(der: &[u8]) -> Option<i64> {
    let not_after = Certificate::from_der(der).ok()?.tbs_certificate.validity.not_after;
    not_after.to_unix_duration().as_secs().try_into().ok()
}

#[cfg(test)]
mod tests {
    use proptest::prelude::proptest;
    use rcgen::{CertificateParams, KeyPair, date_time_ymd};

    use super::end;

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
