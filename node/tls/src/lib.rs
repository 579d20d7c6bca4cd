//! Selects the cryptography provider for the whole process, and verifies servers against a CA file. It also decodes text,
//! which every crate that reads a credential or a log needs.

pub mod advice;
pub mod encoding;
pub mod host;
pub mod identity;
mod on_demand;
pub mod pem;
pub mod secret;
#[cfg(test)]
mod tests;
pub mod text;
pub mod trust;
mod unverified;
mod verifier;

use std::sync::Arc;

use rustls::crypto::CryptoProvider;
use rustls::{ConfigBuilder, ServerConfig, WantsVerifier};

/// Makes ring the provider of every TLS connection. The first call wins; more do no harm.
#[expect(deprecated, reason = "ring is the one crypto library; see deny.toml")]
pub fn install_crypto() {
    // An error means that a provider is installed already: ours, by an earlier call.
    let _ = rustls::crypto::ring::default_provider().install_default();
}

/// The provider of every TLS connection.
pub fn crypto() -> Arc<CryptoProvider> {
    install_crypto();
    CryptoProvider::get_default().expect("a provider was just installed").clone()
}

/// Starts a server's configuration, with TLS 1.2 and 1.3.
pub fn server_builder() -> ConfigBuilder<ServerConfig, WantsVerifier> {
    let builder = ServerConfig::builder_with_provider(crypto());

    builder.with_safe_default_protocol_versions().expect("ring supports the default versions")
}
