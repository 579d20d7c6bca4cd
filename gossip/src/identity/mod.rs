//! Node authentication: mutual TLS 1.3 under the cluster's own certificate authority (CA).
//!
//! [`ClusterKey`] is the cluster's only secret. Every node derives the same CA from it and issues its own Ed25519
//! certificate ([`Identity::mint`]), without contacting another node. A joining node needs a [`JoinToken`], which
//! contains the key and the address of a node. A site with its own PKI supplies certificates instead
//! ([`Identity::from_pem`]).
//!
//! While the key is rotated, a node trusts several CAs ([`KeySet`], [`Identity::mint_with`]).
//!
//! Two clusters cannot merge by accident: both sides check the CA and the name in the certificate. Clusters with
//! different names can therefore share a CA.

mod invitation;
mod key;
mod key_set;
mod tls;

use std::{sync::Arc, time::Duration};

use rcgen::{
    BasicConstraints, CertificateParams, DistinguishedName, DnType, ExtendedKeyUsagePurpose, IsCa, Issuer,
    KeyPair, KeyUsagePurpose, PKCS_ED25519, SerialNumber,
};
use rustls::{
    RootCertStore,
    pki_types::{CertificateDer, PrivateKeyDer, PrivatePkcs8KeyDer, ServerName, UnixTime, pem::PemObject},
};

pub use invitation::{InvalidInvitation, Invitation};
pub use key::{ClusterKey, InvalidToken, JoinToken};
pub use key_set::{KeySet, Superseded};
pub(crate) use tls::{client_config, server_config};

use crate::ring::NodeId;

/// The validity period of a node certificate. Nodes issue a new one at each start, and can renew it while running
/// ([`Peers::renew`](crate::endpoint::Peers::renew)). A year allows for nodes that are rarely restarted.
pub const VALIDITY: Duration = Duration::from_secs(365 * 24 * 60 * 60);

/// The start of validity of the CA and of node certificates, 2020-01-01. It is far in the past, so that peers whose
/// clocks are behind accept them.
const VALID_SINCE: Duration = Duration::from_secs(1_577_836_800);

/// The expiry of the CA, 2120-01-01.
const AUTHORITY_UNTIL: Duration = Duration::from_secs(4_733_510_400);

/// A node's certificate and private key, and the CAs that it trusts.
#[derive(Clone)]
pub struct Identity {
    chain: Vec<CertificateDer<'static>>,
    key: Arc<PrivateKeyDer<'static>>,
    roots: Arc<RootCertStore>,
    /// The name that this cluster's certificates are issued to.
    name: ServerName<'static>,
    cluster: String,
    rotation: Rotation,
}

