//! Wall clocks that jump.

use std::time::{Duration, SystemTime};

use anyhow::{Context, Result};
use async_trait::async_trait;
use rand::RngExt;
use serde_json::json;
use tokio::time::{Instant, sleep};

use super::{Effect, Fault, NemesisContext, Tools};
use crate::cluster::Node;

/// How long a manager may take to notice: libfaketime looks at its file once a second.
const NOTICED_WITHIN: Duration = Duration::from_secs(4);
/// How often a strobe changes.
const STROBE: Duration = Duration::from_millis(1200);

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Jump {
    /// One manager's clock, by minutes, forward or back.
    One,
    /// Every manager's, each otherwise.
    All,
    /// To and fro.
    Strobe,
}

pub struct ClockJump(pub Jump);

#[async_trait]
impl Fault for ClockJump {
    fn name(&self) -> &'static str {
        match self.0 {
            Jump::One => "clock-one",
            Jump::All => "clock-all",
            Jump::Strobe => "clock-strobe",
        }
    }

    fn about(&self) -> &'static str {
        match self.0 {
            Jump::One => "a manager's wall clock jumps by minutes",
            Jump::All => "every manager's wall clock jumps, each otherwise",
            Jump::Strobe => "all wall clocks jump to and fro",
        }
    }

    fn tools(&self) -> Tools {
        Tools {
            clocks: true,
            ..Tools::default()
        }
    }

    async fn strike(&self, ctx: &NemesisContext) -> Result<Effect> {
        let nodes = match self.0 {
            Jump::One => vec![ctx.anyone().await?],
            Jump::All | Jump::Strobe => ctx.running().await?,
        };
        let mut seen = Vec::new();
        for node in &nodes {
            let offset = offset(ctx);
            set(node, offset)?;
            let (date, probe) = noticed(node, offset).await;
            seen.push(json!({"node": node.number, "set": offset, "date": date, "probe": probe}));
        }
        let strobes_until = Instant::now() + ctx.hold;
        if self.0 == Jump::Strobe {
            while Instant::now() < strobes_until {
                for node in &nodes {
                    set(node, offset(ctx))?;
                }
                sleep(STROBE).await;
            }
        } else {
            ctx.stay().await;
        }
        for node in &nodes {
            set(node, 0.0)?;
        }
        Ok(Effect {
            in_effect: seen.iter().all(|seen| !seen["probe"].is_null()),
            leader_due: false,
            evidence: json!({"clocks": seen}),
            violation: None,
        })
    }
}

/// Seconds to be off: at least half a minute, at most ten.
fn offset(ctx: &NemesisContext) -> f64 {
    ctx.chance(|chance| {
        let seconds = chance.random_range(30.0..600.0_f64).round();
        if chance.random() { seconds } else { -seconds }
    })
}

fn set(node: &Node, offset: f64) -> Result<()> {
    let clock = node.clock.as_ref().context("the node has a clock of its own")?;
    clock.set(offset)
}

/// What shows that a clock is off: the `Date` of the manager's answers, and a program started like the manager, which
/// has the library. The `Date` alone would not do: it is made anew only when the clock has gone on, and so stands still
/// after a jump back.
async fn noticed(node: &Node, offset: f64) -> (Option<f64>, Option<f64>) {
    let near = |off: &f64| (off - offset).abs() < 5.0;
    let deadline = Instant::now() + NOTICED_WITHIN;
    let mut probe = None;
    while Instant::now() < deadline {
        if let (Some(clock), Some((_, process))) = (&node.clock, node.identity()) {
            probe = clock.probe(process).await.ok().filter(near);
        }
        let date = off_by(node).await.filter(near);
        if probe.is_some() && (date.is_some() || offset < 0.0) {
            return (date, probe);
        }
        sleep(Duration::from_millis(100)).await;
    }
    (None, probe)
}

async fn off_by(node: &Node) -> Option<f64> {
    let answer = node.client.get("/livez").await.ok()?;
    let date = answer.headers.get("date")?.to_str().ok()?;
    let date = httpdate::parse_http_date(date).ok()?;
    let now = SystemTime::now();
    Some(match date.duration_since(now) {
        Ok(ahead) => ahead.as_secs_f64().round(),
        Err(behind) => -behind.duration().as_secs_f64().round(),
    })
}
