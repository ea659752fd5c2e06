//! Why a runner ends, and why a session does.

use std::{io, path::PathBuf, time::Duration};

use super::connection::pace::UNANSWERED;
use crate::{model::error_chain, security::SecurityError, wire::WireError};

/// Why a runner can't go on.
#[derive(Debug, thiserror::Error)]
pub enum RunnerError {
    /// A value of the configuration is not usable.
    #[error("invalid `{key}` in the runner's configuration: {reason}")]
    Config {
        /// The key.
        key: &'static str,
        /// What is wrong with it.
        reason: String,
    },
    /// The data directory can't be used.
    #[error("cannot use the data directory {}", path.display())]
    Data {
        /// The directory or file.
        path: PathBuf,
        /// Why.
        #[source]
        source: io::Error,
    },
    /// Another runner uses the data directory.
    #[error("another runner uses the data directory {}; give each runner its own `data_dir`", .0.display())]
    Taken(PathBuf),
    /// What the runner keeps, its identity for one, can't be read, made or kept.
    #[error("cannot load or store the runner's identity or state")]
    Identity(#[from] SecurityError),
    /// There is no identity and no way to get one.
    #[error(
        "this runner has not joined yet: set `join_token` or `join_token_file` to a token from `quorate cluster join-token`, \
         and restart the runner"
    )]
    NoToken,
    /// The managers do not want this runner.
    #[error("the managers rejected this runner: {0}")]
    Refused(String),
}

impl RunnerError {
    pub(super) fn config(key: &'static str, reason: impl ToString) -> Self {
        Self::Config {
            key,
            reason: reason.to_string(),
        }
    }
}

/// Why a session is over. All but some refusals are followed by another session.
#[derive(Debug, thiserror::Error)]
pub(super) enum SessionError {
    #[error("cannot reach the manager")]
    Dial(#[source] io::Error),
    #[error(
        "the manager's certificate is expired or not yet valid by this machine's clock: check that the clock is right"
    )]
    Date(#[source] io::Error),
    #[error(
        "the manager has a CA that this runner does not trust; if the cluster was restored or recovered, give the runner a new \
         token from `quorate cluster join-token create`"
    )]
    OtherCa(#[source] io::Error),
    #[error(
        "the manager does not accept this runner's certificate; if the cluster was restored from a backup that is older than this \
         runner, or its container was removed, create a token with `quorate cluster join-token create`, and restart the runner with it"
    )]
    Unknown(#[source] io::Error),
    #[error("the manager did not {what} within {after:?}")]
    Silent { what: &'static str, after: Duration },
    #[error("the connection to the manager failed")]
    Wire(#[from] WireError),
    #[error("the manager closed the connection")]
    Closed,
    #[error("unexpected message from the manager: {0}")]
    Unexpected(&'static str),
    #[error("the manager rejected the request: {reason}")]
    Refused { reason: String, retry: bool },
    #[error("no heartbeat was acknowledged for {0:?}; stopping exclusive agents")]
    Lapsed(Duration),
    #[error("this manager's CA differs from that of most managers: it was removed or is far behind")]
    Outvoted,
    #[error("the manager redirected this runner to {0}")]
    Preferred(String),
    #[error(transparent)]
    Security(#[from] SecurityError),
}

impl SessionError {
    /// Whether the runner still belongs to this cluster, and still trusts the manager.
    pub(super) fn is_transient(&self) -> bool {
        !matches!(self, Self::Outvoted | Self::Refused { retry: false, .. })
    }

    /// Whether only a new join token can help.
    pub(super) fn needs_token(&self) -> bool {
        matches!(
            self,
            Self::OtherCa(_) | Self::Unknown(_) | Self::Refused { retry: false, .. }
        )
    }

    /// The pause before the next attempt, where this one was drawn. Who was sent away comes back later than who met
    /// nobody.
    pub(super) fn pause(&self, drawn: Duration) -> Duration {
        match self {
            Self::Dial(_) | Self::OtherCa(_) | Self::Silent { .. } | Self::Lapsed(_) => drawn.min(UNANSWERED),
            _ => drawn,
        }
    }

    /// One line with the whole chain of causes. The log counts it when other managers give the same.
    pub(super) fn complain(&self, manager: &str) {
        tracing::warn!(tried = %manager, "no session: {}", error_chain(self));
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn after_a_hiccup_of_all_managers_agents_do_not_wait_for_a_long_pause() {
        let (long, what) = (Duration::from_secs(5), "answer");
        let refused = io::Error::from(io::ErrorKind::ConnectionRefused);
        for nobody in [
            SessionError::Dial(refused),
            SessionError::Silent { what, after: long },
        ] {
            assert_eq!(nobody.pause(long), UNANSWERED);
        }
        let reason = "upgrade the managers first".to_owned();
        assert_eq!(SessionError::Refused { reason, retry: true }.pause(long), long);
    }
}
