//! A replica returns to a container that has its old directory, which may be current, outdated, or ahead of the latest save.
//!
//! A planned move restores over that directory in advance. Only a start or a failover has to decide whether to trust it, so the
//! faults use all three. The agent takes writes after each step.

use std::sync::Arc;

use anyhow::{Context, Result, ensure};
use quorate_client::types::{AgentView, ContainerView, CordonRequest, MigrateRequest};
use quorate_client::{AgentAction, Condition};
use quorate_model::{AgentState, ContainerState, MigrationStep};
use rand::seq::IndexedRandom;
use serde_json::json;
use tokio::time::{Instant, sleep};

use super::host::{self, Until};
use super::{LONGEST, POLL};
use crate::cluster::Runner;
use crate::nemesis::outage::effect;
use crate::nemesis::{Effect, NemesisContext};

/// One agent's way between two containers.
pub(super) struct Trip<'a> {
    ctx: &'a NemesisContext,
    agent: &'a str,
    home: Arc<Runner>,
    away: Arc<Runner>,
    /// For each return, whether the container still had the directory.
    cached: Vec<bool>,
    /// For each power cut, whether it lost unsynced data.
    dropped: Vec<bool>,
    violation: Option<String>,
    leader_due: bool,
}

impl<'a> Trip<'a> {
    pub async fn plan(ctx: &'a NemesisContext, agent: &'a str) -> Result<Self> {
        let home = host::host_of(ctx, agent).await;
        let others = Vec::from_iter(ctx.cluster.runners.iter().filter(|one| one.name != home.name));
        let away = ctx.chance(|chance| others.choose(chance).copied());
        Ok(Self {
            ctx,
            agent,
            away: Arc::clone(away.context("there is no second runner")?),
            home,
            cached: Vec::new(),
            dropped: Vec::new(),
            violation: None,
            leader_due: false,
        })
    }

    /// Uses a current directory, and then two outdated ones.
    pub async fn move_back_and_forth(mut self) -> Result<Effect> {
        let home = self.home.clone();
        let away = self.away.clone();
        self.restart().await?;
        self.migrate(&away).await?;
        self.note_cache(&home).await?;
        self.migrate(&home).await?;
        self.stop().await?;
        self.note_cache(&away).await?;
        self.start_on(&away).await?;
        Ok(self.effect())
    }

    /// Cuts the power wherever the directory may not have reached the disk.
    pub async fn move_through_reboots(mut self) -> Result<Effect> {
        let home = self.home.clone();
        let away = self.away.clone();
        self.migrate(&away).await?;
        self.cycle_power(&home).await?;
        self.note_cache(&home).await?;
        self.migrate(&home).await?;
        // The disk must have what the move has written over the old directory.
        self.reboot().await?;
        // The marker names the latest save, but the files may be older.
        self.stop().await?;
        self.cycle_power(&home).await?;
        self.note_cache(&home).await?;
        self.start_on(&home).await?;
        // A directory that is used again has unsaved writes again.
        self.restart().await?;
        self.reboot().await?;
        Ok(self.effect())
    }

    /// Fails over to an outdated directory, and then moves to the dead machine's, which may have writes that were lost.
    pub async fn fail_over_and_back(mut self) -> Result<Effect> {
        let home = self.home.clone();
        let away = self.away.clone();
        self.migrate(&away).await?;
        self.note_cache(&home).await?;
        let death = host::die(self.ctx, self.agent, Until::Served);
        let death = self.with_only(&home, death).await?;
        self.absorb(death);
        self.migrate(&away).await?;
        Ok(self.effect())
    }

    fn effect(self) -> Effect {
        let evidence = json!({
            "agent": self.agent, "runners": [self.home.name, self.away.name], "cached": self.cached, "dropped": self.dropped,
        });
        let in_effect = !self.cached.contains(&false) && !self.dropped.contains(&false);
        Effect {
            leader_due: self.leader_due,
            violation: self.violation,
            ..effect(in_effect, evidence)
        }
    }

    /// Adds the result of a power cut.
    fn absorb(&mut self, cut: Effect) {
        self.dropped.push(cut.in_effect);
        self.leader_due |= cut.leader_due;
        self.violation = self.violation.take().or(cut.violation);
    }

    async fn note_cache(&mut self, runner: &Runner) -> Result<()> {
        let id = self.ctx.cluster.client.agent(self.agent).await?.id;
        let marker = runner
            .dir()
            .join(format!("data/agents/replicas/{id}-1/state.json"));
        self.cached.push(marker.exists());
        Ok(())
    }

