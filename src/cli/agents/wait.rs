//! Waits until a change has taken effect or has failed, and shows each replica's progress on standard error.

use std::{collections::BTreeMap, sync::Arc, time::Duration};

use clap::Args;
use futures::{Stream, stream::FuturesUnordered};
use tokio::time::{Instant, timeout};

use super::{find, goal::Goal, pace::Pace};
use crate::{
    CliError,
    client::{
        Client, Page,
        types::{AgentView, PoolState, ReplicaView},
    },
    connection::timeouts::patiently,
    containers::inspection,
    model::{
        AgentState,
        text::{escaped, for_people},
    },
    output::word,
    terminal::units::lifetime,
};

pub(super) const LOOK: Duration = Duration::from_millis(200);

/// How long no container must fit before that is the answer: the leader may be about to displace somebody.
const HOPELESS: Duration = Duration::from_secs(3);

/// Most servers listen within this time. A slower one may be healthy too, so only an error gives advice about ports.
const USUAL_STARTUP: Duration = Duration::from_secs(15);

/// How long a look may take when the time to wait is over.
pub(super) const LAST_LOOK: Duration = Duration::from_secs(5);

/// How long a change is waited for, unless `--wait` gives a time.
const DEFAULT_SECONDS: u64 = 15 * 60;

/// The options that say how long a command waits for its change.
#[derive(Debug, Clone, Copy, Args)]
pub(crate) struct WaitArgs {
    /// Wait until a job has finished, and not only until it runs; `--wait=90s` replaces the timeout of 15m for any change
    #[arg(long, value_name = "SPAN", value_parser = lifetime, num_args = 0..=1, require_equals = true, default_missing_value = "15m")]
    wait: Option<u64>,
    /// Return as soon as the cluster has accepted the change, without waiting until it takes effect or fails
    #[arg(long, conflicts_with = "wait")]
    pub(super) no_wait: bool,
}

/// Looks at the agent, and outlasts a loss of the quorum until the time is over.
pub(super) async fn look(client: &Client, name: &str, left: Duration) -> Result<Option<AgentView>, CliError> {
    let found = timeout(left.max(LAST_LOOK), patiently(async || find(client, name).await)).await;
    let late = |_| {
        CliError::local(
            "the change was accepted, but no manager reported its progress in time",
            format!("run `quorate cluster status`, then `quorate agent get {name}`"),
        )
    };
    Ok(found.map_err(late)??)
}

/// Waits for a change to take effect, as far as the options allow.
pub(super) async fn until_done(
    client: &Client,
    name: &str,
    goal: Goal,
    how: WaitArgs,
) -> Result<(), CliError> {
    poll_until_done(client, name, goal, how, &Pace::new(LOOK), "").await
}

/// Waits for the changes of several agents at the same time, and yields each result as soon as it is known.
pub(super) fn until_each_done(
    client: &Client,
    goals: Vec<(String, Goal)>,
    how: WaitArgs,
) -> impl Stream<Item = Result<(), CliError>> {
    let pace = Arc::new(Pace::new(LOOK));
    FuturesUnordered::from_iter(goals.into_iter().map(|(name, goal)| {
        let pace = pace.clone();
        async move { poll_until_done(client, &name, goal, how, &pace, &format!("{name}: ")).await }
    }))
}

async fn poll_until_done(
    client: &Client,
    name: &str,
    goal: Goal,
    how: WaitArgs,
    pace: &Pace,
    label: &str,
) -> Result<(), CliError> {
    if how.no_wait {
        return Ok(());
    }
    let (goal, seconds) = match how.wait {
        Some(seconds) => (goal, seconds),
        // A job may take longer than any default timeout.
        None => (goal.promptly().until_job_runs(), DEFAULT_SECONDS),
    };
    let began = Instant::now();
    let print = |line: String| eprintln!("{line}");
    let exists = observing(client, name, goal, seconds, pace, |_| (), print).await?;
    if exists {
        eprintln!("{label}done after {:.1} s", began.elapsed().as_secs_f64());
    }
    Ok(())
}

/// Polls the agent at this `pace` until the goal is reached, and passes each view to `observe` and each new status line to
/// `report`. Returns whether the agent still exists.
pub(crate) async fn observing(
    client: &Client,
    name: &str,
    mut goal: Goal,
    seconds: u64,
    pace: &Pace,
    observe: impl Fn(&AgentView),
    report: impl Fn(String),
) -> Result<bool, CliError> {
    let (began, mut shown, mut room) = (Instant::now(), BTreeMap::new(), RoomWatch::default());
    let mut placed = BTreeMap::new();
    let left = || Duration::from_secs(seconds).saturating_sub(began.elapsed());
    let mut poller = pace.join().await;
    while let Some(agent) = look(client, name, left()).await? {
        observe(&agent);
        for replica in &agent.replicas {
            let since = *placed
                .entry((replica.ordinal, replica.epoch))
                .or_insert_with(Instant::now);
            let line = progress(&agent, replica, since.elapsed());
            if shown.get(&replica.ordinal) != Some(&line) {
                report(escaped(&line).into_owned());
                shown.insert(replica.ordinal, line);
            }
        }
        if goal.is_reached(&agent, began.elapsed())? {
            if let Some(notice) = goal.probation(&agent) {
                report(notice);
            }
            return Ok(true);
        }
        // Not through `report`, which may hold its lines back.
        if let Some(notice) = goal.settling(&agent) {
            eprintln!("{notice}");
        }
        room.check(client, &agent).await?;
        if began.elapsed().as_secs() >= seconds {
            let next = format!(
                "the change is still in progress: follow it with `quorate agent get {}`",
                agent.name
            );
            let unreachable = agent.replicas.iter().find(|replica| is_not_listening(replica));
            let reason = unreachable.map_or(agent.reason.as_str(), |replica| replica.reason.as_str());
            return Err(CliError::local(
                format!(
                    "the change of {} is not done after {seconds} s: {reason}",
                    agent.name
                ),
                next,
            ));
        }
        poller.pause(left()).await;
    }
    goal.after_removal(name).map(|()| false)
}

