//! Sleep and autoscaling: the settings in a spec, and the activity that runners report.

use std::time::Duration;

use serde::{Deserialize, Serialize};
use utoipa::ToSchema;

use crate::{
    Agent, AgentKind, AgentSpec, Desired, SpecError, agents::spec::validation::within, encoding::named::named,
};

/// The idle time of an agent that sets `autoscale` but not `sleep_after_seconds`.
const DEFAULT_IDLE_SECONDS: u32 = 60;

/// How many of an agent's replicas are awake. The maximum is the spec's `replicas`.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(remote = "Self", default, deny_unknown_fields)]
pub struct Autoscale {
    /// The number of replicas that never sleep. It must not exceed `replicas`.
    #[schema(maximum = 1000)]
    pub min: u32,
    /// The load that one replica should have: messages that wait or are being handled, plus calls in flight.
    #[schema(minimum = 1, maximum = 1000000)]
    pub target: u32,
}

named!(Autoscale, omit & []);

impl Default for Autoscale {
    fn default() -> Self {
        Self { min: 0, target: 10 }
    }
}

/// The activity of a process, as its runner measures it.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct ProcessActivity {
    /// The recent peak of its calls in flight.
    pub calls: u32,
    /// Whether it has announced that it is busy.
    pub busy: bool,
    /// Whether it has had no message, call or busy notice for [`AgentSpec::idle_time`].
    pub idle: bool,
}

impl AgentSpec {
    /// Whether its replicas may sleep.
    pub fn sleeps(&self) -> bool {
        self.sleep_after_seconds > 0 || self.autoscale.is_some()
    }

    /// How long a replica must be idle or surplus before it sleeps.
    pub fn idle_time(&self) -> Duration {
        Duration::from_secs(match self.sleep_after_seconds {
            0 => DEFAULT_IDLE_SECONDS.into(),
            seconds => seconds.into(),
        })
    }

    pub(crate) fn check_sleep(&self) -> Result<(), SpecError> {
        if self.sleeps() && self.kind == AgentKind::Job {
            return Err(SpecError::Rule(
                "a job cannot sleep or autoscale: remove `sleep_after` and `autoscale`, or make it a service",
            ));
        }
        let scale = self.autoscale.unwrap_or_default();
        within("sleep_after_seconds", self.sleep_after_seconds, 0..=31_536_000)?;
        within("autoscale.min", scale.min, 0..=self.replicas.into())?;
        within("autoscale.target", scale.target, 1..=1_000_000)
    }
}

impl Agent {
    /// Whether a message or a call would wake this replica. Its process may still be stopping.
    pub fn is_asleep(&self, ordinal: u32) -> bool {
        self.is_available(ordinal) && self.replica(ordinal).is_some_and(|replica| replica.asleep)
    }

    /// Whether this replica is either wanted or asleep.
    pub fn is_available(&self, ordinal: u32) -> bool {
        self.desired == Desired::Running
            && ordinal <= self.spec.replicas
            && self
                .replica(ordinal)
                .is_some_and(|replica| replica.ended.is_none())
    }
}
