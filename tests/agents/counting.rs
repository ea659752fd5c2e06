//! Agents that count, and the one file in which all their processes tell what they did.

use std::{fs, os::unix::fs::PermissionsExt, path::PathBuf};

use quorate_client::types::{AgentView, MigrationView};
use quorate_model::{AgentState, MigrationCause, MigrationStep};
use serde_json::{Value, json};

use crate::stage::Stage;

/// The program of such an agent.
pub const COUNT: &str = "quorate example-agent --count --every 100 --evidence /shared/evidence";

/// One line of the evidence.
#[derive(Debug)]
pub struct EvidenceLine {
    pub epoch: u64,
    pub what: String,
    pub count: u64,
}

impl Stage {
    /// What its containers have as `/shared`.
    pub fn shared(&self) -> PathBuf {
        self.cluster.dir.path().join("shared")
    }

    /// Starts a container in which agents can count, with more options. A runner that ends is started again.
    pub async fn add_sharing(&mut self, name: &str, options: &str) {
        fs::create_dir_all(self.shared()).unwrap();
        let evidence = self.shared().join("evidence");
        fs::File::options()
            .create(true)
            .append(true)
            .open(&evidence)
            .unwrap();
        // Each agent is a user of its own.
        for (path, mode) in [(evidence, 0o666), (self.shared(), 0o755)] {
            fs::set_permissions(path, fs::Permissions::from_mode(mode)).unwrap();
        }
        let options = format!(
            "--init --volume {}:/shared -e HERE={name} {options}",
            self.shared().display()
        );
        let script = "while :; do quorate runner & echo $! >/tmp/runner; wait; done";
        self.add_running(name, &options, script).await;
    }

    /// Deploys an agent that counts, and waits until all its replicas run.
    pub async fn count(&self, name: &str, fields: Value) -> AgentView {
        self.deploy(name, &format!("exec {COUNT}"), fields).await;
        self.all_running(name).await
    }

    pub async fn all_running(&self, name: &str) -> AgentView {
        self.until(name, |agent| {
            agent.replicas.iter().all(|one| one.state == AgentState::Running)
        })
        .await
    }

    /// What the processes of a replica, such as `x/1`, have told.
    pub fn told(&self, replica: &str) -> Vec<EvidenceLine> {
        let text = fs::read_to_string(self.shared().join("evidence")).unwrap();
        let lines = text.split_inclusive('\n').filter(|line| line.ends_with('\n'));
        let told = lines.filter_map(|line| match line.split_whitespace().collect::<Vec<_>>()[..] {
            [name, epoch, what, count] if name == replica => Some(EvidenceLine {
                epoch: epoch.parse().unwrap(),
                what: what.into(),
                count: count.parse().unwrap(),
            }),
            _ => None,
        });
        told.collect()
    }

    /// Waits until an exclusive agent saves in a container. By its own evidence it never had two copies, and never lost a count.
    pub async fn counts_in(&self, name: &str, container: &str) {
        let (replica, before) = (format!("{name}/1"), self.told(&format!("{name}/1")).len());
        let agent = self.runs_in(name, container).await;
        let saves = async || {
            self.told(&replica)[before..]
                .iter()
                .any(|one| one.epoch == agent.epoch && one.what == "saved")
        };
        self.cluster.eventually(&format!("{name} saves"), saves).await;
        assert_one_copy_and_no_loss(&self.told(&replica));
    }

    pub async fn runs_in(&self, name: &str, container: &str) -> AgentView {
        self.until(name, |agent| {
            agent.state == AgentState::Running && agent.container_name.as_deref() == Some(container)
        })
        .await
    }

    /// The last migration of an agent, other than a failover.
    pub async fn migration(&self, name: &str) -> Option<MigrationView> {
        let all = self.client.migrations(&Default::default()).await.unwrap().items;
        all.into_iter()
            .find(|one| one.agent_name.as_str() == name && one.cause != MigrationCause::Failover)
    }

    /// Waits until that is at a step.
    pub async fn steps_to(&self, name: &str, step: MigrationStep) -> MigrationView {
        let is_there = async || {
            self.migration(name)
                .await
                .is_some_and(|one| one.step == step || one.step.is_terminal())
        };
        self.cluster
            .eventually(&format!("{name} is at {step:?}"), is_there)
            .await;
        let migration = self.migration(name).await.unwrap();
        assert_eq!(migration.step, step, "{migration:?}");
        migration
    }
}

pub fn assert_one_copy_and_no_loss(told: &[EvidenceLine]) {
    assert!(told.is_sorted_by_key(|one| one.epoch), "two copies: {told:?}");
    let mut saved = 0;
    for one in told {
        assert!(one.count >= saved, "{saved} was lost: {told:?}");
        if one.what == "saved" {
            saved = one.count;
        }
    }
}

/// A replica of this is healthy as soon as it runs.
pub fn unsettled(mut fields: Value) -> Value {
    fields["update"]["settle_seconds"] = json!(0);
    fields
}