/// What an identity knows about other keys of its cluster. It is empty unless the identity was made from a key.
#[derive(Clone, Default)]
struct Rotation {
    /// See [`ClusterKey::origin_name`].
    origin: Option<String>,
    /// The other keys that are trusted: the name of each, and the name that its certificates are issued to.
    others: Vec<(String, ServerName<'static>)>,
    /// The name by which a peer's certificate shows that this identity's key is retired.
    retired_name: Option<ServerName<'static>>,
}

/// An error in creating an identity.
#[derive(Debug, thiserror::Error)]
pub enum IdentityError {
    /// The system's random number generator failed.
    #[error("cannot generate a key: the system's random number generator failed")]
    Entropy,
    /// A certificate could not be generated.
    #[error("cannot create a certificate: {0}")]
    Mint(#[from] rcgen::Error),
    /// A PEM input is invalid or empty.
    #[error("cannot read {what}: {source}; use the PEM format, as written by `openssl`")]
    Pem {
        /// Which of the inputs.
        what: &'static str,
        /// The parser's error.
        source: rustls::pki_types::pem::Error,
    },
    /// The certificates, key or CA are not valid for TLS.
    #[error("cannot use this certificate: {0}")]
    Tls(#[from] rustls::Error),
    /// The cluster name cannot be used in a certificate.
    #[error("invalid cluster name `{0}`: use letters, digits and `-`, up to 63 characters")]
    Name(String),
}

impl Identity {
    /// Issues a certificate for `node` from the cluster's CA, valid for [`VALIDITY`] from `now`.
    ///
    /// # Errors
    /// The node's key cannot be generated, because the system has no entropy.
    pub fn mint(key: &ClusterKey, node: &NodeId, now: UnixTime) -> Result<Self, IdentityError> {
        let until = Duration::from_secs(now.as_secs()) + VALIDITY;
        Self::mint_until(key, node, until)
    }

    /// Like [`Identity::mint`], but valid until the Unix time `until`.
    ///
    /// # Errors
    /// The same as for [`Identity::mint`].
    pub fn mint_until(key: &ClusterKey, node: &NodeId, until: Duration) -> Result<Self, IdentityError> {
        Self::mint_with(&KeySet::new(key.clone()), node, until)
    }

    /// Issues a certificate from the CA of the active key, valid until the Unix time `until`. The identity accepts the
    /// certificates of all trusted keys.
    ///
    /// # Errors
    /// The same as for [`Identity::mint`].
    pub fn mint_with(keys: &KeySet, node: &NodeId, until: Duration) -> Result<Self, IdentityError> {
        let key = keys.active();
        let cluster = key.cluster_name();
        let (mut roots, mut others) = (RootCertStore::empty(), Vec::new());
        for trusted in keys.trusted() {
            let name = trusted.cluster_name();
            roots.add(authority_params(&name)?.self_signed(&authority_key(trusted)?)?.der().clone())?;
            if trusted != key {
                others.push((name.clone(), server_name(&name)?));
            }
        }
        let retired_name = ServerName::try_from(retired_name(key.retirement_mark())).ok();
        let node_key = KeyPair::generate_for(&PKCS_ED25519)?;
        let certificate = issued(key, &node_key, node, until, keys.marks().collect())?;
        let private = PrivatePkcs8KeyDer::from(node_key.serialize_der());
        Ok(Self {
            chain: vec![certificate],
            key: Arc::new(private.into()),
            roots: Arc::new(roots),
            name: server_name(&cluster)?,
            cluster,
            rotation: Rotation { origin: Some(key.origin_name()), others, retired_name },
        })
    }

    /// Loads an identity from an external PKI: the node's certificate chain (leaf first), its private key and the
    /// trusted CAs, all in PEM. The node's certificate must be issued to `<cluster>.grapevine.internal`, for both
    /// client and server authentication.
    ///
    /// # Errors
    /// An input cannot be parsed or is not valid for TLS.
    pub fn from_pem(
        chain: &[u8],
        key: &[u8],
        authorities: &[u8],
        cluster: &str,
    ) -> Result<Self, IdentityError> {
        let pem = |what| move |source| IdentityError::Pem { what, source };
        let all = |what, text| -> Result<Vec<CertificateDer<'static>>, IdentityError> {
            CertificateDer::pem_slice_iter(text).collect::<Result<_, _>>().map_err(pem(what))
        };
        let mut roots = RootCertStore::empty();
        for authority in all("the CA certificates", authorities)? {
            roots.add(authority)?;
        }
        let identity = Self {
            chain: all("the certificate chain", chain)?,
            key: Arc::new(PrivateKeyDer::from_pem_slice(key).map_err(pem("the private key"))?),
            roots: Arc::new(roots),
            name: server_name(cluster)?,
            cluster: cluster.to_owned(),
            rotation: Rotation::default(),
        };
        tls::check(&identity)?;
        Ok(identity)
    }

    /// The cluster's name, which identifies it in certificates and in gossip.
    pub fn cluster(&self) -> &str {
        &self.cluster
    }

    /// The cluster's name before any key rotation.
    pub fn origin(&self) -> &str {
        self.rotation.origin.as_deref().unwrap_or(&self.cluster)
    }

    /// Whether this is the cluster's name under one of the trusted keys.
    pub(crate) fn knows_cluster(&self, name: &str) -> bool {
        name == self.cluster || self.rotation.others.iter().any(|(other, _)| other == name)
    }

    /// The names that a peer's certificate may be issued to, this identity's own first.
    fn names(&self) -> Vec<ServerName<'static>> {
        let others = self.rotation.others.iter().map(|(_, name)| name);
        std::iter::once(&self.name).chain(others).cloned().collect()
    }

    /// Whether this identity accepts a peer's certificate chain.
    pub(crate) fn accepts(&self, chain: &[CertificateDer<'_>], now: UnixTime) -> bool {
        let (Ok(verifier), Some((own, rest))) = (tls::client_verifier(self), chain.split_first()) else {
            return false;
        };
        verifier.verify_client_cert(own, rest, now).is_ok()
    }

    /// Whether a certificate claims to be from the same key as this identity's. The signature is not verified.
    pub(crate) fn shares_key_with(&self, certificate: &[u8]) -> bool {
        tls::has_name(&CertificateDer::from(certificate), &self.name)
    }

    /// The name that this cluster's certificates are issued to.
    pub(crate) fn host_name(&self) -> String {
        self.name.to_str().into_owned()
    }

    /// The node's own certificate, DER.
    pub(crate) fn certificate(&self) -> &[u8] {
        self.chain.first().map_or(&[], |certificate| certificate.as_ref())
    }
}

impl std::fmt::Debug for Identity {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        // Omit the private key.
        f.debug_struct("Identity").field("cluster", &self.cluster).finish_non_exhaustive()
    }
}

fn server_name(cluster: &str) -> Result<ServerName<'static>, IdentityError> {
    let label = |b: u8| b.is_ascii_alphanumeric() || b == b'-';
    let invalid = || IdentityError::Name(cluster.chars().take(80).collect());
    if cluster.is_empty() || cluster.len() > 63 || !cluster.bytes().all(label) {
        return Err(invalid());
    }
    ServerName::try_from(host_name(cluster)).map_err(|_| invalid())
}

