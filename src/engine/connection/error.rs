//! The errors of engine calls, with fixed messages.
//!
//! Anything may respond at an engine's address. Passing its text on would let users who can view engines read what an internal
//! service sends to this manager, and learn which files exist on its machine. The messages therefore come from a closed list. The
//! other side's text and operating system errors go only to this manager's log, sanitized and truncated.

use std::{error::Error, io};

use bollard::errors::Error as Bollard;

use super::timeouts::Timeout;
use crate::{
    destinations::DialError,
    model::{ManagerId, error_chain, text::sanitize},
};

/// Characters of what others said that go into the log.
const DETAIL: usize = 300;

/// What comes before anything can be sent went wrong: the engine has not been asked for anything.
#[derive(Debug, thiserror::Error)]
pub(crate) enum NotSent {
    #[error(
        "no engine responds at this socket: the socket must exist on its manager's machine and be accessible to that manager"
    )]
    Socket(#[source] io::Error),
    #[error(
        "the socket is on the machine of manager {manager}, which is unreachable or finds no engine there"
    )]
    Elsewhere {
        manager: ManagerId,
        #[source]
        source: io::Error,
    },
    #[error("the runner that offers this engine is not connected to a manager")]
    RunnerOffline(#[source] io::Error),
    #[error(
        "the runner cannot open this socket: check that Docker is running, and the runner's `engine.socket` and log"
    )]
    RunnerSocket(#[source] io::Error),
    #[error("the runner that offered this engine no longer belongs to the cluster")]
    RunnerRemoved,
    #[error(transparent)]
    Dial(#[from] DialError),
    /// Of this manager's own files.
    #[error("{0}")]
    Keys(String),
    #[error(
        "invalid peer certificate: the CA in the engine's certificate directory did not sign it for this host"
    )]
    Certificate(#[source] io::Error),
    #[error("the TLS handshake failed: the engine does not use TLS, or rejects this manager's certificate")]
    Tls(#[source] io::Error),
    #[error("the connection to the engine closed immediately")]
    Broken(#[source] Box<dyn Error + Send + Sync>),
}

/// An engine's response exceeds a limit on its size, items, chunks or rate.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
pub(crate) enum ResponseTooLarge {
    #[error("the engine's response exceeds the limit of {} KiB; retrying later", .0 >> 10)]
    Bytes(u64),
    #[error("the engine reported more than the limit of {0} items at once; retrying later")]
    Things(usize),
    #[error("the engine's response is split into too many small chunks; retrying later")]
    Parts,
    #[error("the engine keeps sending data faster than the rate limit; retrying later")]
    Pace,
}

/// Why an engine could not be asked.
#[derive(Debug, thiserror::Error)]
pub(crate) enum CallError {
    #[error(transparent)]
    NotSent(NotSent),
    #[error("{0}")]
    TimedOut(Timeout),
    #[error("the engine returned an error; see this manager's log")]
    Refused { status: u16, words: String },
    #[error("the connection closed before the engine responded")]
    Broken(#[source] Bollard),
    #[error("the server's response is not a valid Docker Engine response")]
    Nonsense(#[source] Box<dyn Error + Send + Sync>),
    #[error(transparent)]
    Excess(ResponseTooLarge),
    #[error("the engine's event stream closed")]
    StreamEnded,
    #[error(
        "a different engine responds at this address ({}, expected {known}); \
         if the engine was replaced permanently, remove it and add it again",
        .found.as_ref().map_or("no id".into(), |found| format!("id {found}"))
    )]
    Another { known: String, found: Option<String> },
}

impl From<Bollard> for CallError {
    fn from(error: Bollard) -> Self {
        if let Some(excess) = excess(&error) {
            return Self::Excess(excess);
        }
        match error {
            // Once a pull or a load has begun, the engine reports an error inside the body of its 200.
            Bollard::DockerStreamError { error } => Self::Refused {
                status: 200,
                words: error,
            },
            Bollard::DockerResponseServerError { status_code, message } => Self::Refused {
                status: status_code,
                words: message,
            },
            Bollard::IOError { err } => match err.downcast::<NotSent>() {
                Ok(unsent) => Self::NotSent(unsent),
                Err(err) => Self::Broken(err.into()),
            },
            Bollard::HyperResponseError { err } if err.is_parse() => Self::Nonsense(err.into()),
            Bollard::JsonDataError { .. }
            | Bollard::JsonSerdeError { .. }
            | Bollard::StrParseError { .. } => Self::Nonsense(error.into()),
            other => Self::Broken(other),
        }
    }
}

impl From<serde_json::Error> for CallError {
    fn from(error: serde_json::Error) -> Self {
        Self::Nonsense(error.into())
    }
}

impl From<ResponseTooLarge> for CallError {
    fn from(excess: ResponseTooLarge) -> Self {
        Self::Excess(excess)
    }
}

/// The bound that a stream broke, wherever in the causes it is.
fn excess(error: &Bollard) -> Option<ResponseTooLarge> {
    // These two are passed over among the causes.
    let first: &(dyn Error + 'static) = match error {
        Bollard::IOError { err } => err,
        Bollard::HyperResponseError { err } => err,
        other => other,
    };
    let mut causes = std::iter::successors(Some(first), |error| (**error).source());
    causes.find_map(|cause| {
        let inner = cause.downcast_ref::<io::Error>()?.get_ref()?;
        inner.downcast_ref::<ResponseTooLarge>().copied()
    })
}

impl CallError {
    /// Whether the engine answered that there is no such thing.
    pub(crate) fn is_not_found(&self) -> bool {
        self.status() == Some(404)
    }

    /// Whether what was asked for may have been done all the same.
    pub(crate) fn is_unknown(&self) -> bool {
        match self.status() {
            // What stands between us and the engine says so when it got no answer itself.
            Some(status) => matches!(status, 502 | 504),
            None => !matches!(self, Self::NotSent(_) | Self::Another { .. }),
        }
    }

    /// Whether the engine, or a proxy in front of it, was unavailable. The same call may then succeed a moment later.
    pub(crate) fn is_transient(&self) -> bool {
        matches!(
            self,
            Self::NotSent(_) | Self::Broken(_) | Self::TimedOut(Timeout::Silent(_))
        ) || matches!(self.status(), Some(429 | 502..=504))
    }

    /// Whether the engine has no disk space for the call.
    pub(crate) fn is_full(&self) -> bool {
        let Self::Refused { words, .. } = self else {
            return false;
        };
        let words = words.to_lowercase();
        words.contains("no space left") || words.contains("disk quota exceeded")
    }

    /// Whether an authorization plugin or a proxy has denied the call. The engine itself also uses 403, for conflicts.
    pub(crate) fn is_denied(&self) -> bool {
        let Self::Refused { status, words } = self else {
            return false;
        };
        *status == 401
            || *status == 403 && (words.contains("authorization denied") || words.contains("Forbidden"))
    }

    /// What the engine answered, if it did.
    pub(crate) fn status(&self) -> Option<u16> {
        match self {
            Self::Refused { status, .. } => Some(*status),
            _ => None,
        }
    }

    /// What the other side or the system said, for this manager's log.
    pub(crate) fn detail(&self) -> String {
        let text = match self {
            Self::Refused { status, words } => format!("status {status}: {words}"),
            other => error_chain(other),
        };
        sanitize(&text, DETAIL)
    }

    /// The error in words of our own; what else there is to know of it goes into the log.
    pub(crate) fn told(&self) -> String {
        tracing::info!(detail = self.detail(), "an engine request failed");
        self.to_string()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn nothing_that_the_other_side_or_the_system_says_is_in_the_words() {
        const SECRET: &str = "root:x:0:0";
        let io = || io::Error::other(SECRET);
        let errors = [
            Bollard::DockerResponseServerError {
                status_code: 500,
                message: SECRET.into(),
            }
            .into(),
            Bollard::IOError { err: io() }.into(),
            Bollard::JsonDataError {
                message: SECRET.into(),
                column: 1,
            }
            .into(),
            CallError::NotSent(NotSent::Socket(io())),
            CallError::NotSent(NotSent::Tls(io())),
            CallError::NotSent(NotSent::Dial(DialError::Io(io()))),
            CallError::NotSent(NotSent::Elsewhere {
                manager: 2,
                source: io(),
            }),
        ];
        for error in errors {
            assert!(!error.to_string().contains(SECRET), "{error}");
            assert!(error.detail().contains(SECRET), "{}", error.detail());
        }
        let garbled = CallError::Refused {
            status: 500,
            words: format!("\u{1b}[2J{}", "x".repeat(1_000)),
        };
        let detail = garbled.detail();
        assert!(
            !detail.contains('\u{1b}') && detail.chars().count() == DETAIL,
            "{detail}"
        );
    }

    #[test]
    fn a_bound_that_was_broken_is_told_wherever_it_is_among_the_causes() {
        let broken = io::Error::other(ResponseTooLarge::Bytes(1 << 20));
        let error = CallError::from(Bollard::IOError { err: broken });
        assert!(
            matches!(error, CallError::Excess(ResponseTooLarge::Bytes(_))),
            "{error:?}"
        );
    }
}
