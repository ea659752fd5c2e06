//! Whether a container may take an agent: the filters, and why one says no.
//!
//! The plan decides by them, apply checks each placement again by them, and what people are told is what
//! they returned. A filter is a function from what is asked and what is offered to `Ok` or [`FilterFailure`]. A new
//! one is a variant of [`FilterFailure`] with its words and its remedy, a function, and a line in one of the three lists below. All
//! filters in the order of the lists, and so of the variants, are the pipeline; the first that says no is
//! the reason. Two last filters look at who else is there; [`FeasibilityChecker`] has them.
//!
//! Pure, and cheap where nothing is told: a [`FilterFailure`] borrows what it names.

use std::fmt;

use serde::Serialize;

pub use super::topology_counts::TopologyCounts;
use crate::{
    model::{
        Agent, AgentSpec, Constraints, Container, ContainerId, ContainerState, HealthStatus, Name, ReplicaId,
        Resources,
    },
    state::State,
};

/// What an agent asks of a container. Agents that ask for the same have the same answers.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub struct Needs<'a> {
    /// How much it takes.
    pub resources: Resources,
    /// What the container has to be.
    pub constraints: &'a Constraints,
    /// The image that the container must be reserved for.
    pub image: Option<&'a str>,
    /// The digest of that image, if the spec records one.
    pub image_digest: Option<&'a str>,
}

impl<'a> Needs<'a> {
    /// What a spec asks for.
    pub fn of(spec: &'a AgentSpec) -> Self {
        Self {
            resources: spec.resources,
            constraints: &spec.constraints,
            image: spec.image.as_deref(),
            image_digest: spec.image_digest.as_deref(),
        }
    }
}

/// A container, and what is left in it for one more agent.
#[derive(Debug, Clone, Copy)]
pub struct Offer<'a> {
    /// The container.
    pub container: &'a Container,
    /// What no agent has taken.
    pub free: Resources,
}

/// The scheduling filter that rejected a container, with the values that it checked.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize)]
#[serde(tag = "verdict", rename_all = "snake_case")]
pub enum FilterFailure<'a> {
    /// The container is not ready.
    NotReady {
        /// The container's state.
        state: ContainerState,
        /// The reason for that state.
        reason: &'a str,
    },
    /// An operator has cordoned the container, so it accepts no new agents.
    Cordoned {
        /// The operator's reason.
        reason: &'a str,
    },
    /// The container is being drained, or has been drained.
    Drained,
    /// The engine's health check of the container fails.
    Unhealthy,
    /// The container is reserved for the agents of an image, and this agent names none.
    Reserved,
    /// The container was not created for the agent's image.
    OtherImage {
        /// The agent's image.
        image: &'a str,
    },
    /// The container's labels or host information do not match the agent's constraints.
    Mismatch {
        /// The agent's constraints.
        constraints: &'a Constraints,
        /// The first term that does not match.
        term: &'a str,
    },
    /// The container has insufficient free capacity.
    NoRoom {
        /// The resources that the agent requests.
        needs: Resources,
        /// The container's free resources.
        free: Resources,
    },
    /// An anti-affinity rule forbids the container, because a replica is in the same topology domain.
    AntiAffinity {
        /// The agent of that replica.
        agent: &'a Name,
        /// The topology key: `container`, `engine` or the key of a label.
        by: &'a str,
    },
    /// Another agent in the container listens on a port that this agent needs.
    PortTaken {
        /// The port.
        port: u16,
    },
    /// The container's runner is too old for a feature that the agent uses.
    OldRunner,
    /// The spec has a health check without a port or exposes keys, which the container's runner does not support.
    RunnerBefore03,
    /// The replica's state directory could not be saved, and is in another container.
    UnsavedElsewhere,
    /// The container was created for another digest of the agent's image.
    OtherDigest,
}

/// Runs the scheduling filters for one agent against one state.
#[derive(Debug)]
pub struct FeasibilityChecker<'a> {
    state: &'a State,
    spec: &'a AgentSpec,
    shunned: Vec<TopologyCounts<'a>>,
    /// The container that has the replica's unsaved state directory.
    tie: Option<ContainerId>,
}

impl<'a> FeasibilityChecker<'a> {
    /// Looks up whom the agent keeps away from.
    pub fn of(state: &'a State, agent: &'a Agent) -> Self {
        Self {
            state,
            spec: &agent.spec,
            shunned: TopologyCounts::named(state, agent, &agent.spec.anti_affinity),
            tie: None,
        }
    }

    /// Also applies what restricts one replica of the agent.
    pub(crate) fn for_replica(self, replica: ReplicaId) -> Self {
        let tie = self.state.tie(replica).map(|container| container.id);
        Self { tie, ..self }
    }

