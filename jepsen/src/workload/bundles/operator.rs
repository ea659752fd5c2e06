//! The client that changes one agent, follows the result, and downloads its checkpoints and bundles.

use std::collections::BTreeSet;
use std::fs;
use std::sync::atomic::Ordering;
use std::time::Duration;

use anyhow::Result;
use quorate_archive::{Kind, unpack};
use quorate_client::types::MigrateRequest;
use quorate_client::{AgentAction, ClientError, Condition, Page, UploadError};
use quorate_model::{AgentState, error_chain};
use rand::RngExt;
use rand::seq::IndexedRandom;
use serde_json::{Value, json};
use tokio::task::spawn_blocking;
use tokio::time::{Instant, sleep};

use super::release::{self, edition_of};
use super::{Bundles, download, evidence, read};
use crate::history::{Notes, OpKind};
use crate::stateful::{self, Event};
use crate::workload::WorkloadContext;
use crate::workload::attempt::Outcome;
use crate::workload::client::{Ask, WorkloadClient};

/// The interval between two reads of the agent.
const POLL: Duration = Duration::from_millis(100);

/// How long a client waits for the effect of a change, before it makes the next one.
const SETTLES_WITHIN: Duration = Duration::from_secs(10);

/// The longest time for which a process runs undisturbed, in milliseconds. It is saved every second.
const MAX_DWELL: u64 = 1500;

#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Change {
    Deploy,
    Migrate,
    Rollback,
    Restart,
}

const ROUND: [Change; 5] = [
    Change::Deploy,
    Change::Migrate,
    Change::Deploy,
    Change::Rollback,
    Change::Restart,
];

pub struct Operator<'a> {
    workload: &'a Bundles,
    ctx: &'a WorkloadContext,
    client: WorkloadClient,
    agent: &'static str,
    /// The kinds of change that have been acknowledged.
    acknowledged: BTreeSet<Change>,
    /// The latest epoch that was seen running.
    epoch: u64,
    /// The version of the latest checkpoint that was downloaded.
    checkpoint: Option<u64>,
}

impl<'a> Operator<'a> {
    pub fn new(
        workload: &'a Bundles,
        ctx: &'a WorkloadContext,
        client: WorkloadClient,
        agent: &'static str,
    ) -> Self {
        Self {
            workload,
            ctx,
            client,
            agent,
            acknowledged: BTreeSet::new(),
            epoch: 0,
            checkpoint: None,
        }
    }

    /// Whether the checkers have something to judge.
    fn has_done_enough(&self) -> bool {
        self.checkpoint.is_some() && ROUND.iter().all(|change| self.acknowledged.contains(change))
    }

    /// Whether a change helps to have done enough. A rollback needs an earlier deploy.
    fn still_needs(&self, change: Change) -> bool {
        let lacks = |change| !self.acknowledged.contains(&change);
        self.checkpoint.is_none() || lacks(change) || change == Change::Deploy && lacks(Change::Rollback)
    }

    /// Makes changes until the run has ended and each kind was acknowledged.
    ///
    /// # Errors
    /// The harness cannot write its own files.
    pub async fn run(mut self) -> Result<()> {
        for change in ROUND.into_iter().cycle() {
            if self.ctx.stop.is_cancelled() {
                if self.has_done_enough() {
                    break;
                } else if !self.still_needs(change) {
                    continue;
                }
            }
            self.ctx.pace.turn().await;
            let (before, deadline) = (self.epoch, Instant::now() + SETTLES_WITHIN);
            if !self.change(change).await? {
                self.client.turn_to_next();
                self.observe().await;
                continue;
            }
            // Some changes are interrupted by the next one.
            let is_hasty = self.has_done_enough() && self.client.rng.random_bool(0.2);
            self.acknowledged.insert(change);
            if !is_hasty {
                while (self.observe().await != Some(AgentState::Running) || self.epoch == before)
                    && Instant::now() < deadline
                {}
                let until =
                    Instant::now() + Duration::from_millis(self.client.rng.random_range(0..MAX_DWELL));
                while Instant::now() < until && !self.ctx.stop.is_cancelled() {
                    self.observe().await;
                }
                self.read_checkpoint().await?;
            }
            if let Some(id) = self.workload.recent(self.agent).choose(&mut self.client.rng) {
                download(&mut self.client, id).await;
            }
        }
        Ok(())
    }

    /// Returns whether the change was acknowledged.
    async fn change(&mut self, change: Change) -> Result<bool> {
        Ok(match change {
            Change::Deploy => self.deploy().await?,
            Change::Migrate => {
                let (api, agent) = (self.client.manager().api.clone(), self.agent);
                let request = MigrateRequest::default();
                self.write("migrate", Value::Null, api.migrate(agent, &request))
                    .await
            }
            Change::Rollback => self.roll_back().await,
            Change::Restart => self.acknowledged.contains(&Change::Deploy) && self.restart().await,
        })
    }

    async fn write<T>(
        &mut self,
        f: &str,
        value: Value,
        request: impl Future<Output = Result<T, ClientError>>,
    ) -> bool {
        let answer = async {
            match request.await {
                Ok(_) => Outcome::ok(None, Notes::default()),
                Err(error) => Outcome::of_write(&error),
            }
        };
        self.client
            .call(Ask::new(f, self.agent, value), answer)
            .await
            .kind
            == OpKind::Ok
    }

