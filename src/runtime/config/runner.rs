//! The configuration of `quorate runner`.

use std::collections::BTreeMap;
use std::path::PathBuf;
use std::time::Duration;

use serde::{Deserialize, Serialize};

use crate::model::{EngineUrl, HostInfo, Labels, MAX_DECLARED, OWN_PREFIX, PROBE_PORT};

use super::values::duration;
use super::{Address, Layered, LogsConfig, Problems, SecretString, Size, machine_name};

/// Between looks at the container, at least.
const SHORTEST_LOOK: Duration = Duration::from_secs(1);

/// Where the ids of agents' own users may begin.
const FIRST_USER_IDS: std::ops::RangeInclusive<u32> = 1_000..=4_000_000_000;

/// All of a runner's configuration. `config/runner.toml` explains every key.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub struct RunnerConfig {
    /// Where the runner keeps its identity and its agents' files.
    pub data_dir: PathBuf,
    /// What people call the container. By default the machine's name, which in a container is the
    /// container's.
    pub name: String,
    /// The name of the machine that hosts the container. By default it is derived from the kernel's boot id.
    pub machine: Option<String>,
    /// Session addresses of managers; the runner uses one that answers.
    pub managers: Vec<Address>,
    /// A join token for runners, needed until the runner has joined.
    pub join_token: Option<SecretString>,
    /// A file with it.
    pub join_token_file: Option<PathBuf>,
    /// What the container can do that the runner can't find out.
    #[serde(default)]
    pub capabilities: Vec<String>,
    /// How often the runner looks at what its container has.
    #[serde(with = "duration")]
    pub assess_every: Duration,
    /// How long it lets its replicas move away when it is told to end; zero to stop them at once.
    #[serde(with = "duration")]
    pub drain_on_stop: Duration,
    /// The engine's id of the container that a manager has brought this runner into. Set by that manager.
    pub adopted: Option<String>,
    /// What else the container is: shown, selected by and used in constraints.
    #[serde(default)]
    pub labels: BTreeMap<String, String>,
    #[serde(default)]
    pub capacity: CapacityConfig,
    pub agents: AgentsConfig,
    #[serde(default)]
    pub engine: RunnerEngineConfig,
    #[serde(default)]
    pub probe: ProbeConfig,
    pub logs: LogsConfig,
}

/// `[capacity]`: what agents may use together, instead of what the runner finds.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct CapacityConfig {
    /// Thousandths of a processor.
    pub cpu_millis: Option<u64>,
    pub memory: Option<Size>,
    pub gpus: Option<u64>,
}

/// `[engine]`: the Docker Engine that this runner offers to the cluster.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct RunnerEngineConfig {
    /// The engine's Unix socket; no engine is offered when absent.
    pub socket: Option<PathBuf>,
}

impl RunnerEngineConfig {
    /// The engine's address, if there is a valid one.
    pub fn url(&self) -> Option<EngineUrl> {
        format!("unix://{}", self.socket.as_ref()?.to_str()?).parse().ok()
    }
}

/// `[agents]`: how far agents are kept apart from the runner and from each other.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct AgentsConfig {
    pub separation: SeparationLevel,
    /// Agents' own users have ids from this one on.
    pub first_user_id: u32,
    /// Control groups in which the runner may make one for each agent.
    pub cgroups: Vec<PathBuf>,
    /// Do not add agents' own users to the user database.
    #[serde(default)]
    pub unnamed_users: bool,
    /// Close agents' ports with an nftables table.
    pub firewall: bool,
    /// Print agents' output as JSON lines on the runner's standard output.
    #[serde(default)]
    pub print_output: bool,
}

/// How far agents are kept apart, where the runner may do it.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum SeparationLevel {
    /// Each agent has a user of its own, and no privileges.
    Users,
    /// They are the runner's user, without its privileges.
    Privileges,
    /// They may do whatever the runner may.
    None,
}

impl Default for AgentsConfig {
    fn default() -> Self {
        AgentsConfig {
            separation: SeparationLevel::Users,
            // Above what people have, and within what most user name spaces have.
            first_user_id: 40_000,
            cgroups: Vec::new(),
            unnamed_users: false,
            firewall: true,
            print_output: false,
        }
    }
}

/// `[probe]`: whether and how a runner that has not joined lets a scan find it.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct ProbeConfig {
    /// Where it waits; nowhere when absent.
    pub listen: Option<Address>,
    /// The fingerprint of the CA of the cluster that may let it in, for a runner without a join token.
    pub ca: Option<String>,
    /// Without both, it may follow whoever comes first.
    #[serde(default)]
    pub trust_first: bool,
}

impl RunnerConfig {
    /// Whether there is a join token, as far as configuration knows.
    pub fn has_join_token(&self) -> bool {
        self.join_token.is_some() || self.join_token_file.is_some()
    }
}

