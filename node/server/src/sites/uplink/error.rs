//! Why a site cannot connect to its hub, join it or leave it.

/// Why none of the hub's URLs accepted a link.
#[derive(Clone, Debug, thiserror::Error)]
pub enum ConnectError {
    #[error("the hub rejected this site: {0}")]
    Rejected(String),
    #[error("cannot reach the hub: {0}")]
    Unreachable(String),
}

impl ConnectError {
    fn hint(&self) -> &'static str {
        match self {
            ConnectError::Rejected(_) => "",
            ConnectError::Unreachable(_) => ". To store the token anyway, add --no-check",
        }
    }
}

/// Why a join or a leave failed. The node's previous token stays in effect.
#[derive(Debug, thiserror::Error)]
pub enum MembershipError {
    #[error("the node's token comes from the setting `site.join`; change or remove it, and reload the node")]
    Configured,
    #[error("{0}; nothing was changed{hint}", hint = .0.hint())]
    Connect(ConnectError),
    #[error("the site token is too large")]
    TooLarge,
    #[error("failed to store the site token: {0:#}")]
    Storage(#[from] anyhow::Error),
}
