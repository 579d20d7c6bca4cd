//! A private CA, and the server certificate that it issues.
//!
//! Hosts pin the CA, so the server's certificate can be reissued with more names. Both certificates are valid from 1970 to
//! 9999, because a host must be able to connect after years offline, and to report that its clock is wrong.

use std::collections::BTreeSet;
use std::net::IpAddr;
use std::path::{Path, PathBuf};

use anyhow::{Context, Result, ensure};
use grapevine_base::tls::pem;
use rcgen::{
    BasicConstraints, CertificateParams, DnType, ExtendedKeyUsagePurpose, IsCa, Issuer, KeyPair,
    KeyUsagePurpose, SerialNumber, date_time_ymd,
};
use x509_cert::Certificate;
use x509_cert::der::Decode;
use x509_cert::ext::pkix::SubjectAltName;
use x509_cert::ext::pkix::name::GeneralName;
use xxhash_rust::xxh3::xxh3_64;

use super::files::{self, Readers};

/// The start of a CA's common name. A hash of its key follows, so that the CAs of different servers have different names.
const CA_NAME: &str = "Grapevine CA";

/// The fields of an existing certificate.
#[derive(Debug)]
pub(super) struct CertificateInfo {
    subject: String,
    issuer: String,
    /// Its alternative names and addresses.
    pub(super) names: Vec<String>,
}

impl CertificateInfo {
    /// Reads the first certificate of a PEM file.
    pub(super) fn read(path: &Path) -> Result<Self> {
        let action = || format!("read the certificate in `{}`", path.display());
        let chain = pem::certificates(path).with_context(action)?;
        let certificate = chain.first().and_then(|der| Certificate::from_der(der).ok());
        let fields = certificate
            .context("the file has no valid certificate")
            .with_context(action)?
            .tbs_certificate()
            .clone();

        let names = fields
            .get_extension::<SubjectAltName>()
            .ok()
            .flatten()
            .map(|(_, names)| names.0)
            .unwrap_or_default();
        Ok(CertificateInfo {
            subject: fields.subject().to_string(),
            issuer: fields.issuer().to_string(),
            names: names.iter().filter_map(name_text).collect(),
        })
    }

    pub(super) fn is_from_setup(&self) -> bool {
        self.issuer.starts_with(&format!("CN={CA_NAME} "))
    }

    pub(super) fn is_self_signed(&self) -> bool {
        self.subject == self.issuer
    }

    /// Whether clients accept it for a name. A certificate without names has to be pinned, and is then valid for all.
    pub(super) fn covers(&self, name: &str) -> bool {
        let wildcard = name.split_once('.').map(|(_, domain)| format!("*.{domain}"));

        self.names.is_empty() || self.names.iter().any(|own| own == name || Some(own) == wildcard.as_ref())
    }
}

fn name_text(name: &GeneralName) -> Option<String> {
    match name {
        GeneralName::DnsName(name) => Some(name.as_str().to_ascii_lowercase()),
        GeneralName::IpAddress(octets) => {
            let ipv4 = <[u8; 4]>::try_from(octets.as_bytes()).map(IpAddr::from);
            let ipv6 = <[u8; 16]>::try_from(octets.as_bytes()).map(IpAddr::from);
            Some(ipv4.or(ipv6).ok()?.to_string())
        }
        _ => None,
    }
}

/// The paths of the certificates and their keys.
#[derive(Debug)]
pub(super) struct TlsFiles {
    pub(super) ca: PathBuf,
    pub(super) ca_key: PathBuf,
    pub(super) server: PathBuf,
    pub(super) server_key: PathBuf,
}

impl TlsFiles {
    pub(super) fn below(dir: &Path) -> Self {
        TlsFiles {
            ca: dir.join("tls/ca.pem"),
            ca_key: dir.join("tls/ca-key.pem"),
            server: dir.join("tls/server.pem"),
            server_key: dir.join("tls/server-key.pem"),
        }
    }

    /// Issues a certificate for `names` and the names of the current one, unless that already has them all.
    pub(super) fn issue(&self, names: &[String], key_readers: Readers) -> Result<()> {
        let mut names: BTreeSet<String> = names.iter().cloned().collect();
        if self.server.exists() {
            let current = CertificateInfo::read(&self.server)?;
            let is_trusted = CertificateInfo::read(&self.ca).is_ok_and(|ca| ca.subject == current.issuer);
            if is_trusted && self.server_key.exists() && names.iter().all(|name| current.covers(name)) {
                return Ok(());
            }
            names.extend(current.names);
        }
        let names: Vec<String> = names.into_iter().collect();

        let mut server = parameters("Grapevine server", &names)?;
        server.is_ca = IsCa::ExplicitNoCa;
        server.key_usages = vec![KeyUsagePurpose::DigitalSignature];
        server.extended_key_usages = vec![ExtendedKeyUsagePurpose::ServerAuth];
        server.use_authority_key_identifier_extension = true;

        let issuer = self.open_ca()?;
        let key = open_key(&self.server_key, key_readers)?;
        files::write(&self.server, &server.signed_by(&key, &issuer)?.pem(), Readers::Everyone)?;
        eprintln!("Issued a certificate for {}.", names.join(", "));
        Ok(())
    }

    /// Reads or creates the CA. It never replaces one, because that would disconnect the hosts that have joined.
    pub(super) fn open_ca(&self) -> Result<Issuer<'static, KeyPair>> {
        ensure!(
            self.ca_key.exists() || !(self.ca.exists() || self.server.exists()),
            "cannot issue a certificate, because `{}` is missing; restore it, or move its directory away to create a new \
             CA, after which all hosts must join again",
            self.ca_key.display()
        );
        let key = open_key(&self.ca_key, Readers::Owner)?;

        let name = format!("{CA_NAME} {:016x}", xxh3_64(key.public_key_raw()));
        let mut ca = parameters(&name, &[])?;
        ca.is_ca = IsCa::Ca(BasicConstraints::Constrained(0));
        ca.key_usages = vec![KeyUsagePurpose::KeyCertSign, KeyUsagePurpose::CrlSign];
        if !self.ca.exists() {
            files::write(&self.ca, &ca.self_signed(&key)?.pem(), Readers::Everyone)?;
            eprintln!("Created a private CA in `{}`.", self.ca.display());
        }

        ensure!(
            CertificateInfo::read(&self.ca)?.subject == format!("CN={name}"),
            "`{}` and `{}` are not a pair from `grapevine setup`; copy both from the same node, or set `http.tls_cert` and \
             `http.tls_key` to your own certificate",
            self.ca.display(),
            self.ca_key.display()
        );
        Ok(Issuer::new(ca, key))
    }
}

fn parameters(common_name: &str, names: &[String]) -> Result<CertificateParams> {
    let mut parameters = CertificateParams::new(names)?;
    parameters.distinguished_name.push(DnType::CommonName, common_name);
    parameters.not_before = date_time_ymd(1970, 1, 1);
    parameters.not_after = date_time_ymd(9999, 12, 31);
    // The default depends only on the key, and browsers reject two certificates with the same issuer and serial number.
    parameters.serial_number = Some(SerialNumber::from_slice(&rand::random::<[u8; 16]>()));

    Ok(parameters)
}

/// Reads or creates a private key.
fn open_key(path: &Path, readers: Readers) -> Result<KeyPair> {
    if let Some(text) = files::read(path)? {
        return KeyPair::from_pem(&text)
            .with_context(|| format!("invalid private key in `{}`", path.display()));
    }

    let key = KeyPair::generate()?;
    files::write(path, &key.serialize_pem(), readers)?;
    Ok(key)
}
