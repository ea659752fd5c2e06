//! Planned changes during long answers, of an HTTP service and of a keyed agent.

use std::{collections::BTreeMap, time::Duration};

use anyhow::{Result, ensure};
use quorate_client::{AgentAction, Condition};
use quorate_model::RolloutState;
use tokio::time::sleep;

use super::stage::{CHAT, MACHINES, SITE, Stage};
use crate::{
    cluster::MEMBERS,
    figure::Figure,
    hub::{until, until_within},
};

const AGENTS: [&str; 2] = [SITE, CHAT];

/// The time between two calls. They go to the agents in turn.
const PERIOD: Duration = Duration::from_millis(500);

/// The longest wait for a rollout or a drain, in which several replicas may finish their answers in turn.
const PATIENCE: Duration = Duration::from_secs(600);

#[derive(Debug, Clone, Copy)]
pub enum Change {
    Managers,
    Workers,
    Update,
    ScaleDown,
}

impl Change {
    pub const ALL: [Self; 4] = [Self::Managers, Self::Workers, Self::Update, Self::ScaleDown];

    fn description(self) -> &'static str {
        match self {
            Self::Managers => "managers restart in turn",
            Self::Workers => "workers are drained and restart in turn",
            Self::Update => "an update",
            Self::ScaleDown => "a scale-down",
        }
    }

    /// Makes the change while answers of `seconds` are in flight.
    pub async fn measure(self, stage: &mut Stage, seconds: u32) -> Result<[Figure; 3]> {
        let gateways = stage.gateways.clone();
        let work = async {
            await_handlers(stage).await?;
            match self {
                Self::Managers => restart_managers(stage).await,
                Self::Workers => restart_workers(stage).await,
                Self::Update => update(stage).await,
                Self::ScaleDown => scale_down(stage).await,
            }
        };
        let calls = gateways.call_during((&AGENTS, seconds), PERIOD, work).await?;
        let what = format!("{}, responses of {seconds} s", self.description());
        if let Some(error) = calls.errors.first() {
            eprintln!("{what}: the first failed call: {error:#}");
        }
        Ok([
            Figure::new(format!("{what}: calls"), "", None).with(calls.count() as f64),
            Figure::new(format!("{what}: failed calls"), "", Some(0.0)).with(calls.errors.len() as f64),
            Figure::new(format!("{what}: handlers run twice"), "", Some(0.0))
                .with(repeated(&stage.starts()?) as f64),
        ])
    }
}

/// The number of calls whose handler started more than once.
fn repeated(starts: &str) -> usize {
    let mut counts = BTreeMap::<_, usize>::new();
    for (_, call) in starts.lines().filter_map(|line| line.split_once(' ')) {
        *counts.entry(call).or_default() += 1;
    }
    counts.into_values().filter(|count| *count > 1).count()
}

/// Waits until each replica has started a handler, so that the change cannot miss them.
async fn await_handlers(stage: &Stage) -> Result<()> {
    until("the start of a handler on each replica", async || {
        let starts = stage.starts()?;
        for replica in AGENTS
            .iter()
            .flat_map(|agent| [1, 2].map(|ordinal| format!("{agent}/{ordinal}")))
        {
            ensure!(starts.contains(&replica), "{replica} has none");
        }
        Ok(())
    })
    .await
}

async fn restart_managers(stage: &mut Stage) -> Result<()> {
    for member in 0..MEMBERS {
        // Lets calls reach every manager, including the one that has just started.
        sleep(Duration::from_secs(4)).await;
        stage.cluster.stop(member).await;
        stage.cluster.restart(member).await?;
    }
    Ok(())
}

async fn restart_workers(stage: &mut Stage) -> Result<()> {
    for (machine, name) in MACHINES.into_iter().enumerate() {
        stage.api.drain_container(name, Default::default()).await?;
        until_within(PATIENCE, "a drain", async || {
            let container = stage.api.container(name).await?;
            ensure!(
                container.agents == 0,
                "{name} is not empty: {:?}",
                container.drain
            );
            Ok(())
        })
        .await?;
        stage.restart_runner(machine).await?;
        stage.api.undrain_container(name).await?;
    }
    Ok(())
}

async fn update(stage: &Stage) -> Result<()> {
    for agent in AGENTS {
        let spec = stage.spec(agent, 2)?;
        stage
            .api
            .change_agent(agent, AgentAction::Update(&spec), Condition::Any)
            .await?;
    }
    until_within(PATIENCE, "the rollouts", async || {
        for agent in AGENTS {
            let state = stage.api.agent(agent).await?.rollout.map(|rollout| rollout.state);
            ensure!(state == Some(RolloutState::Done), "that of {agent} is {state:?}");
        }
        Ok(())
    })
    .await
}

async fn scale_down(stage: &Stage) -> Result<()> {
    let placed = async || {
        let [first, second] = MACHINES;
        anyhow::Ok(stage.api.container(first).await?.agents + stage.api.container(second).await?.agents)
    };
    let before = placed().await?;
    for agent in AGENTS {
        stage
            .api
            .change_agent(agent, AgentAction::Scale(1), Condition::Any)
            .await?;
    }
    until_within(PATIENCE, "the scale-down", async || {
        let now = placed().await?;
        ensure!(
            now + AGENTS.len() == before,
            "{now} of {before} replicas are left"
        );
        Ok(())
    })
    .await
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    #[ignore = "make test-system: benchmarks"]
    fn a_handler_is_repeated_on_any_replica() {
        assert_eq!(repeated("chat/1 60/a\nchat/1 60/b\n"), 0);
        assert_eq!(
            repeated("chat/1 60/a\nchat/2 60/a\nchat/2 60/a\nsite/1 60/b\nsite/1 60/b\n"),
            2
        );
    }
}
