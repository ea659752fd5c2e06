//! `/api/v1/cluster/activity`: requests, errors, latency and messages over the last 15 minutes.
//!
//! Each manager records its own share in memory, in a ring of fixed size. The responding manager fetches the other rings and merges
//! them. Nothing is stored on disk, so a restart loses that manager's share.

mod history;
mod recorder;

use std::time::Duration;

use axum::{
    extract::{Request, State},
    http::StatusCode,
    response::Response,
};

pub(crate) use self::recorder::{ActivityRecorder, LongPoll};
use self::{
    history::{STEP, STEPS, step_of},
    recorder::HistoryRequest,
};
use crate::{
    App, Routes, access::auth::clock, api_types::ClusterActivity, containers::stats::past, http::Problem,
    model::Timestamp, request::context::json, security::Action,
};

const PEER_TIMEOUT: Duration = Duration::from_secs(1);

pub(crate) fn routes(routes: Routes) -> Routes {
    routes!(routes: activity)
}

/// Get the cluster's activity for the last 15 minutes
///
/// Returns requests, server errors, latency percentiles and messages in steps of five seconds, merged over all managers. This call
/// needs no quorum.
#[utoipa::path(get, path = "/api/v1/cluster/activity", tag = "cluster",
    operation_id = "cluster.activity",
    params(("since" = Option<u64>, Query,
        description = "only points that start after this time, in milliseconds since the Unix epoch; pass the `at` of the last point")),
    responses(
        (status = 200, body = ClusterActivity),
        (status = 409, description = "`ahead`: `since` is in the future"),
    ))]
pub(crate) async fn activity(State(app): State<App>, request: Request) -> Result<Response, Problem> {
    let call = app.admit(request, Action::Read).await?;
    let since = call
        .params(&["since"])?
        .parse("since", "milliseconds since the Unix epoch")?;
    let now = clock();
    let first = step_of(past(Timestamp(since.unwrap_or(0)), now)?) + 1;
    let wanted = HistoryRequest { first, now };
    let own = app.activity().history(&wanted);
    let others = app.peers().ask_others(&wanted, PEER_TIMEOUT).await;
    let activity = ClusterActivity {
        step_seconds: STEP.as_secs(),
        window_seconds: STEP.as_secs() * STEPS,
        points: own.merge(others.answered.into_values().collect()),
        unanswered: others.unanswered,
    };
    let revision = app.consensus().objects().revision();
    Ok(json(StatusCode::OK, revision, &activity))
}
