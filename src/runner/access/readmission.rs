//! Gets a certificate for a runner that has none, or whose certificate has expired.
//!
//! A runner with an expired certificate tries these in order:
//!
//! 1. Its key and start number. It stays the same container, so it keeps the files that were not saved yet.
//! 2. A join token, with which it becomes a new container.
//! 3. Its key alone, which needs an operator's approval.

use super::{ca_cross_check::CaCrossCheck, identity::Identity, token::join_token};
use crate::{
    Runner, RunnerError,
    config::RunnerConfig,
    connection::link::Link,
    error::SessionError,
    model::{
        error_chain,
        session::{FromManager, FromRunner, spoken},
    },
    security::{self, JoinToken, Trust},
    wire::WireError,
};

fn is_reset(error: &SessionError) -> bool {
    use std::io::ErrorKind::{BrokenPipe, ConnectionReset};
    matches!(error, SessionError::Wire(WireError::Io(error)) if matches!(error.kind(), BrokenPipe | ConnectionReset))
}

impl Runner {
    /// Joins, or replaces the expired identity `ended`. The outer error is permanent.
    pub(crate) async fn come_in(
        &mut self,
        config: &RunnerConfig,
        ended: Option<Identity>,
    ) -> Result<Result<Identity, SessionError>, RunnerError> {
        let token = join_token(config);
        let Some(ended) = ended else {
            return Ok(self.join(&token?).await);
        };
        let readmitted = self.readmit(&ended, token.ok()).await;
        if readmitted.is_err() {
            self.identity = Some(ended);
        }
        Ok(readmitted)
    }

    async fn readmit(
        &mut self,
        ended: &Identity,
        token: Option<JoinToken>,
    ) -> Result<Identity, SessionError> {
        let csr = ended.leaf.renewal()?.csr_pem;
        let by_key = FromRunner::Enroll {
            protocol: spoken(),
            token: String::new(),
            csr: csr.clone(),
            hello: self.hello(None, Vec::new())?,
        };
        match self.ask_again(ended, &by_key).await {
            Err(SessionError::Refused { reason, .. }) => tracing::warn!("cannot return unattended: {reason}"),
            // A manager that rejects the certificate may reset the connection before its alert is read.
            Err(error) if error.needs_token() || is_reset(&error) => {}
            other => return other,
        }
        if let Some(token) = token {
            match self.join(&token).await {
                Err(SessionError::Refused { retry: false, .. }) => {}
                joined => return joined,
            }
        }
        self.ask_again(ended, &FromRunner::Renew { csr }).await
    }

    /// A runner that a manager has just brought in has a token of its own time. If the managers no longer
    /// want what an earlier one kept here, its container removed say, it joins as somebody new, once.
    pub(crate) fn may_join_anew(&mut self, config: &RunnerConfig) -> Result<bool, RunnerError> {
        let may = config.adopted.is_some() && config.has_join_token() && !self.anew;
        let refused = self.identity.take_if(|_| may);
        if refused.is_none() {
            return Ok(false);
        }
        self.anew = true;
        Identity::forget(&self.dir)?;
        tracing::warn!("the managers rejected this runner's identity; joining again with a new one");
        Ok(true)
    }

    /// Joins a cluster that was restored from an older backup, if the token is for its CA. A restore always replaces the CA.
    ///
    /// A token for an earlier CA of its own cluster is never used, because a removed manager still has that CA's key.
    pub(crate) async fn rejoin(&mut self, config: &RunnerConfig, known: &Identity) -> Option<Identity> {
        let token = join_token(config)
            .ok()
            .filter(|token| !known.leaf.descends_from(token.ca()))?;
        let joined = self.join(&token).await;
        match &joined {
            Ok(identity) => {
                tracing::info!(container = %identity.container, "joined again with the new token")
            }
            Err(error) => tracing::warn!("cannot join again with the new token: {}", error_chain(error)),
        }
        joined.ok()
    }

    /// Sends a request for a certificate, authenticated by the expired one, and stores the result.
    async fn ask_again(&self, ended: &Identity, frame: &FromRunner) -> Result<Identity, SessionError> {
        let tls = security::session_client(&ended.trust, Some(&ended.leaf))?;
        let request = ended.leaf.renewal()?;
        let address = self.managers.current();
        let mut link = Link::open(address, tls.clone()).await?;
        link.send(frame).await?;
        let FromManager::Certificate { container, chain } = link.answer().await? else {
            return Err(SessionError::Unexpected("expected a certificate"));
        };
        let ca = Trust::of_chain(&chain)?;
        let opinion = CaCrossCheck {
            own: address.to_owned(),
            all: self.managers.all().to_vec(),
            tls,
            trusted: ended.trust.fingerprint(),
        };
        if !opinion.trusts(&ca).await {
            return Err(SessionError::Outvoted);
        }
        let identity = Identity::keep(&self.dir, container, ca.pem(), chain, request.key_pem)?;
        tracing::info!(%container, "readmitted to the cluster");
        Ok(identity)
    }
}