    async fn reboot(&mut self) -> Result<()> {
        let cut = host::reboot(self.ctx, self.agent).await?;
        self.absorb(cut);
        Ok(())
    }

    /// Reboots a machine on which the agent has no process.
    async fn cycle_power(&mut self, runner: &Runner) -> Result<()> {
        let client = &self.ctx.cluster.client;
        let before = client.container(&runner.name).await?.start_number;
        self.dropped.push(runner.cut_power().await?);
        runner.start().await?;
        // Until the managers miss its heartbeats, they would accept a move to the dead runner, and then undo it.
        let is_back = |view: ContainerView| view.start_number > before && view.state == ContainerState::Ready;
        while !client.container(&runner.name).await.is_ok_and(is_back) {
            sleep(POLL).await;
        }
        Ok(())
    }

    async fn change(&self, action: AgentAction<'_>) -> Result<()> {
        let client = &self.ctx.cluster.client;
        client.change_agent(self.agent, action, Condition::Any).await?;
        Ok(())
    }

    async fn restart(&self) -> Result<()> {
        let before = self.ctx.cluster.client.agent(self.agent).await?.epoch;
        self.change(AgentAction::Restart).await?;
        self.await_view("restart", |view| {
            view.epoch > before && view.state == AgentState::Running
        })
        .await?;
        self.await_writes().await
    }

    async fn stop(&self) -> Result<()> {
        self.change(AgentAction::Stop).await?;
        self.await_view("stop", |view| view.state == AgentState::Stopped)
            .await
    }

    async fn start_on(&self, runner: &Runner) -> Result<()> {
        let start = async {
            self.change(AgentAction::Start).await?;
            self.await_view(&format!("start on {}", runner.name), |view| {
                let container = view.container_name.as_ref();
                view.state == AgentState::Running
                    && container.is_some_and(|name| name.as_str() == runner.name)
            })
            .await
        };
        self.with_only(runner, start).await?;
        self.await_writes().await
    }

    async fn migrate(&self, to: &Runner) -> Result<()> {
        let client = &self.ctx.cluster.client;
        let request = MigrateRequest {
            replica: None,
            to: Some(to.name.parse()?),
        };
        let began = Instant::now();
        // A move is refused while its target boots.
        let id = loop {
            match client.migrate(self.agent, &request).await {
                Ok(started) => break started.id.to_string(),
                Err(error) if began.elapsed() > LONGEST => return Err(error.into()),
                Err(_) => sleep(POLL).await,
            }
        };
        let migration = loop {
            match client.migration(&id).await {
                Ok(migration) if migration.step.is_terminal() => break migration,
                _ => sleep(POLL).await,
            }
        };
        ensure!(
            migration.step == MigrationStep::Done,
            "{} did not move to {}: {}",
            self.agent,
            to.name,
            migration.reason
        );
        self.await_writes().await
    }

    /// Runs `work` while all other containers are cordoned.
    async fn with_only<T>(&self, runner: &Runner, work: impl Future<Output = Result<T>>) -> Result<T> {
        let cluster = &self.ctx.cluster;
        let others = Vec::from_iter(cluster.runners.iter().filter(|one| one.name != runner.name));
        let request = CordonRequest::default();
        for other in &others {
            let client = &cluster.client;
            client
                .cordon_container(&other.name, &request, Condition::Any)
                .await?;
        }
        let result = work.await;
        for other in &others {
            cluster
                .client
                .uncordon_container(&other.name, Condition::Any)
                .await?;
        }
        result
    }

    async fn await_view(&self, verb: &str, is_done: impl Fn(&AgentView) -> bool) -> Result<()> {
        let began = Instant::now();
        loop {
            let reason = match self.ctx.cluster.client.agent(self.agent).await {
                Ok(view) if is_done(&view) => return Ok(()),
                Ok(view) => view.reason,
                Err(error) => error.to_string(),
            };
            ensure!(
                began.elapsed() < LONGEST,
                "{} did not {verb}: {reason}",
                self.agent
            );
            sleep(POLL).await;
        }
    }

    /// The client audits a new process before it writes to it.
    async fn await_writes(&self) -> Result<()> {
        let streaks = &self.ctx.cluster.streaks;
        let is_served = streaks.await_success(&[self.agent], LONGEST).await;
        ensure!(is_served, "{} takes no writes", self.agent);
        Ok(())
    }
}