fn host_name(cluster: &str) -> String {
    // `.internal` is reserved for private use (ICANN, 2024), so nobody else can register the name.
    format!("{cluster}.grapevine.internal")
}

/// The name by which a certificate shows a retirement mark. `.invalid` is reserved (RFC 2606).
fn retired_name(mark: u64) -> String {
    format!("{mark:016x}.retired.invalid")
}

/// Issues a certificate for a key pair from the cluster's CA. `marks` are those of earlier keys.
fn issued(
    key: &ClusterKey,
    pair: &KeyPair,
    node: &NodeId,
    until: Duration,
    marks: Vec<u64>,
) -> Result<CertificateDer<'static>, IdentityError> {
    let cluster = key.cluster_name();
    let authority_key = authority_key(key)?;
    let params = authority_params(&cluster)?;
    let issuer = Issuer::from_params(&params, &authority_key);
    Ok(node_params(&cluster, node, until, marks)?.signed_by(pair, &issuer)?.der().clone())
}

/// The CA's key pair, which is the same on every node.
fn authority_key(key: &ClusterKey) -> Result<KeyPair, IdentityError> {
    key_pair(key.authority_seed())
}

/// The Ed25519 key pair of a seed.
fn key_pair(seed: [u8; 32]) -> Result<KeyPair, IdentityError> {
    // PKCS #8 version 1 of an Ed25519 key (RFC 8410, section 7): a fixed header and the 32-byte seed.
    let mut der = vec![0x30, 0x2e, 2, 1, 0, 0x30, 5, 6, 3, 0x2b, 0x65, 0x70, 4, 0x22, 4, 0x20];
    der.extend_from_slice(&seed);
    Ok(KeyPair::from_pkcs8_der_and_sign_algo(&PrivatePkcs8KeyDer::from(der), &PKCS_ED25519)?)
}

/// The parameters of the CA certificate. Ed25519 signatures are deterministic, so every node derives the same one.
fn authority_params(cluster: &str) -> Result<CertificateParams, IdentityError> {
    let mut params = CertificateParams::new(Vec::new())?;
    params.distinguished_name = common_name(&authority_name(cluster));
    params.is_ca = IsCa::Ca(BasicConstraints::Constrained(0));
    params.key_usages = vec![KeyUsagePurpose::KeyCertSign];
    params.serial_number = Some(SerialNumber::from(1_u64));
    params.not_before = rcgen::date_time_ymd(1970, 1, 1) + VALID_SINCE;
    params.not_after = rcgen::date_time_ymd(1970, 1, 1) + AUTHORITY_UNTIL;
    Ok(params)
}

fn node_params(
    cluster: &str,
    node: &NodeId,
    until: Duration,
    marks: Vec<u64>,
) -> Result<CertificateParams, IdentityError> {
    let names = std::iter::once(host_name(cluster)).chain(marks.into_iter().map(retired_name));
    let mut params = CertificateParams::new(names.collect::<Vec<String>>())?;
    params.distinguished_name = common_name(node.as_str());
    params.key_usages = vec![KeyUsagePurpose::DigitalSignature];
    params.extended_key_usages =
        vec![ExtendedKeyUsagePurpose::ServerAuth, ExtendedKeyUsagePurpose::ClientAuth];
    params.not_before = rcgen::date_time_ymd(1970, 1, 1) + VALID_SINCE;
    params.not_after = rcgen::date_time_ymd(1970, 1, 1) + until.min(AUTHORITY_UNTIL);
    Ok(params)
}

/// The name of the node in a verified certificate from [`Identity::mint`].
pub(crate) fn node_name(certificate: &[u8]) -> Option<NodeId> {
    /// The DER encoding of the attribute type `commonName`, and the tag of a UTF-8 string.
    const COMMON_NAME: [u8; 6] = [0x06, 0x03, 0x55, 0x04, 0x03, 0x0c];
    // The first common name is the issuer's. Node names are short enough for a length of one byte.
    let subject =
        (0..certificate.len()).filter_map(|at| certificate[at..].strip_prefix(&COMMON_NAME)).nth(1)?;
    let (length, rest) = subject.split_first()?;
    str::from_utf8(rest.get(..usize::from(*length))?).ok()?.parse().ok()
}

fn authority_name(cluster: &str) -> String {
    format!("grapevine cluster {cluster}")
}

fn common_name(name: &str) -> DistinguishedName {
    let mut distinguished = DistinguishedName::new();
    distinguished.push(DnType::CommonName, name);
    distinguished
}
