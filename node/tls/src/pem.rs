//! Reads PEM files.

use std::path::Path;

use rustls::pki_types::pem::{Error, PemObject};
use rustls::pki_types::{CertificateDer, PrivateKeyDer};

use crate::encoding::{UTF_8, decode};

/// The certificates in a file.
pub fn certificates(path: &Path) -> Result<Vec<CertificateDer<'static>>, Error> {
    parse_certificates(&read(path)?)
}

/// The first private key in a file.
pub fn private_key(path: &Path) -> Result<PrivateKeyDer<'static>, Error> {
    parse_private_key(&read(path)?)
}

/// The certificates in a text.
pub fn parse_certificates(text: &str) -> Result<Vec<CertificateDer<'static>>, Error> {
    CertificateDer::pem_slice_iter(&without_bom(text)).collect()
}

/// The first private key in a text.
pub(crate) fn parse_private_key(text: &str) -> Result<PrivateKeyDer<'static>, Error> {
    PrivateKeyDer::from_pem_slice(&without_bom(text))
}

/// The parser would skip a section that follows a byte order mark. Concatenated files have such marks in the middle.
fn without_bom(text: &str) -> Vec<u8> {
    text.replace('\u{feff}', "\n").into_bytes()
}

fn read(path: &Path) -> Result<String, Error> {
    let bytes = std::fs::read(path).map_err(Error::Io)?;

    // The comments between the sections can have any encoding.
    Ok(decode(&bytes, UTF_8).text.into_owned())
}

#[cfg(test)]
mod tests {
    #[test]
    fn byte_order_marks_hide_no_certificate_or_key() {
        let made = rcgen::generate_simple_self_signed(["a.test".to_owned()]).unwrap();
        let (certificate, key) = (made.cert.pem(), made.signing_key.serialize_pem());
        let file = tempfile::NamedTempFile::new().unwrap();
        std::fs::write(
            file.path(),
            format!("\u{feff}{}\u{feff}{certificate}\u{feff}{key}", certificate.trim()),
        )
        .unwrap();
        assert_eq!(super::certificates(file.path()).unwrap(), vec![made.cert.der().clone(); 2]);
        assert_eq!(super::private_key(file.path()).unwrap().secret_der(), made.signing_key.serialize_der());
    }
}
