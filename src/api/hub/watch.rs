//! The `/api/v1/hub/watch` endpoint, which streams the messages on matching topics as they are sent.
//!
//! The hub buffers a watcher's unread messages, and drops a watcher that falls behind. A stream also ends when its token expires
//! or is revoked, or when the manager stops. It cannot be resumed; a client that needs to resume uses an inbox.

use axum::{
    extract::{Request, State},
    response::Response,
};
use bytes::Bytes;
use futures::{StreamExt, stream};
use tokio::{sync::watch::Receiver, time::sleep};

use crate::{
    App, Routes,
    access::auth::Caller,
    http::{Code, Problem, params::refused, quota::QuotaPermit},
    model::{ObjectKind, Revision, Tables, hub::TopicPattern},
    request::{
        quotas,
        watch::{KEEP_ALIVE, STILL_HERE, event_stream},
    },
    security::Action,
};
use quorate_manager::hub::Watcher;

/// The first comment. Who has read it misses nothing that is sent later.
const BEGUN: Bytes = Bytes::from_static(b": watching\n\n");

pub(crate) fn routes(routes: Routes) -> Routes {
    routes!(routes: watch)
}

struct Watching {
    app: App,
    caller: Caller,
    tokens: Receiver<Revision>,
    watcher: Watcher,
    _place: QuotaPermit,
}

impl Watching {
    /// The next events, or `None` when the stream ends.
    async fn next(&mut self) -> Option<Bytes> {
        let events = tokio::select! {
            biased;
            () = self.app.stopping() => return None,
            events = self.watcher.next() => events?,
            changed = self.tokens.changed() => changed.ok().map(|()| STILL_HERE)?,
            () = sleep(KEEP_ALIVE) => STILL_HERE,
        };
        let is_welcome = self
            .app
            .still_welcome(&self.caller, &self.app.consensus().objects());
        is_welcome.then_some(events)
    }
}

/// Watch messages on topics
///
/// Streams new messages as server-sent events, one message per event. Watching does not remove messages from any mailbox. A
/// watcher that falls 2 MiB behind receives a final `dropped` event.
#[utoipa::path(get, path = "/api/v1/hub/watch", tag = "hub",
    operation_id = "hub.watch", security(("token" = ["operator"])),
    params(("topic" = TopicPattern, Query, description = "the topic pattern, such as `market.>`")),
    responses((status = 200, description = "Server-sent events, each with a `MessageView`", content_type = "text/event-stream", body = String)))]
pub(crate) async fn watch(State(app): State<App>, request: Request) -> Result<Response, Problem> {
    let call = app.admit_scoped(request, Action::Write).await?;
    let params = call.params(&["topic"])?;
    let topics = params
        .get("topic")
        .ok_or_else(|| refused("specify the topics to watch, such as `?topic=market.>`".into()))?;
    let topics = topics
        .parse::<TopicPattern>()
        .map_err(|why| refused(why.to_string()))?;
    let scope = &call.caller.scope;
    if !scope.covers(topics.as_str()) {
        let own = scope.namespaces().first().map_or("", |one| one.as_str());
        let detail = format!(
            "`{}` includes topics outside the token's namespaces ({scope}): watch a pattern such as `{own}.>`",
            topics.as_str()
        );
        return Err(Problem::new(Code::Forbidden, detail));
    }
    let place = quotas::share(&app.quotas().topic_watches, &call.caller, 1, "topic watches")?;
    let tokens = app.consensus().watch(Tables::of(&[ObjectKind::Token]));
    // A manager without a quorum would show nothing, and its watchers would not know why.
    let view = app.view(&params).await?;
    let watching = Watching {
        watcher: app.hub().watch(topics).await,
        app,
        caller: call.caller,
        tokens,
        _place: place,
    };
    let events = stream::unfold(watching, |mut watching| async move {
        let events = watching.next().await?;
        Some((events, watching))
    });
    Ok(event_stream(&view, stream::iter([BEGUN]).chain(events)))
}
