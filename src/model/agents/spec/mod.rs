//! An agent's spec: what to run, where, and how.

mod comparison;
mod size;
pub(crate) mod validation;

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};
use utoipa::{
    ToSchema,
    openapi::{ArrayBuilder, ObjectBuilder, Type, schema::SchemaType},
};

use crate::{
    Affinity, AgentKind, Autoscale, BundleId, Bundles, CheckpointPolicy, Constraints, ContainerSpec,
    Dependency, DisconnectPolicy, Expose, FilesPolicy, Handover, HealthCheck, Injection, InputKey, Labels,
    LastDeploy, Link, LocalApi, Name, OutputPolicy, ProcessSignal, Resources, RestartPolicy, Schedule,
    Strategy, UpdatePolicy, UploadedImage,
    encoding::named::named,
    hub::{Allow, KeyPolicy, MailboxPolicy, RetryPolicy, TopicPattern},
};

/// An agent's spec: what to run, and how.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(remote = "Self", deny_unknown_fields)]
pub struct AgentSpec {
    /// The agent's name, which must be unique among agents.
    pub name: Name,
    /// The program to run: a path inside the container, or a name on the container's `PATH`. It is required unless `image` is
    /// set. If it is empty, the image's entry point runs, and `args` replace the image's default command.
    #[serde(default)]
    #[schema(max_length = 8192)]
    pub command: String,
    /// The program's arguments.
    #[serde(default)]
    #[schema(max_items = 256)]
    pub args: Vec<String>,
    /// Environment variables, added to those of the container. The value of one from an environment file is a reference to a secret.
    #[serde(default)]
    pub env: BTreeMap<String, String>,
    /// The working directory. With `bundles`, it is relative to the code's directory, which is also the default. Otherwise it
    /// defaults to that of the container or, if it has none, to a directory of the agent's own.
    #[serde(default)]
    #[schema(max_length = 8192)]
    pub working_dir: Option<String>,
    /// The user to run as, by name or numeric id. Defaults to a separate user for this agent.
    #[serde(default)]
    #[schema(min_length = 1, max_length = 64, pattern = "^[A-Za-z0-9._-]+$")]
    pub user: Option<String>,
    /// Labels, for use in selectors.
    #[serde(default)]
    pub labels: Labels,
    /// The resources that the agent needs. Only containers with this much free capacity are considered. The memory value is also
    /// a limit, and so is the CPU value if the runner has a cgroup.
    #[serde(default)]
    pub resources: Resources,
    /// A label selector that containers must match, such as `zone=a,gpu`. It can also refer to what a runner declares or detects:
    /// `capability/gpu`, `interpreter/python3>=3.11`, `cap.gpu>=1`.
    #[serde(default)]
    pub constraints: Constraints,
    /// The number of replicas, or their maximum with `autoscale`. To run none, stop the agent.
    #[serde(default = "default_replicas")]
    #[schema(default = default_replicas, minimum = 1, maximum = 1000)]
    pub replicas: u32,
    /// The strategy for choosing a container.
    #[serde(default)]
    pub strategy: Strategy,
    /// What happens when the process exits.
    #[serde(default)]
    pub restart: RestartPolicy,
    /// How the agent is replaced when its container is unreachable.
    #[serde(default)]
    pub on_disconnect: DisconnectPolicy,
    /// Seconds between the stop signal and SIGKILL.
    #[serde(default = "default_grace")]
    #[schema(default = default_grace, maximum = 3600)]
    pub stop_grace_seconds: u64,
    /// The signal that tells the process to stop.
    #[serde(default)]
    pub stop_signal: ProcessSignal,
    /// Whether the agent is a long-running service or a job that runs to completion.
    #[serde(default)]
    pub kind: AgentKind,
    /// The time limit, in seconds. When it is reached, the process is stopped and fails with exit code 124. 0 means no limit.
    #[serde(default)]
    #[schema(maximum = 31536000)]
    pub timeout_seconds: u32,
    /// Do not inherit the container's environment variables, except `PATH`.
    #[serde(default)]
    pub clean_env: bool,
    /// The configs to pass to the agent.
    #[serde(default)]
    #[schema(max_items = 32)]
    pub configs: Vec<Injection>,
    /// The secrets to pass to the agent.
    #[serde(default)]
    #[schema(max_items = 32)]
    pub secrets: Vec<Injection>,
    /// How the agent connects to its local API.
    #[serde(default)]
    pub local_api: LocalApi,
    /// The health check. Without one, the agent is healthy as long as its process is running.
    #[serde(default)]
    pub health: Option<Box<HealthCheck>>,
    /// The agent is considered stuck and is restarted after this many seconds without output, a heartbeat or a report that it is
    /// busy. 0 disables this check.
    #[serde(default)]
    #[schema(maximum = 31536000)]
    pub progress_seconds: u32,
    /// What happens to output in excess of 1 MiB per second.
    #[serde(default)]
    pub output: OutputPolicy,
    /// The ports that the agent listens on. Agents that use the same port are never placed in the same container.
    #[serde(default)]
    #[schema(schema_with = ports_schema)]
    pub ports: Vec<u16>,
    /// The replicas that the agent should preferably be placed near.
    #[serde(default)]
    #[schema(max_items = 32)]
    pub affinity: Vec<Affinity>,
    /// The replicas that the agent must never be placed near.
    #[serde(default)]
    #[schema(max_items = 32)]
    pub anti_affinity: Vec<Affinity>,
    /// The topology domain across which replicas are spread evenly: `container`, `engine`, or a label key such as `zone`.
    #[serde(default)]
    #[schema(min_length = 1, max_length = 128, pattern = "^[A-Za-z0-9._/-]+$")]
    pub spread: Option<String>,
    /// The scheduling priority. Agents with a higher priority are placed first, and may preempt those with a lower one.
    #[serde(default)]
    #[schema(maximum = 65535)]
    pub priority: u16,
    /// Whether the agent may be preempted even if it is exclusive and has no checkpoint.
    #[serde(default)]
    pub preemptible: bool,
    /// How this spec is rolled out to replace the previous one, and how many replicas are moved at a time.
    #[serde(default)]
    pub update: Option<UpdatePolicy>,
    /// When checkpoints are requested from the agent, and how many are retained.
    #[serde(default)]
    pub checkpoint: Option<CheckpointPolicy>,
    /// How a replica is handed over during a migration.
    #[serde(default)]
    pub handover: Handover,
    /// Whether replicas move to even out the load: `true` by themselves, `false` never, not even to restore `spread`. By default,
    /// `at_least_once` replicas move by themselves, and exclusive ones when a rebalance is requested.
    #[serde(default)]
    pub rebalance: Option<bool>,
    /// The topics that the agent subscribes to.
    #[serde(default)]
    #[schema(max_items = 256)]
    pub subscribe: Vec<TopicPattern>,
    /// What the agent may send to, call and read in addition to the defaults.
    #[serde(default)]
    pub allow: Option<Box<Allow>>,
    /// The limits and retry settings of the agent's mailboxes.
    #[serde(default)]
    pub mailbox: Option<Box<MailboxPolicy>>,
    /// The uploaded code and dependencies that the agent runs. `quorate deploy` sets this field.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub bundles: Option<Box<Bundles>>,
    /// The container image to run in, such as `python:3-slim`. Quorate creates and removes the containers, within the cluster's
    /// image policy.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schema(min_length = 1, max_length = 256, pattern = "^[A-Za-z0-9][A-Za-z0-9._/:@-]*$")]
    pub image: Option<String>,
    /// The digest that `image` had when it was deployed. The managers set it. To choose a digest, write it in `image`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schema(pattern = "^sha256:[0-9a-f]{64}$")]
    pub image_digest: Option<String>,
    /// The bundles of an image that was built from a Dockerfile. `quorate deploy` sets this field.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub image_upload: Option<Box<UploadedImage>>,
    /// Whether the agent has keys, which are addressed as `AGENT@KEY`. Each key has its own state, timers and message order.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub keyed: bool,
    /// The limits on the agent's keys, state and timers.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub keys: Option<Box<KeyPolicy>>,
    /// The times at which a job runs. Without a schedule, it runs once when it is deployed.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub schedule: Option<Box<Schedule>>,
    /// A replica without messages, calls or a busy notice for this many seconds is stopped, until a message, a call or a timer
    /// wakes it. 0 disables sleep, or means 60 with `autoscale`.
    #[serde(default, skip_serializing_if = "is_zero")]
    #[schema(maximum = 31536000)]
    pub sleep_after_seconds: u32,
    /// Keeps only as many replicas awake as the agent's messages and calls need.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub autoscale: Option<Autoscale>,
    /// Publishes the agent on the gateway, for browsers, webhooks, and MCP and A2A clients.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub expose: Option<Box<Expose>>,
    /// How long a replica may finish its messages and calls before a planned change stops it, in seconds. The default is an hour for
    /// scale-down, sleep and rebalance. For updates and moves it is 120, or a changed `stop_grace_seconds`, if another replica can serve.
    /// For a job, it limits how long a drain waits for the job to finish.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schema(maximum = 86400)]
    pub drain_seconds: Option<u32>,
    /// When failed messages and timer firings are retried, and for how long.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub retry: Option<Box<RetryPolicy>>,
    /// Gives each replica of an agent with an `image` its own container, with host names, volumes and published ports.
    /// `quorate apply` sets this field for the services of a Compose file.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub container: Option<Box<ContainerSpec>>,
    /// The agents that must be ready before a replica is placed or replaced.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    #[schema(max_items = 32)]
    pub depends_on: Vec<Dependency>,
    /// Keeps the files that the program writes. The managers set it for a new exclusive agent, unless that has a standby, or a
    /// `checkpoint` without `directory`. An update or a rollback that omits it leaves it unchanged.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub files: Option<Box<FilesPolicy>>,
    /// Starts each replica of a job at most once per run. If it is interrupted, it fails with an unknown outcome. It is set for a
    /// job with `restart = never`. Any other interrupted job starts again.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub at_most_once: bool,
    /// Holds each response, message, acknowledgement and job result until the files that were written before it are saved. The
    /// program's own outgoing connections and the ports in `publish` are not held. An update or a rollback that omits it leaves it unchanged.
    /// If it is unset, `sync_by_default` decides.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub sync: Option<bool>,
    /// While `sync` is unset, the agent has it whenever it is exclusive and its files are saved. `sync` then also holds the direct
    /// connections to its `container`. The managers turn this on for a new agent, and an update or a rollback that omits it leaves it unchanged.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub sync_by_default: Option<bool>,
    /// Tells the next deployment which settings came from flags and updates. `quorate deploy`, `agent deploy` and `apply` set this
    /// field. An update that omits it leaves it unchanged, and viewers do not see it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub last_deploy: Option<Box<LastDeploy>>,
    /// Whether the agent and others with its name prefix may call and send to each other without `allow`, if none of them sets
    /// this to false. It is false for a new agent, which then trusts only its namespace and its deployment. An update or a rollback
    /// that omits it leaves it unchanged.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub trust_prefix: Option<bool>,
    /// The open ports. `publish_schema` has its description.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schema(schema_with = publish_schema)]
    pub publish: Option<Vec<u16>>,
    /// Sends the agent's calls and health checks to any server on its ports, even one that the agent has not started.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub any_listener: bool,
    /// The agents that it reaches over TCP, each through a port on its own loopback interface.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    #[schema(max_items = 32)]
    pub links: Vec<Link>,
    /// Only the next version knows it.
    #[cfg(feature = "planted")]
    #[serde(default, skip_serializing_if = "crate::next::Motto::is_none")]
    #[schema(ignore)]
    pub motto: crate::cluster::next::Motto,
}

