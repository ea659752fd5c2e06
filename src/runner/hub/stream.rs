//! `GET /v1/hub/stream`: messages as server-sent events.

use std::{convert::Infallible, sync::Arc, time::Duration};

use bytes::Bytes;
use futures::{StreamExt, stream};
use tokio::{
    sync::watch,
    time::{Instant, timeout},
};

use super::{AgentHub, DesiredPlacement, credit::Credit, names::Names};
use crate::{
    http::{Body, IntoResponse, Lasting, Problem, Response, header, params::Params},
    model::hub::{Fetch, HubCall, HubError},
};

/// After so long without a message a stream sends a comment, so that both ends notice a dead connection.
const KEEP_ALIVE: Duration = Duration::from_secs(15);
const COMMENT: &[u8] = b": still here\n\n";

struct MessageStream {
    hub: Arc<AgentHub>,
    credit: Credit,
    /// For `ack_seconds` and `allow`, which can change while the process runs.
    orders: watch::Receiver<DesiredPlacement>,
}

fn fetch(max: u32) -> Fetch {
    Fetch {
        ack: Vec::new(),
        max,
        after: None,
    }
}

impl MessageStream {
    /// The next events, or a comment if there are none within `wait`.
    async fn next_events(&self, wait: Duration) -> Result<Bytes, HubError> {
        let began = Instant::now();
        let Ok(max) = timeout(wait, self.credit.available()).await else {
            return Ok(COMMENT.into());
        };
        let fetched = self
            .hub
            .receive(fetch(max), wait.saturating_sub(began.elapsed()))
            .await?;
        if fetched.deliveries.is_empty() {
            return Ok(COMMENT.into());
        }
        let policy = self
            .orders
            .borrow()
            .spec
            .mailbox
            .as_deref()
            .copied()
            .unwrap_or_default();
        self.credit.spend(
            &fetched.deliveries,
            Duration::from_secs(policy.ack_seconds.into()),
        );
        let names = Names::of(&self.orders);
        let events = fetched.deliveries.iter().map(|one| {
            let json = serde_json::to_string(&names.message(one)).unwrap_or_default();
            format!("data: {json}\n\n")
        });
        Ok(events.collect::<Vec<_>>().concat().into())
    }
}

impl AgentHub {
    pub(super) async fn stream(
        self: &Arc<Self>,
        params: &Params,
        orders: watch::Receiver<DesiredPlacement>,
    ) -> Result<Response, Problem> {
        let max = params.parse("max", "a number")?.unwrap_or(1);
        HubCall::Receive(fetch(max), Duration::ZERO).check()?;
        let messages = MessageStream {
            hub: self.clone(),
            credit: self.unsettled.open(max),
            orders,
        };
        let first = messages.next_events(Duration::ZERO).await?;
        let more = stream::unfold(Some(messages), |messages| async move {
            let messages = messages?;
            Some(match messages.next_events(KEEP_ALIVE).await {
                Ok(events) => (events, Some(messages)),
                Err(why) => (
                    format!("event: error\ndata: {}\n\n", Problem::from(why).json()).into(),
                    None,
                ),
            })
        });
        let body = Body::from_stream(stream::iter([first]).chain(more).map(Ok::<_, Infallible>));
        let mut response = ([(header::CONTENT_TYPE, "text/event-stream")], body).into_response();
        response.extensions_mut().insert(Lasting);
        Ok(response)
    }
}
