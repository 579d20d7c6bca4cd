//! The `[gelf]` and `[grpc]` settings.

use super::collecting::Protocol;
use super::server::check_address;
use crate::config::keys::table;
use crate::config::units::ByteSize;

table! {
    /// The GELF receiver, for UDP, TCP and HTTP. Anyone who can reach its address can write. `POST /gelf` on the HTTP API
    /// needs none of these settings, and is authenticated like a push.
    GelfWritten => Gelf {
        /// Address and port to listen on, such as `0.0.0.0:12201`. If empty, the receiver is off.
        listen_address: String = String::new(),
        /// Transport protocol: `both`, `udp` or `tcp`. The TCP port also accepts HTTP.
        listen_protocol: Protocol = Protocol::Both,
        /// Tenant for GELF messages. Required if `tenancy` is `header`.
        tenant: String = String::new(),
        /// Maximum length of a message over TCP. A longer one is stored as text in several lines, with a warning.
        max_message_length: ByteSize = ByteSize::mib(1),
        /// Maximum number of open TCP connections. Further connections are not read until another one closes, with a warning.
        max_connections: usize = 1000,
    }
}

table! {
    /// gRPC pushes: OTLP and Loki's `Pusher` service. `http_listen` always accepts them.
    GrpcWritten => Grpc {
        /// An additional address for them, such as `0.0.0.0:4317`. It has the same TLS settings and users as `http_listen`,
        /// and accepts only pushes. If empty, there is none.
        listen_address: String = String::new(),
    }
}

impl Gelf {
    pub(crate) fn validate(&self) -> Result<(), String> {
        check_address("gelf.listen_address", &self.listen_address, 12201)?;
        let most = self.max_message_length;
        if !(ByteSize::kib(1)..=ByteSize::mib(8)).contains(&most) {
            return Err(format!("`gelf.max_message_length` = `{most}` must be from `1KB` to `8MB`"));
        }
        match self.max_connections {
            0 => Err("`gelf.max_connections` must be at least 1".into()),
            _ => Ok(()),
        }
    }
}

impl Grpc {
    pub(crate) fn validate(&self) -> Result<(), String> {
        check_address("grpc.listen_address", &self.listen_address, 4317)
    }
}

#[cfg(test)]
mod tests {
    use crate::config::Config;

    #[test]
    fn invalid_settings_are_named() {
        for (file, expected) in [
            ("gelf.listen_address = '12201x'", "`gelf.listen_address`"),
            ("grpc.listen_address = 'nowhere'", "0.0.0.0:4317"),
            ("gelf.max_message_length = '9MB'", "`gelf.max_message_length`"),
            ("gelf.max_connections = 0", "at least 1"),
            ("tenancy = 'header'\ngelf.listen_address = '127.0.0.1:0'", "`gelf.tenant` must be set"),
        ] {
            let error = Config::load(file, [], []).unwrap_err().to_string();
            assert!(error.contains(expected), "{error}");
        }
    }
}