named!(
    AgentSpec,
    omit & [
        "args",
        "env",
        "working_dir",
        "user",
        "labels",
        "resources",
        "constraints",
        "strategy",
        "restart",
        "on_disconnect",
        "stop_signal",
        "kind",
        "timeout_seconds",
        "clean_env",
        "configs",
        "secrets",
        "local_api",
        "health",
        "progress_seconds",
        "output",
        "ports",
        "affinity",
        "anti_affinity",
        "spread",
        "priority",
        "preemptible",
        "update",
        "checkpoint",
        "handover",
        "rebalance",
        "subscribe",
        "allow",
        "mailbox",
        "bundles",
        "image",
        "image_digest",
        "image_upload",
        "keyed",
        "keys",
        "schedule",
        "sleep_after_seconds",
        "autoscale",
        "expose",
        "drain_seconds",
        "retry",
        "container",
        "depends_on",
        "files",
        "at_most_once",
        "sync",
        "sync_by_default",
        "last_deploy",
        "trust_prefix",
        "publish",
        "any_listener",
        "links"
    ]
);

fn ports_schema() -> ArrayBuilder {
    let port = ObjectBuilder::new()
        .schema_type(Type::Integer)
        .minimum(Some(1))
        .maximum(Some(u16::MAX));
    let about = "The ports that the agent listens on. Agents that use the same port are never placed in the same container.";
    ArrayBuilder::new()
        .items(port)
        .max_items(Some(32))
        .description(Some(about))
}

