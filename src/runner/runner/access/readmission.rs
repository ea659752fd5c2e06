//! How a runner comes in: by a join token, or by its key when it was away until its certificate had ended.
//!
//! A token lets it join at once, as a new container. Without one, or with one that is spent, the managers still know its
//! key: it is the same container again once an operator has let it in.

use super::{ca_cross_check::CaCrossCheck, identity::Identity, token::join_token};
use crate::{
    config::RunnerConfig,
    model::{
        error_chain,
        session::{FromManager, FromRunner},
    },
    runner::{Runner, RunnerError, connection::link::Link, error::SessionError},
    security::{self, Trust},
};

impl Runner {
    /// Comes in; `ended` is what it was before. The outer error is for good.
    pub(in crate::runner) async fn come_in(
        &mut self,
        config: &RunnerConfig,
        ended: Option<Identity>,
    ) -> Result<Result<Identity, SessionError>, RunnerError> {
        let token = join_token(config);
        let Some(ended) = ended else {
            return Ok(self.join(&token?).await);
        };
        let joined = match token {
            Ok(token) => Some(self.join(&token).await),
            Err(_) => None,
        };
        let come_in = match joined {
            None | Some(Err(SessionError::Refused { retry: false, .. })) => self.ask_again(&ended).await,
            Some(joined) => joined,
        };
        if come_in.is_err() {
            self.identity = Some(ended);
        }
        Ok(come_in)
    }

    /// A runner that a manager has just brought in has a token of its own time. If the managers no longer
    /// want what an earlier one kept here, its container removed say, it joins as somebody new, once.
    pub(in crate::runner) fn may_join_anew(&mut self, config: &RunnerConfig) -> Result<bool, RunnerError> {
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
    pub(in crate::runner) async fn rejoin(
        &mut self,
        config: &RunnerConfig,
        known: &Identity,
    ) -> Option<Identity> {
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

    /// Asks for another certificate with the one that has ended.
    async fn ask_again(&self, ended: &Identity) -> Result<Identity, SessionError> {
        let tls = security::session_client(&ended.trust, Some(&ended.leaf))?;
        let request = ended.leaf.renewal()?;
        let address = self.managers.current();
        let mut link = Link::open(address, tls.clone()).await?;
        let csr = request.csr_pem;
        link.send(&FromRunner::Renew { csr }).await?;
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
