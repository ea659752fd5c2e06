//! What a container can host, by whoever says it.

use serde::{Deserialize, Serialize};
use utoipa::ToSchema;

use crate::{Container, Resources, encoding::named::named};

/// Limits on a container's capacity that apply regardless of what its runner reports. Zero means no limit.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(remote = "Self")]
pub struct CapacityBounds {
    /// The limits set by an operator.
    #[serde(default)]
    pub operator: Resources,
    /// The limits set by the join token that the runner joined with.
    #[serde(default)]
    pub token: Resources,
}

named!(CapacityBounds, omit & ["operator", "token"]);

impl CapacityBounds {
    /// Without what a join token said.
    #[must_use]
    pub fn of_operator(self) -> Self {
        Self {
            token: Resources::default(),
            ..self
        }
    }
}

impl Resources {
    /// These bounds, and those of `other` where these have none.
    #[must_use]
    pub fn or(self, other: Self) -> Self {
        let either = |own: u64, other: u64| if own == 0 { other } else { own };
        Self {
            cpu_millis: either(self.cpu_millis, other.cpu_millis),
            memory_bytes: either(self.memory_bytes, other.memory_bytes),
            gpus: either(self.gpus, other.gpus),
        }
    }

    /// No more than `bound`, which is none where it is zero.
    #[must_use]
    pub fn at_most(self, bound: Self) -> Self {
        let least = |own: u64, bound: u64| if bound == 0 { own } else { own.min(bound) };
        Self {
            cpu_millis: least(self.cpu_millis, bound.cpu_millis),
            memory_bytes: least(self.memory_bytes, bound.memory_bytes),
            gpus: least(self.gpus, bound.gpus),
        }
    }
}

impl Container {
    /// What it can host in all: what its runner says, which may say anything, within all bounds.
    pub fn capacity(&self) -> Resources {
        let bounds = self.bounds;
        self.resources.at_most(bounds.token).at_most(bounds.operator)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_bound_lowers_and_never_raises_and_zero_is_none() {
        let of = |cpu_millis, memory_bytes| Resources {
            cpu_millis,
            memory_bytes,
            gpus: 0,
        };
        for (bound, left) in [
            (of(0, 0), of(4_000, 100)),
            (of(2_000, 0), of(2_000, 100)),
            (of(9_000, 7), of(4_000, 7)),
        ] {
            assert_eq!(of(4_000, 100).at_most(bound), left);
        }
    }
}
