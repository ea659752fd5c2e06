//! How long a deploy takes until it is accepted, while the hub is idle and while it is saturated.
//!
//! Deploys go one at a time, through the managers in turn. No container fits the agents, so no process starts on the cores
//! that are measured.

use std::time::Duration;

use anyhow::{Context, Result};
use hyper::Method;
use serde::{Serialize, de::IgnoredAny};
use serde_json::{Value, json};
use tokio::time::{Instant, timeout};

use super::{Options, PATIENCE, containers::ask, flow, options::Load, report::Figures, stage::Stage};
use crate::{cluster::MEMBERS, quorate::QuorateClient};

/// What the cluster did while it was saturated, in one round.
#[derive(Debug, Clone, Copy, Serialize)]
pub struct Saturation {
    pub messages_per_second: f64,
    pub term_before: u64,
    pub term_after: u64,
}

pub async fn idle(stage: &Stage, options: &Options) -> Result<Figures> {
    let mut managers = managers(stage).await?;
    let times = deploy(&mut managers, "idle", options.deploys).await?;
    // The other row must not begin with more agents than this one.
    for number in 0..options.deploys {
        let path = format!("agents/{}", name("idle", number));
        ask::<IgnoredAny>(&mut managers[0], Method::DELETE, &path, &Value::Null).await?;
    }
    Figures::of(None, times)
}

/// It leaves its agents, and is the last row of a turn.
pub async fn saturated(stage: &Stage, options: &Options) -> Result<(Figures, Saturation)> {
    let (mut managers, shape) = (managers(stage).await?, options.shape(Load::Batch));
    let term_before = stage.containers.term().await?;
    let (sources, sink) = stage.ends(shape.senders, false).await?;
    let deploys = deploy(&mut managers, "saturated", options.deploys);
    let (messages, times) = flow::run(sources, sink, shape, options.warmup(), deploys).await?;
    let saturation = Saturation {
        messages_per_second: messages.per_second.unwrap_or_default(),
        term_before,
        term_after: stage.containers.term().await?,
    };
    Ok((Figures::of(None, times)?, saturation))
}

async fn managers(stage: &Stage) -> Result<Vec<QuorateClient>> {
    let mut managers = Vec::with_capacity(MEMBERS);
    for member in 0..MEMBERS {
        managers.extend(stage.containers.clients(member, 1).await?);
    }
    Ok(managers)
}

fn name(prefix: &str, number: usize) -> String {
    format!("{prefix}-{number:05}")
}

async fn deploy(managers: &mut [QuorateClient], prefix: &str, count: usize) -> Result<Vec<Duration>> {
    let mut times = Vec::with_capacity(count);
    for number in 0..count {
        let spec =
            json!({ "name": name(prefix, number), "command": "/bin/true", "constraints": "side=none" });
        let began = Instant::now();
        let asked = ask::<IgnoredAny>(&mut managers[number % MEMBERS], Method::POST, "agents", &spec);
        timeout(PATIENCE, asked)
            .await
            .context("a deploy has got no answer")??;
        times.push(began.elapsed());
    }
    Ok(times)
}
