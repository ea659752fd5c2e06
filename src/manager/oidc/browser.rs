//! The gateway's side of the authorization code flow, as the client of a rule for callers.

use std::{collections::BTreeMap, sync::Arc};

use super::{JwtCaller, JwtError, Verifier, fetch::Fetch, issuers::root_certificates};
use crate::model::{CodeFlow, OidcClient, SsoRuleSpec};

/// The most codes that one manager exchanges at a time.
pub(super) const EXCHANGES: usize = 64;

fn client<'a>(rule: &'a SsoRuleSpec, claims: &'a [String]) -> OidcClient<'a> {
    OidcClient {
        issuer: &rule.issuer,
        client_id: &rule.audience,
        secret: rule.public_client_secret.as_deref(),
        scopes: &rule.scopes,
        claims,
    }
}

/// The code in the query with which a rule's issuer has sent a browser back.
pub(crate) fn code_in<'q>(
    rule: &SsoRuleSpec,
    query: &'q BTreeMap<String, String>,
) -> Result<&'q str, String> {
    client(rule, &[]).code_in(query)
}

impl Verifier {
    /// The URL at which a user signs in. The error is a clause about the issuer.
    pub(crate) async fn sign_in_link(
        &self,
        rule: &SsoRuleSpec,
        flow: &CodeFlow,
        state: &str,
    ) -> Result<String, String> {
        let metadata = self.metadata(&rule.issuer).await?;
        // Any rule of this client may be the one that accepts the user.
        let known = self.state();
        let rules = known.sso_rules().map(|one| &one.spec);
        let rules = Vec::from_iter(
            rules.filter(|one| (&one.issuer, &one.audience) == (&rule.issuer, &rule.audience)),
        );
        let claims = Vec::from_iter(
            rules
                .iter()
                .flat_map(|one| one.claims.keys().chain(&one.key_claim))
                .cloned(),
        );
        let scopes = Vec::from_iter(rules.iter().flat_map(|one| &one.scopes).cloned());
        let client = OidcClient {
            scopes: &scopes,
            ..client(rule, &claims)
        };
        flow.link(client, &metadata, state).map(String::from)
    }

    /// Exchanges a code for an ID token, and verifies that.
    pub(crate) async fn redeem(
        &self,
        rule: &SsoRuleSpec,
        flow: &CodeFlow,
        code: &str,
    ) -> Result<Arc<JwtCaller>, JwtError> {
        let id_token = async {
            let _turn = self
                .0
                .exchanges
                .try_acquire()
                .map_err(|_| "too many sign-ins are waiting for it")?;
            let (_, endpoint) = self
                .metadata(&rule.issuer)
                .await?
                .browser_endpoints(&rule.issuer)?;
            let fetch = Fetch {
                issuer: &rule.issuer,
                ca: &root_certificates(&self.state(), &rule.issuer),
                destinations: &self.0.destinations,
            };
            flow.id_token(&fetch.post(endpoint, &flow.form(client(rule, &[]), code)).await?)
        };
        let failed =
            |why: String| JwtError::Invalid(format!("cannot sign in at the issuer `{}`: {why}", rule.issuer));
        let caller = self.verify_caller(&id_token.await.map_err(failed)?).await?;
        if caller.issuer != rule.issuer {
            return Err(failed("its ID token names another issuer".into()));
        }
        Ok(caller)
    }
}
