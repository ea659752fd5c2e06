//! Which agents there are, and when and how they and the secret are changed.

use std::ops::RangeInclusive;
use std::time::Duration;

use rand::RngExt;
use tokio::time::Instant;

use super::calls::{self, Write};
use crate::canary;
use crate::checker::rollouts::{Change, Injected};
use crate::history::OpKind;
use crate::workload::AgentFiles;
use crate::workload::client::WorkloadClient;

/// How many replicas an agent has.
const REPLICAS: RangeInclusive<u32> = 2..=4;

/// Seconds between two changes of an agent, at the least.
const AGENT_PAUSE: RangeInclusive<f64> = 0.5..=2.0;

/// Seconds between two versions of the secret.
const SECRET_PAUSE: RangeInclusive<f64> = 2.0..=5.0;

/// How long most changes wait for an agent to come to rest. The others do not wait, and so overtake a roll-out.
const PATIENCE: Duration = Duration::from_secs(5);

/// What an agent is there for.
#[derive(Debug, Clone, Copy)]
pub struct Role {
    pub name: &'static str,
    /// How it is given the secret.
    pub secret: Injected,
    /// What is done to it, in turn.
    writes: &'static [Write],
}

const fn role(name: &'static str, secret: Injected, writes: &'static [Write]) -> Role {
    Role { name, secret, writes }
}

/// The last two are never updated. A new secret replaces the replicas of one, and nothing may ever restart the other.
pub const ROLES: [Role; 5] = {
    use Write::{Break, Scale, Update};
    [
        role("rolled-1", Injected::File, &[Update, Break, Scale]),
        role("rolled-2", Injected::File, &[Break, Scale, Update]),
        role("rolled-3", Injected::File, &[Break, Update, Scale]),
        role("keyed", Injected::Variable, &[Scale]),
        role("scaled", Injected::Not, &[Scale]),
    ]
};

fn after(client: &mut WorkloadClient, seconds: RangeInclusive<f64>) -> Instant {
    Instant::now() + Duration::from_secs_f64(client.rng.random_range(seconds))
}

/// What clients remember of an agent.
#[derive(Debug)]
pub struct Agent {
    role: Role,
    deployed: bool,
    /// Whether it was ever seen at rest. Before that, a broken update would have nothing to go back to.
    has_run: bool,
    /// The last edition that was sent.
    edition: u64,
    replicas: u32,
    /// How many changes may have taken effect.
    turn: usize,
    due: Instant,
    /// From when the next change is made although the agent is not at rest.
    overdue: Instant,
}

impl Agent {
    pub fn new(role: Role) -> Self {
        Self {
            role,
            deployed: false,
            has_run: false,
            edition: 1,
            replicas: 3,
            turn: 0,
            due: Instant::now(),
            overdue: Instant::now(),
        }
    }

    /// Makes the next change, if it is time for that. `rests` says whether the agent was just seen at rest.
    pub async fn change_if_due(&mut self, client: &mut WorkloadClient, files: &AgentFiles, rests: bool) {
        self.has_run |= rests;
        if !self.deployed {
            return self.deploy(client, files).await;
        }
        if !self.has_run || Instant::now() < if rests { self.due } else { self.overdue } {
            return;
        }
        let write = self.role.writes[self.turn % self.role.writes.len()];
        let mut replicas = self.replicas;
        while write == Write::Scale && replicas == self.replicas {
            replicas = client.rng.random_range(REPLICAS);
        }
        let edition = (write != Write::Scale).then(|| {
            self.edition += 1;
            self.edition
        });
        let change = self.change(edition, replicas);
        let outcome = calls::change(client, files, self.role.name, write, change).await;
        if outcome.kind != OpKind::Fail {
            (self.turn, self.replicas) = (self.turn + 1, replicas);
            self.due = after(client, AGENT_PAUSE);
            self.overdue = self.due + PATIENCE * u32::from(client.rng.random_bool(0.7));
        }
    }

    async fn deploy(&mut self, client: &mut WorkloadClient, files: &AgentFiles) {
        let change = self.change(Some(self.edition), self.replicas);
        let outcome = calls::change(client, files, self.role.name, Write::Deploy, change).await;
        self.deployed = outcome.kind == OpKind::Ok || outcome.error.as_deref() == Some("already_exists");
    }

    fn change(&self, edition: Option<u64>, replicas: u32) -> Change {
        Change {
            edition,
            replicas,
            secret: self.role.secret,
        }
    }
}

/// What clients remember of the secret.
#[derive(Debug)]
pub struct Secret {
    /// The number of the last version that was sent.
    sent: u64,
    acknowledged: Option<u64>,
    /// The fingerprints of the versions that it may have now: the last acknowledged one, and those whose outcome is not known.
    pub possible: Vec<u64>,
    due: Instant,
}

impl Secret {
    pub fn new() -> Self {
        Self {
            sent: 0,
            acknowledged: None,
            possible: Vec::new(),
            due: Instant::now(),
        }
    }

    /// Puts the next version if it is time for that, and then one that has to be refused.
    pub async fn change_if_due(&mut self, client: &mut WorkloadClient) {
        if Instant::now() < self.due {
            return;
        }
        let value = self.next();
        let fingerprint = canary::fingerprint(value.as_bytes());
        match calls::put(client, value, false).await.kind {
            OpKind::Ok => {
                let before = self.acknowledged.replace(fingerprint);
                self.possible.retain(|version| Some(*version) != before);
                self.possible.push(fingerprint);
                self.due = after(client, SECRET_PAUSE);
                // The text of a refusal must not show what was sent, nor what is there.
                calls::put(client, self.next(), true).await;
            }
            OpKind::Fail => {}
            OpKind::Info | OpKind::Invoke => self.possible.push(fingerprint),
        }
    }

    fn next(&mut self) -> String {
        self.sent += 1;
        canary::version(self.sent)
    }
}