    /// Whether one more replica may be placed there: the whole pipeline.
    ///
    /// # Errors
    /// The first filter that says no.
    pub fn check(&self, container: &'a Container) -> Result<(), FilterFailure<'a>> {
        self.check_offer(self.state.offer(container))
    }

    /// As [`Self::check`], if so much were free.
    ///
    /// # Errors
    /// The first filter that says no.
    pub fn check_offer(&self, offer: Offer<'a>) -> Result<(), FilterFailure<'a>> {
        let needs = Needs::of(self.spec);
        match self.tie {
            None => open(offer.container)?,
            // A cordon or a drain would otherwise leave the replica without any container.
            Some(tie) if tie == offer.container.id => state(offer.container)?,
            Some(_) => return Err(FilterFailure::UnsavedElsewhere),
        }
        suited(needs, offer)?;
        left(needs, offer)?;
        let capabilities = &offer.container.capabilities;
        if self.spec.needs_new_runner() && capabilities.has_old_runner() {
            return Err(FilterFailure::OldRunner);
        }
        if self.spec.needs_runner_0_3() && !capabilities.is_0_3_or_later() {
            return Err(FilterFailure::RunnerBefore03);
        }
        self.anti_affinity(offer.container)?;
        self.ports(offer.container)
    }

    fn anti_affinity(&self, container: &'a Container) -> Result<(), FilterFailure<'a>> {
        let close = self.shunned.iter().find(|company| company.near(container) > 0);
        close.map_or(Ok(()), |&TopologyCounts { agent, by, .. }| {
            Err(FilterFailure::AntiAffinity { agent, by })
        })
    }

    fn ports(&self, container: &Container) -> Result<(), FilterFailure<'a>> {
        let taken = |port: &u16| {
            self.state
                .placed(container.id)
                .is_some_and(|placed| placed.ports.contains(port))
        };
        let port = self.spec.ports.iter().copied().find(taken);
        port.map_or(Ok(()), |port| Err(FilterFailure::PortTaken { port }))
    }
}

type Filter = for<'a> fn(Needs<'a>, Offer<'a>) -> Result<(), FilterFailure<'a>>;
/// One that looks at the container alone.
type OpenFilter = for<'a> fn(&'a Container) -> Result<(), FilterFailure<'a>>;

/// Whether it takes agents at all.
const OPEN: [OpenFilter; 4] = [state, cordon, drain, health];

/// Whether it is what the agent asks for. No placement changes it.
const SUITED: [Filter; 2] = [image, constraints];

/// Whether what placements use up is left.
const LEFT: [Filter; 1] = [room];

/// The filters that need not know who else is there, in their order.
///
/// # Errors
/// The first filter that says no.
pub fn check<'a>(needs: Needs<'a>, offer: Offer<'a>) -> Result<(), FilterFailure<'a>> {
    open(offer.container)?;
    suited(needs, offer)?;
    left(needs, offer)
}

/// The first part of [`check`]: whether the container takes agents at all.
///
/// # Errors
/// The first filter that says no.
pub fn open(container: &Container) -> Result<(), FilterFailure<'_>> {
    OPEN.iter().try_for_each(|filter| filter(container))
}

/// The second part of [`check`]: whether the container is what the agent asks for.
///
/// # Errors
/// The first filter that says no.
pub fn suited<'a>(needs: Needs<'a>, offer: Offer<'a>) -> Result<(), FilterFailure<'a>> {
    SUITED.iter().try_for_each(|filter| filter(needs, offer))
}

/// The last part of [`check`]: whether what placements use up is left.
///
/// # Errors
/// The first filter that says no.
pub fn left<'a>(needs: Needs<'a>, offer: Offer<'a>) -> Result<(), FilterFailure<'a>> {
    LEFT.iter().try_for_each(|filter| filter(needs, offer))
}

fn state(container: &Container) -> Result<(), FilterFailure<'_>> {
    match container.state {
        ContainerState::Ready => Ok(()),
        state => Err(FilterFailure::NotReady {
            state,
            reason: &container.reason,
        }),
    }
}

fn cordon(container: &Container) -> Result<(), FilterFailure<'_>> {
    match &container.cordoned {
        None => Ok(()),
        Some(reason) => Err(FilterFailure::Cordoned { reason }),
    }
}

fn drain(container: &Container) -> Result<(), FilterFailure<'_>> {
    container
        .drain
        .as_ref()
        .map_or(Ok(()), |_| Err(FilterFailure::Drained))
}

fn health(container: &Container) -> Result<(), FilterFailure<'_>> {
    match container.health {
        HealthStatus::Unhealthy => Err(FilterFailure::Unhealthy),
        HealthStatus::Unchecked | HealthStatus::Starting | HealthStatus::Healthy => Ok(()),
    }
}

