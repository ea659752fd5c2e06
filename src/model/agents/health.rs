//! Health checks: how a runner finds out whether an agent is well.

use serde::{Deserialize, Serialize};
use utoipa::ToSchema;

use crate::model::encoding::named::named;

/// What shows that an agent is well.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(rename_all = "snake_case")]
pub enum CheckKind {
    /// `command` exits with 0. It runs as the agent does.
    Exec,
    /// A `GET` of `path` at `port` on loopback is answered with 200 to 399.
    Http,
    /// `port` on loopback takes a connection.
    Tcp,
    /// The agent has sent its local API a heartbeat since the last check, or has said that it is busy.
    Heartbeat,
    /// The agent has told its local API once that it is ready.
    Ready,
}

/// A health check. A replica is `starting` until the check passes, and is restarted when it fails too often.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(remote = "Self", deny_unknown_fields)]
pub struct HealthCheck {
    /// What is checked.
    pub kind: CheckKind,
    /// For `exec`: the program and its arguments.
    #[serde(default)]
    #[schema(max_items = 256)]
    pub command: Vec<String>,
    /// For `http` and `tcp`.
    #[serde(default)]
    #[schema(maximum = 65535)]
    pub port: u16,
    /// For `http`; `/` when absent.
    #[serde(default)]
    pub path: Option<String>,
    /// Seconds between two checks.
    #[serde(default = "number::<10>")]
    #[schema(default = 10, minimum = 1, maximum = 3600)]
    pub interval_seconds: u32,
    /// Seconds after which one check has failed.
    #[serde(default = "number::<5>")]
    #[schema(default = 5, minimum = 1, maximum = 3600)]
    pub timeout_seconds: u32,
    /// How many checks in a row must fail.
    #[serde(default = "number::<3>")]
    #[schema(default = 3, minimum = 1, maximum = 100)]
    pub failures: u32,
    /// Seconds after the start in which failures do not count, until the check first passes.
    #[serde(default = "number::<60>")]
    #[schema(default = 60, maximum = 3600)]
    pub grace_seconds: u32,
}

named!(HealthCheck, omit & ["command", "port", "path"]);

/// A field's default.
const fn number<const N: u32>() -> u32 {
    N
}