    async fn act(&mut self, f: &str, value: Value, action: AgentAction<'_>) -> bool {
        let (api, agent) = (self.client.manager().api.clone(), self.agent);
        self.write(f, value, api.change_agent(agent, action, Condition::Any))
            .await
    }

    async fn deploy(&mut self) -> Result<bool> {
        let (api, agent) = (self.client.manager().api.clone(), self.agent);
        let edition = self.workload.editions.fetch_add(1, Ordering::Relaxed);
        let (program, evidence) = (self.ctx.agent_files.program.clone(), evidence(self.ctx));
        let prepared =
            spawn_blocking(move || release::prepare(&program, &evidence, agent, edition)).await??;
        for (path, blob) in &prepared.archives {
            let upload = async {
                api.upload_bundle(path, *blob, |_| {})
                    .await
                    .map_err(|error| match error {
                        UploadError::Request(error) => error,
                        other => ClientError::Setup(error_chain(&other)),
                    })
            };
            if !self.write("upload", json!(blob.id.to_string()), upload).await {
                return Ok(false);
            }
        }
        let request = async {
            match api
                .change_agent(agent, AgentAction::Update(&prepared.spec), Condition::Any)
                .await
            {
                Err(error) if error.code() == Some("not_found") => {
                    api.deploy_agent(&prepared.spec).await.map(drop)
                }
                other => other.map(drop),
            }
        };
        let is_deployed = self.write("deploy", json!(prepared.release), request).await;
        if is_deployed {
            self.workload.note_deploy(agent, &prepared.release);
        }
        Ok(is_deployed)
    }

    /// Rolls back to a random generation with other code than the current one.
    async fn roll_back(&mut self) -> bool {
        let (api, agent) = (self.client.manager().api.clone(), self.agent);
        let generations = async {
            let history = api.agent_history(agent).await?.items;
            let current = history.iter().find(|one| one.until.is_none());
            let current = current.and_then(|one| edition_of(&one.spec));
            let others = history.iter().filter(|one| edition_of(&one.spec) != current);
            Ok(others.map(|one| json!(one.generation)).collect())
        };
        let found = read(&mut self.client, "history", agent, generations).await.value;
        let others = found.as_ref().and_then(Value::as_array);
        match others.and_then(|all| all.choose(&mut self.client.rng)?.as_u64()) {
            Some(to) => {
                self.act("rollback", json!(to), AgentAction::Rollback(Some(to)))
                    .await
            }
            None => false,
        }
    }

    /// Stops the agent, so that its state is only in the checkpoint, and starts it again.
    async fn restart(&mut self) -> bool {
        let deadline = Instant::now() + SETTLES_WITHIN;
        let is_stopped = self.act("stop", Value::Null, AgentAction::Stop).await;
        while is_stopped && self.observe().await != Some(AgentState::Stopped) && Instant::now() < deadline {}
        // A stop with an unknown outcome may have taken effect, too. A start is rejected until the stop is complete.
        while !self.act("start", Value::Null, AgentAction::Start).await {
            self.client.turn_to_next();
            sleep(POLL).await;
        }
        is_stopped
    }

    /// Pauses, then reads the agent's state. If its current generation runs, the history gets the epoch and the edition.
    async fn observe(&mut self) -> Option<AgentState> {
        sleep(POLL).await;
        let (api, agent) = (self.client.manager().api.clone(), self.agent);
        let (mut state, epoch) = (None, &mut self.epoch);
        let view = async {
            let view = api.agent(agent).await?;
            state = Some(view.state);
            let mut replicas = view.replicas.iter();
            let Some(replica) = replicas
                .find(|one| one.state == AgentState::Running && one.generation == Some(view.generation))
            else {
                return Ok(json!({"state": view.state, "reason": view.reason}));
            };
            *epoch = replica.epoch;
            Ok(json!({"epoch": replica.epoch, "edition": edition_of(&view.spec)}))
        };
        if read(&mut self.client, "observe", agent, view).await.kind != OpKind::Ok {
            self.client.turn_to_next();
        }
        state
    }

    /// Downloads the latest checkpoint, if it is new, and adds its state to the evidence.
    async fn read_checkpoint(&mut self) -> Result<()> {
        let (api, agent) = (self.client.manager().api.clone(), self.agent);
        let (mut archive, known) = (None, &mut self.checkpoint);
        let latest = async {
            let latest = api.checkpoints(agent, &Page::default()).await?.items.pop();
            if let Some(latest) = latest.filter(|latest| Some(latest.version) > *known) {
                archive = Some(api.read_checkpoint(agent, &latest, |_| {}).await?);
                *known = Some(latest.version);
            }
            Ok(json!(*known))
        };
        read(&mut self.client, "checkpoint", agent, latest).await;
        let (Some(archive), evidence) = (archive, evidence(self.ctx)) else {
            return Ok(());
        };
        spawn_blocking(move || {
            let dir = evidence.with_file_name(agent);
            let unpacked = unpack(&archive[..], &dir, Kind::StateDirectory { owner: None });
            let count = unpacked.map_err(|error| error_chain(&error));
            let count = count.and_then(|()| stateful::inspect(&dir, agent));
            stateful::record(&evidence, agent, Event::Checkpoint(count))?;
            anyhow::Ok(fs::remove_dir_all(dir)?)
        })
        .await?
    }
}
