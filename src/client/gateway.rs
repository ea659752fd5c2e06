//! Client methods for the gateway: its policy, its exposed agents, and caller tokens.

use reqwest::Method;

use super::{
    Client, ClientError, Condition, Page,
    request::send::Outgoing,
    resources::at,
    types::{CallerTokenRequest, Changed, ExposedAgent, GatewayCertificate, GatewayView, List, NewToken},
};
use crate::model::{GatewayPolicy, HostName};

impl Client {
    /// The gateway's listeners and policy.
    ///
    /// # Errors
    /// [`ClientError`].
    pub async fn gateway(&self) -> Result<GatewayView, ClientError> {
        self.json(Outgoing::read("/api/v1/gateway")).await
    }

    /// Replaces the gateway's policy.
    ///
    /// # Errors
    /// [`ClientError`].
    pub async fn set_gateway_policy(
        &self,
        policy: &GatewayPolicy,
        condition: Condition,
    ) -> Result<Changed, ClientError> {
        let request = Outgoing::write(Method::PUT, "/api/v1/gateway/policy").json(policy)?;
        self.json(condition.on(request)).await
    }

    /// A page of the exposed agents, with their URLs and recent calls.
    ///
    /// # Errors
    /// [`ClientError`].
    pub async fn exposed_agents(&self, page: &Page) -> Result<List<ExposedAgent>, ClientError> {
        self.json(page.on(Outgoing::read("/api/v1/gateway/agents"))).await
    }

    /// An exposed agent, by name or id.
    ///
    /// # Errors
    /// [`ClientError`].
    pub async fn exposed_agent(&self, name: &str) -> Result<ExposedAgent, ClientError> {
        self.json(Outgoing::read(at("gateway/agents", name))).await
    }

    /// A page of the certificates that the cluster orders from its ACME server.
    ///
    /// # Errors
    /// [`ClientError`].
    pub async fn gateway_certificates(&self, page: &Page) -> Result<List<GatewayCertificate>, ClientError> {
        self.json(page.on(Outgoing::read("/api/v1/gateway/certificates")))
            .await
    }

    /// The certificate of one host.
    ///
    /// # Errors
    /// [`ClientError`].
    pub async fn gateway_certificate(&self, host: &HostName) -> Result<GatewayCertificate, ClientError> {
        self.json(Outgoing::read(at("gateway/certificates", host.as_str())))
            .await
    }

    /// Starts an order for a host's certificate. It does not wait for the result.
    ///
    /// # Errors
    /// [`ClientError`].
    pub async fn renew_gateway_certificate(&self, host: &HostName) -> Result<Changed, ClientError> {
        let path = at("gateway/certificates", host.as_str()) + "/renew";
        self.json(Outgoing::write(Method::POST, path)).await
    }

    /// Creates a token that may only call certain agents through the gateway.
    ///
    /// # Errors
    /// [`ClientError`].
    pub async fn create_caller_token(&self, token: &CallerTokenRequest) -> Result<NewToken, ClientError> {
        self.json(Outgoing::write(Method::POST, "/api/v1/gateway/tokens").json(token)?)
            .await
    }
}
