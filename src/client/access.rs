//! Client methods for tokens, namespaces, single sign-on, the certificate authority and the audit log.

use std::time::Duration;

use reqwest::Method;

use super::{
    AuditFilter, Client, ClientError, Condition, Page,
    request::send::Outgoing,
    resources::at,
    types::{
        AuditView, BrowserTokenRequest, CaCertificate, Changed, Identity, JoinTokenRequest, JoinTokenView,
        List, NamespaceView, NewBrowserToken, NewSignInCode, NewSsoToken, NewToken, RedeemRequest,
        ScopedTokenRequest, SsoProviders, SsoRuleView, SsoSignInRequest, TokenRequest, TokenView,
    },
};
use crate::model::{NamespaceSpec, SsoRuleSpec};

/// The time for a request during which the manager may wait for an issuer.
const ISSUER_WITHIN: Duration = Duration::from_secs(20);

/// A `POST` that is harmless to repeat, and can therefore be retried without an idempotency key.
fn repeatable_post(path: &str) -> Outgoing {
    Outgoing {
        method: Method::POST,
        ..Outgoing::read(path)
    }
}

impl Client {
    /// A page of who has changed what, the newest first.
    ///
    /// # Errors
    /// [`ClientError`].
    pub async fn audit(&self, filter: &AuditFilter, page: &Page) -> Result<List<AuditView>, ClientError> {
        let request = filter.on(Outgoing::read("/api/v1/audit"));
        self.json(page.on(request)).await
    }

    /// The cluster's CA.
    ///
    /// # Errors
    /// [`ClientError`].
    pub async fn ca(&self) -> Result<CaCertificate, ClientError> {
        self.json(Outgoing::read("/api/v1/cluster/ca")).await
    }

    /// Has another CA take the place of this one.
    ///
    /// # Errors
    /// [`ClientError`].
    pub async fn rotate_ca(&self) -> Result<Changed, ClientError> {
        self.json(Outgoing::write(Method::POST, "/api/v1/cluster/ca/rotate"))
            .await
    }

    /// The join tokens, without their secrets.
    ///
    /// # Errors
    /// [`ClientError`].
    pub async fn join_tokens(&self, page: &Page) -> Result<List<JoinTokenView>, ClientError> {
        self.page("cluster/join-tokens", page).await
    }

    /// Makes a join token.
    ///
    /// # Errors
    /// [`ClientError`].
    pub async fn create_join_token(&self, asked: &JoinTokenRequest) -> Result<NewToken, ClientError> {
        let request = Outgoing::write(Method::POST, "/api/v1/cluster/join-tokens");
        self.json(request.json(asked)?).await
    }

    /// Revokes a join token.
    ///
    /// # Errors
    /// [`ClientError`].
    pub async fn revoke_join_token(&self, id: &str) -> Result<Changed, ClientError> {
        self.json(Outgoing::write(Method::DELETE, at("cluster/join-tokens", id)))
            .await
    }

    /// The API tokens, without their secrets.
    ///
    /// # Errors
    /// [`ClientError`].
    pub async fn tokens(&self, page: &Page) -> Result<List<TokenView>, ClientError> {
        self.page("tokens", page).await
    }

    /// Makes an API token.
    ///
    /// # Errors
    /// [`ClientError`].
    pub async fn create_token(&self, asked: &TokenRequest) -> Result<NewToken, ClientError> {
        self.json(Outgoing::write(Method::POST, "/api/v1/tokens").json(asked)?)
            .await
    }

    /// Creates an API token that may be limited to namespaces, or may read logs as a viewer.
    ///
    /// # Errors
    /// [`ClientError`].
    pub async fn create_scoped_token(&self, asked: &ScopedTokenRequest) -> Result<NewToken, ClientError> {
        self.json(Outgoing::write(Method::POST, "/api/v1/tokens").json(asked)?)
            .await
    }

    /// Revokes an API token, by id or name.
    ///
    /// # Errors
    /// [`ClientError`].
    pub async fn revoke_token(&self, id: &str) -> Result<Changed, ClientError> {
        self.json(Outgoing::write(Method::DELETE, at("tokens", id))).await
    }

    /// Lists the namespaces that this client's token covers, with their usage.
    ///
    /// # Errors
    /// [`ClientError`].
    pub async fn namespaces(&self, page: &Page) -> Result<List<NamespaceView>, ClientError> {
        self.page("namespaces", page).await
    }

    /// Returns a namespace, with the objects that it owns.
    ///
    /// # Errors
    /// [`ClientError`]; `not_found` if there is none.
    pub async fn namespace(&self, name: &str) -> Result<NamespaceView, ClientError> {
        self.json(Outgoing::read(at("namespaces", name))).await
    }

