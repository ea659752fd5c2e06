//! Agents with several replicas that are updated and scaled, and a secret that changes.
//!
//! Each replica writes down by itself when it acts, and with which spec and secret ([`crate::replica`]). One client at a time
//! changes an agent or the secret, so the changes of each have an order, but for those whose outcome is not known.

mod calls;
mod changes;
mod search;

use std::fs;
use std::os::unix::fs::PermissionsExt;
use std::path::Path;
use std::time::Duration;

use async_trait::async_trait;
use rand::seq::IndexedRandom;
use tokio::sync::Mutex;
use tokio::time::{Instant, sleep, timeout};

use self::calls::Rests;
use self::changes::{Agent, ROLES, Secret};
use self::search::{Answers, Files};
use super::client::{LastRead, Step, WorkloadClient, drive, read_at_the_end};
use super::containers::Lives;
use super::{AgentFiles, Pace, Workload, WorkloadContext};
use crate::beat;
use crate::checker::{self, Verdict};
use crate::history::History;

pub const NAME: &str = "rollouts";

/// Clients: two for each of three managers.
const CLIENTS: usize = 6;

/// Turns a second, at most. Roll-outs take their time, and more turns would only look at them more often.
const TURNS: f64 = 25.0;

/// Between two searches of the files. A runner removes what a placement has left, so a search at the end is not enough.
const SEARCH_EVERY: Duration = Duration::from_secs(8);

/// How long agents may take to come to rest at the end: a lease that has ended and a roll-out lie in it.
const REST_WITHIN: Duration = Duration::from_secs(40);

/// How long the last version of the secret may then take to reach all replicas.
const SECRET_WITHIN: Duration = Duration::from_secs(5);

/// The workload.
#[derive(Debug)]
pub struct Rollouts {
    agents: [Mutex<Agent>; ROLES.len()],
    secret: Mutex<Secret>,
    next_search: Mutex<Instant>,
    pace: Pace,
}

impl Default for Rollouts {
    fn default() -> Self {
        Self {
            agents: ROLES.map(|role| Mutex::new(Agent::new(role))),
            secret: Mutex::new(Secret::new()),
            next_search: Mutex::new(Instant::now()),
            pace: Pace::new(TURNS),
        }
    }
}

/// Replicas write into a directory of their own, so that other workloads do not take them for their agents.
fn own_files(ctx: &WorkloadContext) -> AgentFiles {
    AgentFiles {
        program: ctx.agent_files.program.clone(),
        lives: ctx.agent_files.lives.join(NAME),
    }
}

struct Changing<'a> {
    of: &'a Rollouts,
    agent_files: &'a AgentFiles,
    files: Files<'a>,
}

#[async_trait]
impl Step for Changing<'_> {
    async fn step(&self, client: &mut WorkloadClient) {
        self.of.pace.turn().await;
        // What is locked is in the hands of another client, which may be waiting for a manager that stands still.
        if let Ok(mut secret) = self.of.secret.try_lock() {
            secret.change_if_due(client).await;
        }
        if let Ok(mut next) = self.of.next_search.try_lock()
            && *next <= Instant::now()
        {
            self.files.read(client).await;
            *next = Instant::now() + SEARCH_EVERY;
        }
        let all: Vec<_> = ROLES.iter().zip(&self.of.agents).collect();
        if let Some((role, agent)) = all.choose(&mut client.rng).copied() {
            let rests = calls::look(client, role.name).await;
            if let Ok(mut agent) = agent.try_lock() {
                agent.change_if_due(client, self.agent_files, rests).await;
            }
        }
    }
}

/// Waits until no replica that acts has another version of the secret than one of these.
async fn delivered(dir: &Path, versions: &[u64]) {
    loop {
        if let (Ok(now), Ok(all)) = (beat::now(), beat::lives(dir)) {
            let acting = all.values().filter_map(|lives| lives.last());
            let acting = acting.filter(|life| life.acts(now));
            let mut held = acting.filter_map(|life| life.holdings);
            if held.all(|held| held.file == 0 || versions.contains(&held.file)) {
                return;
            }
        }
        sleep(Duration::from_millis(100)).await;
    }
}

#[async_trait]
impl Workload for Rollouts {
    fn name(&self) -> &'static str {
        NAME
    }

    async fn run(&self, ctx: WorkloadContext) {
        let agent_files = own_files(&ctx);
        // Each agent may have a user of its own.
        let made = fs::create_dir(&agent_files.lives)
            .and_then(|()| fs::set_permissions(&agent_files.lives, fs::Permissions::from_mode(0o1777)));
        if let Err(error) = made {
            return eprintln!("error: a directory for the lives of replicas can't be made: {error}");
        }
        let changing = Changing {
            of: self,
            agent_files: &agent_files,
            files: Files(&ctx.places),
        };
        drive(&ctx, NAME, CLIENTS, &changing).await;
    }

    async fn final_reads(&self, ctx: WorkloadContext) {
        let lives = own_files(&ctx).lives;
        let agents = ROLES.map(|role| Rests(role.name, &lives));
        let versions = self.secret.lock().await.possible.clone();
        // The checkers tell what did not come in time. The rest is wanted all the same.
        let _ = timeout(REST_WITHIN, read_at_the_end(&ctx, NAME, &agents)).await;
        let _ = timeout(SECRET_WITHIN, delivered(&lives, &versions)).await;
        read_at_the_end(&ctx, NAME, &[Lives(&lives)]).await;
        // All managers are on this machine, so one search of the files is enough.
        let mut once = ctx.clone();
        once.endpoints.truncate(1);
        read_at_the_end(&once, NAME, &[Files(&ctx.places)]).await;
        read_at_the_end(&ctx, NAME, &[Answers]).await;
    }

    fn check(&self, history: &History) -> Vec<Verdict> {
        let kinds = ["update", "break", "scale", "put", "look"];
        vec![
            checker::enough::check(history, NAME, &kinds),
            checker::rollouts::exercised(history, NAME),
            checker::containers::one_at_a_time(history, NAME),
            checker::rollouts::converged(history, NAME),
            checker::rollouts::no_needless_restart(history, NAME),
            checker::rollouts::secret_delivered(history, NAME),
            checker::rollouts::canary_nowhere(history, NAME),
        ]
    }
}
