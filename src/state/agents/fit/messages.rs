//! The messages and remedies for the filters that reject a container.

use std::fmt;

use super::FilterFailure;

const MIB: u64 = 1 << 20;

// A migration stores the texts of `Cordoned`, `Drained` and `DiskFull` as its failure: reword those through `Reasons`.
impl fmt::Display for FilterFailure<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::NotReady { state, reason } => {
                let state = format!("{state:?}").to_lowercase();
                write!(f, "is not ready ({state}): {reason}")
            }
            Self::Cordoned { reason: "" } => f.write_str("is cordoned"),
            Self::Cordoned { reason } => write!(f, "is cordoned: {reason}"),
            Self::Drained => f.write_str("is drained"),
            Self::Unhealthy => f.write_str(
                "is unhealthy: the engine's health check fails; see `docker inspect` for its output",
            ),
            Self::DiskFull => f.write_str("has a full disk"),
            Self::Reserved => f.write_str("is reserved for agents that name its image"),
            Self::OtherImage { image } => write!(f, "was not created for image `{image}`"),
            Self::OtherDigest => f.write_str("has another build of the image"),
            Self::OtherService => f.write_str("was created for other `container` settings"),
            Self::Dependency { agent, until } => write!(f, "waiting for agent `{agent}` to {}", until.verb()),
            Self::UserWithdrawn { user } => write!(f, "its namespace may no longer use the user `{user}`"),
            Self::Mismatch { term, .. } => write!(f, "does not match `{term}`"),
            Self::NoRoom { needs, free } => write!(f, "insufficient capacity: needs {needs}, {free} free"),
            Self::NoDiskRoom { needs, free } => write!(
                f,
                "has no room for the replica's files: they need {} MiB of disk, and {} MiB are available",
                needs.div_ceil(MIB),
                free / MIB
            ),
            Self::AntiAffinity { agent, by } => write!(f, "a replica of `{agent}` is in the same {by}"),
            Self::PortTaken { port } => write!(f, "another agent listens on port {port}"),
            Self::SameEngine => f.write_str(
                "shares its engine with another replica, and a container is being created elsewhere",
            ),
            Self::OutsideNamespace { selector } => {
                write!(
                    f,
                    "does not match `{selector}`, which the agent's namespace requires"
                )
            }
            Self::OtherNamespace => {
                f.write_str("belongs to a pool, and is reserved for another namespace's agents")
            }
            Self::UnsavedElsewhere => f.write_str("does not have the replica's unsaved state directory"),
            Self::AwaitsReboot => {
                f.write_str("does not have the replica's state directory, whose machine is reconnecting")
            }
            Self::RunnerBefore04 => f.write_str(
                "has a runner older than 0.4, which cannot read its saves or enforce `at_most_once`",
            ),
            Self::CannotKeepImage => {
                f.write_str("has a runner older than 0.5, which cannot keep changes to its image")
            }
            Self::CannotJoinParts => {
                f.write_str("has a runner older than 0.5, which cannot use `bundles.parts`")
            }
            Self::CannotCarryTcp => {
                f.write_str("has a runner older than 0.5, which cannot carry TCP connections")
            }
            Self::OpenPorts => f.write_str("cannot close ports, and has agents of another namespace"),
            Self::OldRunner => f.write_str("has a runner older than 0.2, which cannot run this spec"),
            Self::RunnerBefore03 => {
                f.write_str("has a runner older than 0.3, which needs `health.port` and cannot expose keys")
            }
        }
    }
}