    /// Creates a namespace, or replaces its settings.
    ///
    /// # Errors
    /// [`ClientError`]; `precondition_failed` if the condition does not hold.
    pub async fn put_namespace(
        &self,
        name: &str,
        spec: &NamespaceSpec,
        condition: Condition,
    ) -> Result<Changed, ClientError> {
        let request = Outgoing::write(Method::PUT, at("namespaces", name)).json(spec)?;
        self.json(condition.on(request)).await
    }

    /// Deletes a namespace. Its objects stay.
    ///
    /// # Errors
    /// [`ClientError`]; status 409 while a token or a rule for single sign-on names it.
    pub async fn delete_namespace(&self, name: &str, condition: Condition) -> Result<Changed, ClientError> {
        let request = Outgoing::write(Method::DELETE, at("namespaces", name));
        self.json(condition.on(request)).await
    }

    /// Returns the name, role and expiry of this client's token, and the URLs of all managers.
    ///
    /// # Errors
    /// [`ClientError`].
    pub async fn identity(&self) -> Result<Identity, ClientError> {
        self.json(Outgoing::read("/api/v1/sign-in")).await
    }

    /// Creates a short-lived browser token, or renews this client's.
    ///
    /// # Errors
    /// [`ClientError`].
    pub async fn create_browser_token(
        &self,
        asked: &BrowserTokenRequest,
    ) -> Result<NewBrowserToken, ClientError> {
        self.json(repeatable_post("/api/v1/sign-in/tokens").json(asked)?)
            .await
    }

    /// Creates the one-time code of a sign-in link.
    ///
    /// # Errors
    /// [`ClientError`].
    pub async fn create_sign_in_code(&self) -> Result<NewSignInCode, ClientError> {
        self.json(repeatable_post("/api/v1/sign-in/codes")).await
    }

    /// Exchanges a sign-in code for a browser token. The client needs no token for this.
    ///
    /// # Errors
    /// [`ClientError`].
    pub async fn redeem_sign_in_code(&self, code: &str) -> Result<NewBrowserToken, ClientError> {
        let request = Outgoing::once(Method::POST, "/api/v1/sign-in/redeem");
        self.json(request.json(&RedeemRequest { code: code.into() })?)
            .await
    }

    /// Lists the rules for single sign-on.
    ///
    /// # Errors
    /// [`ClientError`].
    pub async fn sso_rules(&self, page: &Page) -> Result<List<SsoRuleView>, ClientError> {
        self.page("sso/rules", page).await
    }

    /// Returns a rule for single sign-on.
    ///
    /// # Errors
    /// [`ClientError`]; `not_found` if there is none.
    pub async fn sso_rule(&self, name: &str) -> Result<SsoRuleView, ClientError> {
        self.json(Outgoing::read(at("sso/rules", name))).await
    }

    /// Creates or replaces a rule for single sign-on. A change revokes the rule's tokens.
    ///
    /// # Errors
    /// [`ClientError`]; `invalid_spec` if the rule is not valid or its issuer does not respond.
    pub async fn put_sso_rule(
        &self,
        name: &str,
        spec: &SsoRuleSpec,
        condition: Condition,
    ) -> Result<Changed, ClientError> {
        let mut request = Outgoing::write(Method::PUT, at("sso/rules", name)).json(spec)?;
        request.within = ISSUER_WITHIN;
        self.json(condition.on(request)).await
    }

    /// Deletes a rule for single sign-on, and revokes its tokens.
    ///
    /// # Errors
    /// [`ClientError`].
    pub async fn delete_sso_rule(&self, name: &str, condition: Condition) -> Result<Changed, ClientError> {
        let request = Outgoing::write(Method::DELETE, at("sso/rules", name));
        self.json(condition.on(request)).await
    }

    /// Returns the issuers with which people can sign in through a browser. The client needs no token for this.
    ///
    /// # Errors
    /// [`ClientError`].
    pub async fn sso_providers(&self) -> Result<SsoProviders, ClientError> {
        self.json(Outgoing::read("/api/v1/sso/providers")).await
    }

    /// Exchanges a JWT for an API token. The client needs no token for this.
    ///
    /// # Errors
    /// [`ClientError`]; status 401 if the JWT is not valid, and 403 if no rule accepts its claims.
    pub async fn sso_sign_in(&self, asked: &SsoSignInRequest) -> Result<NewSsoToken, ClientError> {
        let mut request = repeatable_post("/api/v1/sso/sign-in").json(asked)?;
        request.within = ISSUER_WITHIN;
        self.json(request).await
    }
}