/// Whether the runner reports that an exposed replica has started and cannot be reached.
pub(crate) fn is_not_listening(replica: &ReplicaView) -> bool {
    replica.state == AgentState::Starting && replica.not_listening
}

/// The status line of a replica that has been placed for `age`. It names the generation unless that is the only one.
pub(super) fn progress(agent: &AgentView, replica: &ReplicaView, age: Duration) -> String {
    let runs = replica.generation.filter(|_| agent.generation > 1);
    let runs = runs.map_or_else(String::new, |generation| format!(" (generation {generation})"));
    let (name, ordinal, state) = (&agent.name, replica.ordinal, word(&replica.state));
    let reason = match is_not_listening(replica) {
        true if age < USUAL_STARTUP => "waiting for it to listen",
        true => "still waiting for it to listen; `quorate agent get` shows where",
        false => replica.reason.as_str(),
    };
    format!("{name}/{ordinal} {state}{runs}: {}", for_people(reason))
}

/// Finds out when a replica fits nowhere.
#[derive(Default)]
pub(super) struct RoomWatch {
    hopeless_since: Option<Instant>,
}

impl RoomWatch {
    /// # Errors
    /// What containers say, once none has fitted for a while and no pool is growing.
    pub(super) async fn check(&mut self, client: &Client, agent: &AgentView) -> Result<(), CliError> {
        let since = self.hopeless_since.take().unwrap_or_else(Instant::now);
        let frees_room = agent
            .replicas
            .iter()
            .any(|replica| replica.state == AgentState::Stopping);
        if let Some(obstacle) = agent
            .rollout
            .as_ref()
            .and_then(|rollout| rollout.obstacle.as_ref())
        {
            // Replicas that are being replaced may still make room.
            let is_calm = !frees_room && !is_pool_growing(client, agent).await;
            self.hopeless_since = is_calm.then_some(since);
            if !is_calm || since.elapsed() < HOPELESS {
                return Ok(());
            }
            let name = &agent.name;
            return Err(CliError::local(
                format!(
                    "the rollout of agent {name} is blocked, so an old replica keeps running: {obstacle}"
                ),
                format!(
                    "the rollout continues if this is resolved before its deadline; see `quorate agent explain {name}`, \
                     or update the agent again"
                ),
            ));
        }
        if agent.counts.pending + agent.counts.unschedulable == 0
            || frees_room
            || is_pool_growing(client, agent).await
        {
            return Ok(());
        }
        let (name, page) = (
            &agent.name,
            Page {
                limit: Some(5),
                ..Page::default()
            },
        );
        // Before the verdicts are read, so that they include an inspection that has just arrived.
        let is_late = since.elapsed() >= HOPELESS;
        if is_late && inspection::is_pending(client, since).await {
            self.hopeless_since = Some(since);
            return Ok(());
        }
        let verdicts = match client.explain_agent(name, &page).await {
            Err(error) if error.is_passing() => return Ok(()),
            explained => explained?.items,
        };
        self.hopeless_since = verdicts.iter().all(|one| !one.fits).then_some(since);
        if self.hopeless_since.is_none() || !is_late {
            return Ok(());
        }
        if agent.spec.image.is_some() {
            return Err(CliError::local(
                format!("no container can run agent {name}: {}", agent.reason),
                "the agent will be placed as soon as a container fits; `quorate pool ls` shows the pool of its image",
            ));
        }
        let lines = verdicts
            .iter()
            .filter_map(|one| Some(format!("\n  {}: {}", one.container_name.as_ref()?, one.verdict)));
        Err(CliError::local(
            format!("no container can run agent {name}{}", lines.collect::<String>()),
            format!(
                "the agent will be placed as soon as a container fits; `quorate agent explain {name}` shows all containers"
            ),
        ))
    }
}

/// Whether a pool that could take the agent is adding containers. The pool of its `image` may not have been created yet.
async fn is_pool_growing(client: &Client, agent: &AgentView) -> bool {
    let Ok(pools) = client.pools(&Page::default()).await else {
        return false;
    };
    let image = agent.spec.image_key();
    let usable = pools.items.iter().filter(|pool| {
        pool.state != PoolState::Deleting && pool.spec.is_for_image().then(|| pool.spec.image_key()) == image
    });
    let states: Vec<_> = usable.map(|pool| pool.state).collect();
    states.contains(&PoolState::Growing) || (image.is_some() && states.is_empty())
}