impl ProbeConfig {
    fn check(&self, has_token: bool, problems: &mut Problems) {
        let fingerprint = |text: &String| text.len() == 64 && text.bytes().all(|b| b.is_ascii_hexdigit());
        problems.require(
            self.ca.as_ref().is_none_or(fingerprint),
            "probe.ca",
            "must be the CA's fingerprint, 64 characters of 0-9 and a-f: the last part of any join token of the cluster",
        );
        let known = has_token || self.ca.is_some() || self.trust_first;
        problems.require(
            self.listen.is_none() || known,
            "probe.listen",
            "needs a join token or `probe.ca`, or anyone on the network could take over this runner; \
             set `probe.trust_first = true` to accept that risk",
        );
        problems.require(
            !(self.trust_first && self.ca.is_some()),
            "probe.trust_first",
            "conflicts with `probe.ca`: the runner trusts either any cluster or one specific cluster",
        );
    }
}

impl Default for RunnerConfig {
    fn default() -> Self {
        RunnerConfig {
            data_dir: "/var/lib/quorate/runner".into(),
            name: machine_name("runner"),
            machine: None,
            managers: vec![Address::new("127.0.0.1", 7402)],
            join_token: None,
            join_token_file: None,
            capabilities: Vec::new(),
            assess_every: Duration::from_secs(60),
            drain_on_stop: Duration::ZERO,
            adopted: None,
            labels: BTreeMap::new(),
            capacity: CapacityConfig::default(),
            agents: AgentsConfig::default(),
            engine: RunnerEngineConfig::default(),
            probe: ProbeConfig::default(),
            logs: LogsConfig::default(),
        }
    }
}

impl Layered for RunnerConfig {
    fn complete() -> Self {
        RunnerConfig {
            machine: Some("host-1".into()),
            join_token: Some(SecretString::new("qjt_")),
            join_token_file: Some("join.token".into()),
            capabilities: vec!["camera".to_owned()],
            adopted: Some("0123456789ab".into()),
            labels: [("*".to_owned(), String::new())].into(),
            capacity: CapacityConfig {
                cpu_millis: Some(4000),
                memory: Some(Size(8 << 30)),
                gpus: Some(2),
            },
            agents: AgentsConfig {
                cgroups: vec!["/sys/fs/cgroup/agents".into()],
                ..AgentsConfig::default()
            },
            engine: RunnerEngineConfig {
                socket: Some("/var/run/docker.sock".into()),
            },
            probe: ProbeConfig {
                listen: Some(Address::new("0.0.0.0", PROBE_PORT)),
                ca: Some("0".repeat(64)),
                trust_first: false,
            },
            ..Self::default()
        }
    }

    fn check(&self, problems: &mut Problems) {
        problems.require(
            !self.data_dir.as_os_str().is_empty(),
            "data_dir",
            "must not be empty",
        );
        super::check_name(&self.name, problems);
        problems.require(
            self.machine.as_deref().is_none_or(HostInfo::is_capability),
            "machine",
            "must be 1 to 64 characters of A-Z, a-z, 0-9, `.`, `_` and `-`",
        );
        problems.require(
            !self.managers.is_empty() || self.probe.listen.is_some(),
            "managers",
            "must name at least one manager's session address, unless `probe.listen` lets a scan find this runner",
        );
        for address in &self.managers {
            let fine = !address.is_unspecified() && address.port() != 0;
            problems.require(
                fine,
                "managers",
                format!("has {address}, which is not a connectable address"),
            );
        }
        let one = self.join_token.is_none() || self.join_token_file.is_none();
        problems.require(
            one,
            "join_token_file",
            "conflicts with `join_token`: set only one of them",
        );
        problems.require(
            self.capabilities.len() <= MAX_DECLARED,
            "capabilities",
            format!("has more than {MAX_DECLARED} entries"),
        );
        for name in self
            .capabilities
            .iter()
            .filter(|name| !HostInfo::is_capability(name))
        {
            let name: String = name.chars().take(80).collect();
            let rule = "use 1 to 64 characters of A-Z, a-z, 0-9, `.`, `_` and `-`";
            problems.require(false, "capabilities", format!("has `{name}`: {rule}"));
        }
        problems.require(
            self.assess_every >= SHORTEST_LOOK,
            "assess_every",
            "must be at least 1s",
        );
        if let Err(error) = Labels::new(self.labels.clone()) {
            problems.require(false, "labels", format!("is invalid: {error}"));
        }
        for key in self.labels.keys().filter(|key| key.starts_with(OWN_PREFIX)) {
            let why = format!(
                "has `{key}`: only operators, join tokens and engines can set labels that start with `{OWN_PREFIX}`"
            );
            problems.require(false, "labels", why);
        }
        problems.require(
            self.capacity.cpu_millis != Some(0),
            "capacity.cpu_millis",
            "must be at least 1",
        );
        problems.require(
            self.capacity.memory != Some(Size(0)),
            "capacity.memory",
            "must be at least 1",
        );
        problems.require(
            FIRST_USER_IDS.contains(&self.agents.first_user_id),
            "agents.first_user_id",
            "must be from 1000 to 4000000000: lower ids are reserved for the system",
        );
        problems.require(
            self.engine.socket.is_none() || self.engine.url().is_some(),
            "engine.socket",
            "must be an absolute path without spaces, such as `/var/run/docker.sock`",
        );
        self.probe.check(self.has_join_token(), problems);
        let id = |id: &str| (12..=64).contains(&id.len()) && id.bytes().all(|b| b.is_ascii_hexdigit());
        problems.require(
            self.adopted.as_deref().is_none_or(id),
            "adopted",
            "must be a Docker container id; managers set this key",
        );
        self.logs.check(problems);
    }
}
