//! Client methods for the heartbeat timeouts and the circuit breaker.

use reqwest::Method;
use serde_json::json;

use super::{
    Client, ClientError, Condition,
    agents::updates::with_unknown,
    request::send::Outgoing,
    types::{BreakerView, Changed, LivenessView, LivenessWindows},
};

const PATH: &str = "/api/v1/cluster/liveness";

impl Client {
    /// How long runners may be silent, and what the cluster does then.
    ///
    /// # Errors
    /// [`ClientError`].
    pub async fn liveness(&self) -> Result<LivenessView, ClientError> {
        self.json(Outgoing::read(PATH)).await
    }

    /// Changes it.
    ///
    /// # Errors
    /// [`ClientError`]; `invalid_field` when the windows don't go together.
    pub async fn set_liveness(
        &self,
        windows: &LivenessWindows,
        condition: Condition,
    ) -> Result<Changed, ClientError> {
        let original = self.original::<LivenessView>(Outgoing::read(PATH)).await?;
        let windows = with_unknown(json!(windows), original.as_ref(), "/windows");
        let request = Outgoing::write(Method::PUT, PATH).json(&windows)?;
        self.json(condition.on(request)).await
    }

    /// The breaker.
    ///
    /// # Errors
    /// [`ClientError`].
    pub async fn breaker(&self) -> Result<BreakerView, ClientError> {
        self.json(Outgoing::read("/api/v1/cluster/breaker")).await
    }

    /// Lifts the breaker.
    ///
    /// # Errors
    /// [`ClientError`]; `busy` when it is closed.
    pub async fn lift_breaker(&self, condition: Condition) -> Result<Changed, ClientError> {
        let request = Outgoing::write(Method::POST, "/api/v1/cluster/breaker/lift");
        self.json(condition.on(request)).await
    }
}
