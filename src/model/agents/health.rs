//! Health checks: how a runner finds out whether an agent is well.

use serde::{Deserialize, Serialize};
use utoipa::ToSchema;

use crate::encoding::named::named;

/// The kind of a health check.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(rename_all = "snake_case")]
pub enum CheckKind {
    /// Passes if `command` exits with code 0. The command runs with the same settings as the agent.
    Exec,
    /// Passes if a `GET` of `path` on loopback port `port` returns a status from 200 to 399.
    Http,
    /// Passes if loopback port `port` accepts a connection.
    Tcp,
    /// Passes if the agent has sent a heartbeat to its local API since the last check, or has reported that it is busy.
    Heartbeat,
    /// Passes once the agent has reported to its local API that it is ready.
    Ready,
}

/// A health check. A replica is `starting` until the check passes, and is restarted if the check fails too many times in a row.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(remote = "Self", deny_unknown_fields)]
pub struct HealthCheck {
    /// The kind of check.
    pub kind: CheckKind,
    /// For `exec`: the program and its arguments.
    #[serde(default)]
    #[schema(max_items = 256)]
    pub command: Vec<String>,
    /// For `http` and `tcp`: the port to connect to. An exposed agent may omit it, to check the port or socket that the gateway uses.
    #[serde(default)]
    #[schema(maximum = 65535)]
    pub port: u16,
    /// For `http`: the path to request. Defaults to `/`.
    #[serde(default)]
    pub path: Option<String>,
    /// The interval between checks, in seconds.
    #[serde(default = "number::<10>")]
    #[schema(default = 10, minimum = 1, maximum = 3600)]
    pub interval_seconds: u32,
    /// The timeout of a single check, in seconds.
    #[serde(default = "number::<5>")]
    #[schema(default = 5, minimum = 1, maximum = 3600)]
    pub timeout_seconds: u32,
    /// The number of consecutive failures after which the replica is restarted.
    #[serde(default = "number::<3>")]
    #[schema(default = 3, minimum = 1, maximum = 100)]
    pub failures: u32,
    /// The startup period, in seconds, during which failures are ignored. It ends early when the check first passes.
    #[serde(default = "number::<60>")]
    #[schema(default = 60, maximum = 3600)]
    pub grace_seconds: u32,
}

named!(HealthCheck, omit & ["command", "port", "path"]);

impl crate::AgentSpec {
    /// Whether its health check connects to where the gateway does. That needs a runner of version 0.3.
    pub(crate) fn checks_gateway_endpoint(&self) -> bool {
        let check = self.health.as_deref();
        check.is_some_and(|check| matches!(check.kind, CheckKind::Http | CheckKind::Tcp) && check.port == 0)
    }
}

/// A field's default.
const fn number<const N: u32>() -> u32 {
    N
}