fn publish_schema() -> ArrayBuilder {
    let about = "The entries of `ports` to which other hosts and users may connect directly. It needs the grant `publish`. It is empty for a \
        new agent, and an update that omits it closes all ports. Only an agent from before 0.5 lacks it, and has all its ports open.";
    let types = SchemaType::from_iter([Type::Array, Type::Null]);
    ports_schema().schema_type(types).description(Some(about))
}

fn default_replicas() -> u32 {
    1
}

pub(super) fn is_zero(number: &u32) -> bool {
    *number == 0
}

pub(super) fn default_grace() -> u64 {
    10
}

impl AgentSpec {
    /// The cluster version that the spec needs. An older manager would lose the fields that it does not know.
    pub fn since(&self) -> u16 {
        #[cfg(feature = "planted")]
        if !self.motto.is_none() {
            return crate::cluster::next::SINCE;
        }
        if self.mentions_files_of_v5()
            || self.last_deploy.is_some()
            || self.trust_prefix.is_some()
            || self.sync_by_default.is_some()
            || self.mentions_ports_of_v5()
            || self.retry.as_ref().is_some_and(|retry| retry.is_by_kind())
        {
            return 5;
        }
        if !self.env_secrets().is_empty() {
            return crate::SECRET_ENV_SINCE;
        }
        crate::Versions::FLOOR
    }

