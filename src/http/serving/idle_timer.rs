//! Lets a handler that has time limits of its own outlast its connection's idle limit.
//!
//! The idle timer is suspended only while the server waits for the handler. A client that stops reading is still cut off.

use std::{sync::Arc, time::Duration};

use axum::{body::Body, extract::Request, response::Response};
use futures::{StreamExt, stream};
use tokio::time::timeout;

use super::{activity::Activity, server::Lasting};

/// A response that has started may always pause for this long, as on a connection with the default limits.
const SHORTEST_PAUSE: Duration = Duration::from_secs(150);

/// The idle timer of a request's connection, or of its stream in HTTP/2. Only servers with slow handlers offer it.
#[derive(Debug, Clone, Default)]
pub struct IdleTimer(pub(super) Arc<Activity>);

impl IdleTimer {
    pub fn of(request: &Request) -> Self {
        request.extensions().get::<Self>().cloned().unwrap_or_default()
    }

    /// Waits for `handler`, which must limit its own time. A [`Lasting`] body may then take `pause` for each of its parts.
    pub async fn suspend<E>(
        self,
        pause: Duration,
        handler: impl Future<Output = Result<Response, E>>,
    ) -> Result<Response, E> {
        let response = {
            let _waiting = self.0.wait_for_handler();
            handler.await?
        };
        Ok(match response.extensions().get::<Lasting>().is_some() {
            true => response.map(|body| self.allow_pauses(body, pause.max(SHORTEST_PAUSE))),
            false => response,
        })
    }

    fn allow_pauses(self, body: Body, pause: Duration) -> Body {
        let parts = stream::try_unfold(
            (body.into_data_stream(), self),
            move |(mut parts, timer)| async move {
                let part = {
                    let _waiting = timer.0.wait_for_handler();
                    timeout(pause, parts.next()).await.map_err(axum::Error::new)?
                };
                Ok::<_, axum::Error>(part.transpose()?.map(|part| (part, (parts, timer))))
            },
        );
        Body::from_stream(parts)
    }
}
