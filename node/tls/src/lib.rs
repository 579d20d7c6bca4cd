//! Selects the cryptography provider for the whole process, and verifies servers against a CA file. It also decodes text,
//! which every crate that reads a credential or a log needs.

pub mod advice;
pub mod encoding;
pub mod host;
pub mod identity;
pub mod pem;
pub mod secret;
#[cfg(test)]
mod tests;
pub mod text;
pub mod trust;
mod unverified;
mod verifier;

/// Makes ring the provider of every TLS connection. The first call wins; more do no harm.
pub fn install_crypto() {
    // An error means that a provider is installed already: ours, by an earlier call.
    let _ = rustls::crypto::ring::default_provider().install_default();
}
