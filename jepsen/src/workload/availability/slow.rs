//! The clients of the agents with slow handlers and state directories. They never repeat a call.

use std::sync::Arc;
use std::time::Duration;

use futures::future::{join, join_all};
use serde_json::{Value, json};
use tokio::time::sleep;

use super::{Callers, NAME};
use crate::checker::slow::STARTS;
use crate::history::{Notes, OpKind};
use crate::service::{CHAT, FILE_AGENTS, chat};
use crate::workload::WorkloadContext;
use crate::workload::attempt::Outcome;
use crate::workload::client::{Ask, Manager, WorkloadClient};

/// Each has a key of its own.
const USERS: usize = chat::HANDLERS + 2;

/// The users start this far apart, so that a handler starts every few seconds.
const STAGGER: Duration = Duration::from_millis(2500);

const BETWEEN_CALLS: Duration = Duration::from_millis(300);

/// A request may have to wait for a free handler before its own starts.
const PATIENCE: Duration = Duration::from_secs(55);

/// Reduces an event stream to `{"chunks": […], "reply": TEXT}`, or to its chunks and its `error`.
fn summarize(stream: &str) -> Value {
    let (mut summary, mut chunks) = (json!({}), Vec::new());
    for event in stream.split("\n\n") {
        let field = |name: &str| {
            event
                .lines()
                .find_map(|line| line.strip_prefix(name))
                .unwrap_or_default()
                .trim()
        };
        let data: Value = serde_json::from_str(field("data:")).unwrap_or_default();
        match field("event:") {
            "output" => chunks.push(data["chunk"].clone()),
            "reply" => summary["reply"] = data["text"].clone(),
            "error" => summary["error"] = data,
            _ => {}
        }
    }
    summary["chunks"] = chunks.into();
    summary
}

async fn ask(callers: &Callers, user: usize, request: &str) -> Outcome {
    let build = |gateway: &str| {
        let post = callers.http.post(format!("{gateway}/{CHAT}/user-{user}"));
        post.header("accept", "text/event-stream")
            .body(request.to_owned())
            .timeout(PATIENCE)
    };
    let mut outcome = callers.send(OpKind::Info, build).await;
    outcome.value = outcome.value.as_ref().and_then(Value::as_str).map(summarize);
    outcome
}

/// Calls until the run stops, and then records which handlers have started.
pub(super) async fn call(ctx: &WorkloadContext, callers: &Callers, managers: &Arc<Vec<Manager>>) {
    let users = (0..USERS).map(|user| async move {
        let (mut client, mut count) = (WorkloadClient::new(ctx, NAME, managers, user), 0);
        sleep(STAGGER * user as u32).await;
        while ctx.stop.run_until_cancelled(sleep(BETWEEN_CALLS)).await.is_some() {
            count += 1;
            let request = format!("request-{user}-{count}");
            client
                .call(Ask::new(CHAT, CHAT, json!(request)), ask(callers, user, &request))
                .await;
        }
    });
    // One client for each agent, so that its results are ordered.
    let writers = FILE_AGENTS.map(|agent| {
        let client = WorkloadClient::new(ctx, NAME, managers, 0);
        callers.keep_calling(ctx, client, (agent, 0), BETWEEN_CALLS)
    });
    join(join_all(users), join_all(writers)).await;
    let outcome = match chat::starts(&ctx.agent_files.lives) {
        Ok(starts) => Outcome::ok(
            Some(starts.into_iter().map(|start| start.request).collect()),
            Notes::default(),
        ),
        Err(error) => Outcome::not_yet(format!("{error:#}")),
    };
    let mut client = WorkloadClient::new(ctx, NAME, managers, 0);
    client
        .call(Ask::on_all(STARTS, Value::Null), async { outcome })
        .await;
}
