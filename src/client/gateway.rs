//! Client methods for the gateway: its policy, its exposed agents, and caller tokens.

use reqwest::Method;

use super::{
    Client, ClientError, Condition, Page,
    request::send::Outgoing,
    resources::at,
    types::{CallerTokenRequest, Changed, ExposedAgent, GatewayView, List, NewToken},
};
use crate::model::GatewayPolicy;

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

    /// Creates a token that may only call certain agents through the gateway.
    ///
    /// # Errors
    /// [`ClientError`].
    pub async fn create_caller_token(&self, token: &CallerTokenRequest) -> Result<NewToken, ClientError> {
        self.json(Outgoing::write(Method::POST, "/api/v1/gateway/tokens").json(token)?)
            .await
    }
}