    /// Whether it uses a feature that runners before version 0.2 would ignore.
    pub fn needs_new_runner(&self) -> bool {
        self.bundles.is_some()
            || self.has_state_dir()
            || self.image.is_some()
            || self.mentions_keys()
            || self.sleeps()
            || self.expose.is_some()
    }

    /// Whether runners before version 0.3 cannot run it.
    pub fn needs_runner_0_3(&self) -> bool {
        self.checks_gateway_endpoint()
            || self.exposes_keys()
            || self.container.is_some()
            || !self.kept_files().is_empty()
    }

    /// Whether its checkpoint is a directory that the runner saves.
    pub fn has_state_dir(&self) -> bool {
        self.checkpoint.is_some_and(|policy| policy.directory)
    }

    /// The ids of its bundles.
    pub fn bundle_ids(&self) -> impl Iterator<Item = BundleId> {
        self.bundles.iter().flat_map(|bundles| bundles.ids())
    }

    /// Whether a process that ended by itself is started again.
    pub fn restarts_after(&self, success: bool) -> bool {
        match self.restart {
            RestartPolicy::Always => self.kind == AgentKind::Service,
            RestartPolicy::OnFailure => !success,
            RestartPolicy::Never => false,
        }
    }

    /// Whether two copies of a replica may act at once.
    pub fn may_overlap(&self) -> bool {
        self.on_disconnect == DisconnectPolicy::AtLeastOnce
    }

    /// The configs and secrets that it names.
    pub fn inputs(&self) -> impl Iterator<Item = (InputKey, &Injection)> {
        let configs = self
            .configs
            .iter()
            .map(|one| (InputKey::Config(one.name.clone()), one));
        configs.chain(
            self.secrets
                .iter()
                .map(|one| (InputKey::Secret(one.name.clone()), one)),
        )
    }
}