impl FilterFailure<'_> {
    /// Merges the failure of another container into this one. Returns false, and changes nothing, if that came from another
    /// filter or another term of the constraints.
    pub fn merge(&mut self, other: &Self) -> bool {
        if let (Self::Mismatch { term, .. }, Self::Mismatch { term: another, .. }) = (&*self, other) {
            return term == another;
        }
        if let (Self::NoRoom { free, .. }, Self::NoRoom { free: more, .. }) = (&mut *self, other) {
            *free = free.larger_of(*more);
        }
        if let (Self::NoDiskRoom { free, .. }, Self::NoDiskRoom { free: more, .. }) = (&mut *self, other) {
            *free = (*free).max(*more);
        }
        std::mem::discriminant(self) == std::mem::discriminant(other)
    }

    /// What an operator can do about it.
    pub fn remedy(&self) -> &'static str {
        match self {
            Self::NotReady { .. } => "`quorate container ls` shows why they are not ready",
            Self::Cordoned { .. } => "run `quorate container uncordon` on one of them, or add a container",
            Self::Drained => "run `quorate container undrain` on one of them, or add a container",
            Self::Unhealthy => "`docker inspect` shows why the health check fails",
            Self::DiskFull | Self::NoDiskRoom { .. } => {
                "free up disk space on one of them, or add a container"
            }
            Self::Reserved => "add a container, or give the agent an `image`",
            Self::OtherImage { .. } | Self::OtherDigest | Self::OtherService | Self::SameEngine => {
                "`quorate pool ls` shows the pool of its image"
            }
            Self::Dependency { .. } => "`quorate agent get` shows the state of that agent",
            Self::UserWithdrawn { .. } => {
                "change the agent's `user`, or ask an admin to allow it again with `quorate namespace update --user`"
            }
            Self::Mismatch { term, .. } if is_found(term) => {
                "add a container with that capability, or change the agent's `constraints`"
            }
            Self::Mismatch { .. } => {
                "label a container with `quorate container label`, or change the agent's `constraints`"
            }
            Self::NoRoom { .. } => "add a container, stop another agent, or request less in `resources`",
            Self::AntiAffinity { .. } => {
                "add a container elsewhere, run fewer replicas, or change `anti_affinity`"
            }
            Self::PortTaken { .. } => "add a container, run fewer replicas, or change the agent's `ports`",
            Self::OutsideNamespace { .. } => {
                "an admin can label a container for the namespace, or change its selector with `quorate namespace update`"
            }
            Self::OtherNamespace => {
                "wait for a pool to add a container, or ask an admin to raise the pool's `max`"
            }
            Self::OpenPorts => "add a container for this namespace, or one that runs as root",
            Self::CannotKeepImage => "upgrade the managers' `adoption.binary`",
            Self::UnsavedElsewhere => "`quorate cluster health` names the container that has it",
            Self::AwaitsReboot => "wait: it moves within a few minutes if its container does not return",
            Self::OldRunner | Self::RunnerBefore03 | Self::CannotJoinParts | Self::CannotCarryTcp => {
                "upgrade the runner in one of them"
            }
            Self::RunnerBefore04 => {
                "upgrade the runner in one of them; a new agent that needs no files can have `--keep-files=false`"
            }
        }
    }

    /// The same of several containers, such as `2 are cordoned`.
    pub fn of_several(&self, n: usize) -> String {
        let (is, does, has) = if n == 1 {
            ("is", "does", "has")
        } else {
            ("are", "do", "have")
        };
        match self {
            Self::NotReady { .. } => format!("{n} {is} not ready"),
            Self::Cordoned { .. } => format!("{n} {is} cordoned"),
            Self::Drained => format!("{n} {is} drained"),
            Self::Unhealthy => format!("{n} {is} unhealthy"),
            Self::DiskFull => format!("{n} {has} a full disk"),
            Self::Reserved => format!("{n} {is} reserved for agents with an `image`"),
            Self::OtherImage { image } => format!("{n} {is} not for image `{image}`"),
            Self::OtherDigest => format!("{n} {has} another build of the image"),
            Self::OtherService => format!("{n} {has} other `container` settings"),
            Self::Dependency { .. } | Self::UserWithdrawn { .. } => self.to_string(),
            Self::Mismatch { term, .. } => format!("{n} {does} not match `{term}`"),
            Self::NoRoom { needs, free } => {
                let apart = if needs.fits(*free) {
                    ", not in one container"
                } else {
                    ""
                };
                format!("{n} {has} insufficient capacity (needs {needs}, at most {free} free{apart})")
            }
            Self::NoDiskRoom { needs, free } => format!(
                "{n} {has} no room for its files (they need {} MiB of disk, at most {} MiB available)",
                needs.div_ceil(MIB),
                free / MIB
            ),
            Self::AntiAffinity { agent, by } => format!("{n} {has} a replica of `{agent}` in the same {by}"),
            Self::PortTaken { port } => format!("{n} {has} port {port} in use"),
            Self::SameEngine => format!("{n} {is} on the engine of another replica"),
            Self::OutsideNamespace { selector } => {
                format!("{n} {does} not match the namespace's `{selector}`")
            }
            Self::OtherNamespace => format!("{n} {is} reserved for another namespace"),
            Self::UnsavedElsewhere => format!("{n} {does} not have its unsaved state directory"),
            Self::AwaitsReboot => {
                format!("{n} {does} not have its state directory, whose machine is reconnecting")
            }
            Self::RunnerBefore04 => format!(
                "{n} {has} a runner older than 0.4, which cannot keep its files or enforce `at_most_once`"
            ),
            Self::CannotKeepImage => {
                format!("{n} {has} a runner older than 0.5, which cannot keep changes to its image")
            }
            Self::CannotJoinParts => {
                format!("{n} {has} a runner older than 0.5, which cannot use `bundles.parts`")
            }
            Self::CannotCarryTcp => {
                format!("{n} {has} a runner older than 0.5, which cannot carry TCP connections")
            }
            Self::OpenPorts => format!("{n} cannot close ports, and {has} agents of another namespace"),
            Self::OldRunner => format!("{n} {has} a runner older than 0.2"),
            Self::RunnerBefore03 => {
                format!("{n} {has} a runner older than 0.3, which needs `health.port` and cannot expose keys")
            }
        }
    }
}

/// Whether a term asks for what a runner finds, rather than for a label.
fn is_found(term: &str) -> bool {
    let key = term.trim_start_matches('!').trim_start();
    ["cap.", "capability/", "interpreter/", "platform/"]
        .iter()
        .any(|prefix| key.starts_with(prefix))
}