fn image<'a>(needs: Needs<'a>, offer: Offer<'a>) -> Result<(), FilterFailure<'a>> {
    match needs.image {
        wanted if wanted == offer.container.reserved_image() => {
            let is_same = needs.image_digest == offer.container.reserved_digest();
            is_same.then_some(()).ok_or(FilterFailure::OtherDigest)
        }
        Some(image) => Err(FilterFailure::OtherImage { image }),
        None => Err(FilterFailure::Reserved),
    }
}

fn constraints<'a>(needs: Needs<'a>, offer: Offer<'a>) -> Result<(), FilterFailure<'a>> {
    let constraints = needs.constraints;
    let failing = constraints.failing(|key| offer.container.fact(key));
    failing.map_or(Ok(()), |term| Err(FilterFailure::Mismatch { constraints, term }))
}

fn room<'a>(needs: Needs<'a>, offer: Offer<'a>) -> Result<(), FilterFailure<'a>> {
    let (needs, free) = (needs.resources, offer.free);
    if needs.fits(free) {
        Ok(())
    } else {
        Err(FilterFailure::NoRoom { needs, free })
    }
}

// A migration stores the texts of `Cordoned` and `Drained` as its failure: reword those through `Reasons`.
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
            Self::Reserved => f.write_str("is reserved for agents that name its image"),
            Self::OtherImage { image } => write!(f, "was not created for image `{image}`"),
            Self::OtherDigest => f.write_str("has another build of the image"),
            Self::Mismatch { term, .. } => write!(f, "does not match `{term}`"),
            Self::NoRoom { needs, free } => write!(f, "insufficient capacity: needs {needs}, {free} free"),
            Self::AntiAffinity { agent, by } => write!(f, "a replica of `{agent}` is in the same {by}"),
            Self::PortTaken { port } => write!(f, "another agent listens on port {port}"),
            Self::UnsavedElsewhere => f.write_str("does not have the replica's unsaved state directory"),
            Self::OldRunner => f.write_str("has a runner older than 0.2, which cannot run this spec"),
            Self::RunnerBefore03 => {
                f.write_str("has a runner older than 0.3, which needs `health.port` and cannot expose keys")
            }
        }
    }
}

impl FilterFailure<'_> {
    /// Takes in what another container was refused for, so that it can be told of both. Does nothing and
    /// returns false if that was another filter, or another term of the constraints.
    pub fn merge(&mut self, other: &Self) -> bool {
        if let (Self::Mismatch { term, .. }, Self::Mismatch { term: another, .. }) = (&*self, other) {
            return term == another;
        }
        if let (Self::NoRoom { free, .. }, Self::NoRoom { free: more, .. }) = (&mut *self, other) {
            *free = free.larger_of(*more);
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
            Self::Reserved => "add a container, or give the agent an `image`",
            Self::OtherImage { .. } | Self::OtherDigest => "`quorate pool ls` shows the pool of its image",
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
            Self::UnsavedElsewhere => "`quorate cluster health` names the container that has it",
            Self::OldRunner | Self::RunnerBefore03 => "upgrade the runner in one of them",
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
            Self::Reserved => format!("{n} {is} reserved for agents with an `image`"),
            Self::OtherImage { image } => format!("{n} {is} not for image `{image}`"),
            Self::OtherDigest => format!("{n} {has} another build of the image"),
            Self::Mismatch { term, .. } => format!("{n} {does} not match `{term}`"),
            Self::NoRoom { needs, free } => {
                let apart = if needs.fits(*free) {
                    ", not in one container"
                } else {
                    ""
                };
                format!("{n} {has} insufficient capacity (needs {needs}, at most {free} free{apart})")
            }
            Self::AntiAffinity { agent, by } => format!("{n} {has} a replica of `{agent}` in the same {by}"),
            Self::PortTaken { port } => format!("{n} {has} port {port} in use"),
            Self::UnsavedElsewhere => format!("{n} {does} not have its unsaved state directory"),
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

impl State {
    /// What a container has to offer now.
    pub fn offer<'a>(&self, container: &'a Container) -> Offer<'a> {
        let used = self.placed(container.id).map(|placed| placed.used);
        Offer {
            container,
            free: self.usable_capacity(container).minus(used.unwrap_or_default()),
        }
    }
}

/// The former name of [`FeasibilityChecker`].
#[deprecated(note = "use `state::fit::FeasibilityChecker`")]
pub use self::FeasibilityChecker as Applicant;

/// The former name of [`TopologyCounts`].
#[deprecated(note = "use `state::fit::TopologyCounts`")]
pub use self::TopologyCounts as Company;

/// The former name of [`FilterFailure`].
#[deprecated(note = "use `state::fit::FilterFailure`")]
pub use self::FilterFailure as Why;
