//! The released paths of the items in `grapevine-access`.

/// Authentication and authorization for the HTTP API: passwords, tokens, tenants and permissions.
pub mod access {
    pub use grapevine_access::{Access, Refusal};

    pub mod hash {
        pub use grapevine_access::hash::{
            PasswordHash, TokenHash, new_token, of_token, parse_token, token_text,
        };
    }

    pub mod users {
        pub use grapevine_access::users::{Permission, User, Users};
    }

    pub mod watch {
        pub use grapevine_access::watch::on_change;
    }
}
