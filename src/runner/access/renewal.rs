//! The runner's certificate while its session is open: when another one is asked for, and whether it is taken.

use std::{ops::Range, sync::Arc, time::Duration};

use rustls::ClientConfig;
use tokio::time::{Instant, sleep_until};
use tokio_util::task::AbortOnDropHandle;

use super::ca_cross_check::CaCrossCheck;
use crate::{
    error::SessionError,
    model::ContainerId,
    security::{KeyRequest, Trust},
    task::spawn_boxed,
};

/// After a request for a certificate that came to nothing.
const AGAIN: Duration = Duration::from_secs(60);

/// How long after a manager asks for it, which it does of all runners at once. Managers take no two requests in 5 s.
const SOON: Range<Duration> = Duration::from_secs(6)..Duration::from_secs(20);

/// A certificate that has come.
pub(crate) struct Issued {
    pub container: ContainerId,
    pub ca: Trust,
    pub chain: String,
}

/// What there is to do.
pub(crate) enum Due {
    /// To ask for a certificate.
    Renewal,
    /// To keep one.
    Issued(Issued),
    /// To leave this manager, which the others have outvoted.
    Outvoted,
}

/// What a session knows of its runner's certificate.
pub(crate) struct Renewal {
    /// What a new one is asked for with: it is for the same key.
    pub request: KeyRequest,
    at: Instant,
    /// Whether one was asked for.
    asked: bool,
    opinion: CaCrossCheck,
    against: AbortOnDropHandle<()>,
    /// The last one, until it is known whether its CA is to be trusted.
    issued: Option<(Issued, AbortOnDropHandle<bool>)>,
}

impl Renewal {
    pub(crate) fn new(request: KeyRequest, at: Instant, opinion: CaCrossCheck) -> Self {
        Self {
            request,
            at,
            asked: false,
            against: AbortOnDropHandle::new(spawn_boxed(opinion.clone().against())),
            opinion,
            issued: None,
        }
    }

    /// Waits until there is something to do. Whoever stops to wait misses nothing.
    pub(crate) async fn due(&mut self) -> Due {
        loop {
            let is_trusted = tokio::select! {
                () = sleep_until(self.at) => return Due::Renewal,
                _ = &mut self.against => return Due::Outvoted,
                is_trusted = is_trusted(&mut self.issued) => is_trusted,
            };
            match self.issued.take() {
                Some((issued, _)) if is_trusted => return Due::Issued(issued),
                _ => tracing::warn!(
                    "this manager offered a CA that differs from that of most managers; retrying"
                ),
            }
        }
    }

    /// One is asked for now; gives when the next one is to be if nothing comes of it.
    pub(crate) fn ask(&mut self) -> Instant {
        self.at = Instant::now() + AGAIN;
        self.asked = true;
        self.at
    }

    /// The manager wants it to be done soon.
    pub(crate) fn hurry(&mut self) {
        self.at = self.at.min(Instant::now() + rand::random_range(SOON));
    }

    /// One is kept, and the next one is due at `next`.
    pub(crate) fn kept(&mut self, next: Instant, ca: &Trust, tls: Arc<ClientConfig>) {
        self.at = next;
        (self.opinion.trusted, self.opinion.tls) = (ca.fingerprint(), tls);
        self.against = AbortOnDropHandle::new(spawn_boxed(self.opinion.clone().against()));
    }

    /// One has come. Whether to keep it is known a little later.
    pub(crate) fn issued(&mut self, container: ContainerId, chain: String) -> Result<(), SessionError> {
        if !std::mem::take(&mut self.asked) {
            return Err(SessionError::Unexpected("a certificate that was not requested"));
        }
        // Another CA may sign by now.
        let ca = Trust::of_chain(&chain)?;
        let (opinion, given) = (self.opinion.clone(), ca.clone());
        let looking = spawn_boxed(async move { opinion.trusts(&given).await });
        let issued = Issued { container, ca, chain };
        self.issued = Some((issued, AbortOnDropHandle::new(looking)));
        Ok(())
    }
}

/// Whether the last certificate is to be kept, once that is known.
async fn is_trusted(issued: &mut Option<(Issued, AbortOnDropHandle<bool>)>) -> bool {
    match issued {
        // It only fails with the runtime.
        Some((_, looking)) => looking.await.unwrap_or(false),
        None => std::future::pending().await,
    }
}
