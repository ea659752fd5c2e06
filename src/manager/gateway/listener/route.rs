//! Takes a request from its arrival to an authorized call, or answers it with a refusal, a redirect or a page of the gateway's own.

use std::sync::Arc;

use axum::{
    extract::Request,
    http::{HeaderValue, header},
    response::Response,
};
use tracing::Instrument;

use super::Visitor;
use crate::{
    gateway::{
        Call, Gateway,
        access::{self, Credential, Refusal},
        directory, health, prefix,
        site::{self, Site},
    },
    http::{Code, Problem, semantics},
};

impl Gateway {
    fn site(&self, request: &Request, visitor: &Visitor) -> Result<Site, Problem> {
        let state = self.deps.consensus.objects();
        Site::of(request, &self.settings.address, visitor.is_secure(), &state)
    }

    pub(in crate::gateway) async fn answer(
        self: &Arc<Self>,
        request: Request,
        visitor: &Visitor,
    ) -> Result<Response, Problem> {
        // Its URL has the issuer's code, which a page in the same origin could read from a refusal.
        let is_callback = request.uri().path() == access::CALLBACK_PATH;
        // A future is copied with all that it awaits, once for each function around it. The boxes on a request's path keep the copies small.
        Box::pin(self.route(request, visitor)).await.map_err(|problem| {
            if is_callback {
                problem.header(
                    header::CONTENT_SECURITY_POLICY,
                    HeaderValue::from_static("sandbox"),
                )
            } else {
                problem
            }
        })
    }

    async fn route(self: &Arc<Self>, mut request: Request, visitor: &Visitor) -> Result<Response, Problem> {
        let client = site::client_address(&request, visitor.source, &self.settings.trusted_proxies);
        // Before the header is removed, which would hide a second one.
        let head = semantics::check_head(&request);
        let mut credential = access::take_credential(&mut request, &self.deps.consensus.objects());
        let cookies = access::Cookies::take(request.headers_mut());
        let session = |site: &Site| cookies.caller(&self.deps.keyring, &self.deps.consensus.objects(), site);
        let mut site = self.site(&request, visitor);
        let mut verified = self
            .authenticate(credential.as_ref(), site.as_ref().ok().and_then(session), client)
            .await?;
        head?;
        // The host may have been given to an agent through another manager a moment ago.
        if site.as_ref().is_err_and(|problem| problem.is(Code::Misdirected)) && self.catch_up().await {
            site = self.site(&request, visitor);
        }
        let mut site = site?;
        if site.agent.is_none() && request.uri().path() == health::PATH {
            return Ok(self.health.probe(&self.deps));
        }
        self.health.note_request();
        prefix::check_service_worker(&site, &request)?;
        if let Some(preflight) = access::preflight(&self.deps.consensus.objects(), &site, &request) {
            return Ok(preflight);
        }
        if let Some(metadata) = access::metadata(&self.deps.consensus.objects(), &site, &request) {
            return Ok(metadata);
        }
        if let Some(step) = self.continue_sign_in(&site, &request, &cookies) {
            return Ok(Box::pin(step).await);
        }
        // A client that sends a token by itself is no browser, whatever it accepts.
        let may_be_browser = matches!(credential, None | Some(Credential::Token { is_basic: true, .. }));
        if may_be_browser && let Some(redirect) = prefix::to_own_host(&self.settings, &site, &request) {
            return Ok(redirect);
        }
        let mut verdict =
            access::authorize(&self.deps.consensus.objects(), &site, &request, verified.clone());
        // The token, the rule or the agent may have been created through another manager a moment ago.
        if verdict.is_err() && self.catch_up().await {
            site = self.site(&request, visitor)?;
            if let Some(metadata) = access::metadata(&self.deps.consensus.objects(), &site, &request) {
                return Ok(metadata);
            }
            if credential.is_none() {
                credential = access::take_credential(&mut request, &self.deps.consensus.objects());
            }
            verified = self.verify(credential.as_ref(), session(&site)).await;
            verdict = access::authorize(&self.deps.consensus.objects(), &site, &request, verified.clone());
        }
        // A page's link to `/` means its own root. A request with an invalid credential must get its 401.
        let is_astray = verdict.is_err() || site.agent.is_none() && access::wants_page(request.headers());
        let known = verified.ok().flatten();
        if is_astray && credential.is_some() == known.is_some() {
            let (state, caller) = (self.deps.consensus.objects(), known.unwrap_or_default());
            if let Some(redirect) = prefix::back_to_page(&state, &site, &caller, &request) {
                return Ok(redirect);
            }
        }
        if matches!(verdict, Err(Refusal::Anonymous))
            && may_be_browser
            && let Some(redirect) = self.begin_sign_in(&site, &request, &cookies)
        {
            return Ok(Box::pin(redirect).await);
        }
        let (caller, agent) =
            verdict.map_err(|refusal| refusal.problem(&self.deps.consensus.objects(), &site, &request))?;
        visitor.identify(&self.limits, &caller)?;
        let permit = Arc::new(self.limits.begin_call(&caller, client)?);
        let Some((expose, agent)) = agent.and_then(|agent| Some((*agent.spec.expose.clone()?, agent))) else {
            return directory::list(&self.deps.consensus.objects(), &site, &caller, &request);
        };
        if let Some(redirect) =
            prefix::to_agent_of_page(&self.deps.consensus.objects(), &site, &caller, &request)
        {
            return Ok(redirect);
        }
        let call = Call {
            gateway: self.clone(),
            agent,
            expose,
            caller,
            site,
            client,
            permit,
        };
        let span =
            tracing::debug_span!("call", agent = %call.agent.spec.name, method = %request.method(), %client);
        let session = call.session_for(credential.as_ref(), &request);
        Ok(Box::pin(call.serve(request, session)).instrument(span).await)
    }
}
