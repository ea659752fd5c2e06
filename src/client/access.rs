//! Client methods for tokens, the certificate authority and the audit log.

use reqwest::Method;

use super::{
    AuditFilter, Client, ClientError, Page,
    request::send::Outgoing,
    resources::at,
    types::{
        AuditView, BrowserTokenRequest, CaCertificate, Changed, Identity, JoinTokenRequest, JoinTokenView,
        List, NewBrowserToken, NewSignInCode, NewToken, RedeemRequest, TokenRequest, TokenView,
    },
};

/// A `POST` that changes nothing in the cluster, and can therefore be retried without an idempotency key.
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

    /// Revokes an API token, by id or name.
    ///
    /// # Errors
    /// [`ClientError`].
    pub async fn revoke_token(&self, id: &str) -> Result<Changed, ClientError> {
        self.json(Outgoing::write(Method::DELETE, at("tokens", id))).await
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
}
