//! TCP connections to agents, through a manager.

use reqwest::{
    StatusCode, Upgraded,
    header::{self, HeaderValue},
};

use crate::{
    Client, ClientError,
    request::send::{Outgoing, chain, refused},
    resources::at,
};

impl Client {
    /// Opens a connection to a port on the loopback of a replica's container. Without `replica` it is any that runs. Without `port`
    /// it is the first one of the agent's spec, or else its socket.
    ///
    /// # Errors
    /// [`ClientError`]; `target_unreachable` when nothing listens there.
    pub async fn port_forward(
        &self,
        agent: &str,
        replica: Option<u32>,
        port: Option<u16>,
    ) -> Result<Upgraded, ClientError> {
        let request = Outgoing::read(format!("{}/port-forward", at("agents", agent)))
            .query("replica", replica)
            .query("port", port)
            .header(header::CONNECTION, HeaderValue::from_static("upgrade"))
            .header(header::UPGRADE, HeaderValue::from_static("tcp"));
        // Nothing is sent to the agent before the answer, so several managers may be tried up to there.
        let response = self.send(&request).await?;
        if response.status() != StatusCode::SWITCHING_PROTOCOLS {
            return Err(refused(response).await);
        }
        response
            .upgrade()
            .await
            .map_err(|error| ClientError::Unavailable(chain(&error)))
    }
}
