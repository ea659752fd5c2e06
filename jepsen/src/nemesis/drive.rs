//! One fault after the other, and what is measured around each.

use std::sync::Arc;
use std::time::Duration;

use rand::RngExt;
use rand::seq::SliceRandom;
use serde::Serialize;
use serde_json::{Value, json};
use tokio::time::{Instant, timeout};
use tokio_util::sync::CancellationToken;

use super::{Effect, Fault, NemesisContext};
use crate::cluster::Cluster;

/// How long an application may take to start.
const STARTS_WITHIN: Duration = Duration::from_secs(60);
/// How long all may take to serve again.
pub const RECOVERS_WITHIN: Duration = Duration::from_secs(10);
/// How long a leader is waited for before and after a fault.
const LEADER_WITHIN: Duration = Duration::from_secs(10);

/// A fault that struck, and what came of it.
#[derive(Debug, Clone, Serialize)]
pub struct Strike {
    pub fault: &'static str,
    /// Whether no other fault was about.
    pub alone: bool,
    pub in_effect: bool,
    pub leader_due: bool,
    /// The term before and after.
    pub terms: (u64, u64),
    /// How long it took until all served again, where nothing else was about.
    pub recovered_in: Option<Duration>,
    pub evidence: Value,
    /// What went wrong in carrying it out.
    pub error: Option<String>,
    /// What a manager must never do.
    pub violation: Option<String>,
}

impl Strike {
    /// Why it proves nothing; none when it does.
    pub fn doubt(&self) -> Option<String> {
        if let Some(error) = &self.error {
            return Some(format!("{}: {error}", self.fault));
        }
        if !self.in_effect {
            return Some(format!("{} was not in effect: {}", self.fault, self.evidence));
        }
        let (before, after) = self.terms;
        (self.leader_due && after <= before).then(|| {
            format!(
                "{} should have led to another leader, and the term is still {after}",
                self.fault
            )
        })
    }
}

/// A lane: its faults, and whether no other lane is about.
pub struct Lane {
    pub faults: Vec<Arc<dyn Fault>>,
    pub alone: bool,
    /// Between two faults.
    pub quiet: Duration,
    /// Whether the first violation ends it all.
    pub until_wrong: bool,
    /// How often each fault strikes; until it is stopped if this is not said.
    pub strikes: Option<u64>,
}

impl Lane {
    /// The strikes that a run waits for when its time is up, because a busy machine gets less done. A run is only judged
    /// when each fault has struck alone, or several of them in a crowd.
    fn least(&self) -> usize {
        match (self.until_wrong, self.alone) {
            (true, _) => 0,
            (false, true) => self.faults.len(),
            (false, false) => 2,
        }
    }
}

/// Strikes until `stop` fires and enough faults have struck, or until each has struck as often as it shall.
pub async fn drive(lane: Lane, ctx: Arc<NemesisContext>, stop: CancellationToken) -> Vec<Strike> {
    let mut strikes = Vec::new();
    let mut turn: Vec<Arc<dyn Fault>> = Vec::new();
    let mut turns = 0;
    ctx.cluster.await_service(STARTS_WITHIN).await;
    loop {
        if turn.is_empty() {
            if lane.strikes == Some(turns) {
                return strikes;
            }
            turns += 1;
            turn = lane.faults.clone();
            ctx.chance(|chance| turn.shuffle(chance));
        }
        let quiet = lane
            .quiet
            .mul_f64(ctx.chance(|chance| chance.random_range(0.7..1.3)));
        tokio::select! {
            () = stop.cancelled(), if strikes.len() >= lane.least() => return strikes,
            () = tokio::time::sleep(quiet) => {}
        }
        if let Some(fault) = turn.pop() {
            let strike = strike(fault, &ctx, lane.alone).await;
            if lane.until_wrong && strike.violation.is_some() {
                stop.cancel();
            }
            strikes.push(strike);
        }
    }
}

/// The leader's term; 0 when there is none in time.
async fn term(cluster: &Cluster, within: Duration) -> u64 {
    let leader = cluster.await_leader(within).await;
    leader.map_or(0, |leader| leader.term)
}

async fn strike(fault: Arc<dyn Fault>, ctx: &NemesisContext, alone: bool) -> Strike {
    let (cluster, name) = (&ctx.cluster, fault.name());
    let before = term(cluster, LEADER_WITHIN).await;
    cluster
        .recorder
        .nemesis(&format!("start-{name}"), json!({"term": before}));
    eprintln!("  {name}");
    let struck = timeout(ctx.hold + fault.patience(), fault.strike(ctx)).await;
    let (effect, mut error) = match struck {
        Ok(Ok(effect)) => (effect, None),
        Ok(Err(error)) => (Effect::default(), Some(format!("{error:#}"))),
        Err(_) => (Effect::default(), Some("it did not come to an end".to_owned())),
    };
    if error.is_some()
        && let Err(more) = cluster.heal().await
    {
        error = error.map(|error| format!("{error}; and healing failed: {more:#}"));
    }
    cluster
        .recorder
        .nemesis(&format!("stop-{name}"), effect.evidence.clone());
    let mut violation = effect.violation;
    let begin = Instant::now();
    let recovered_in = match alone {
        false => None,
        true => match cluster.settle(RECOVERS_WITHIN).await {
            Ok(_) => Some(begin.elapsed()),
            Err(why) => {
                violation.get_or_insert(format!("after {name}: {why:#}"));
                None
            }
        },
    };
    // A cluster that did not recover has had its time to find a leader.
    let is_late = alone && recovered_in.is_none();
    let after = term(cluster, if is_late { Duration::ZERO } else { LEADER_WITHIN }).await;
    cluster.await_service(fault.patience()).await;
    if let Some(error) = &error {
        eprintln!("    could not be carried out: {error}");
    }
    if let Some(violation) = &violation {
        eprintln!("    {violation}");
        cluster.recorder.nemesis("violation", violation.clone().into());
    }
    Strike {
        fault: name,
        alone,
        in_effect: effect.in_effect,
        leader_due: effect.leader_due,
        terms: (before, after),
        recovered_in,
        evidence: effect.evidence,
        error,
        violation,
    }
}
