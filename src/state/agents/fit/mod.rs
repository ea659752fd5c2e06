//! Whether a container may take an agent: the filters, and why one says no.
//!
//! The plan decides by them, apply checks each placement again by them, and what people are told is what
//! they returned. A filter is a function from what is asked and what is offered to `Ok` or [`FilterFailure`]. A new
//! one is a variant of [`FilterFailure`] with its words and its remedy, a function, and a line in one of the three lists below. All
//! filters in the order of the lists, and so of the variants, are the pipeline; the first that says no is
//! the reason. The last filters look at who else is there; [`FeasibilityChecker`] has them.
//!
//! Pure, and cheap where nothing is told: a [`FilterFailure`] borrows what it names.

mod dependencies;
mod failure;
mod files;
mod messages;

pub use self::failure::FilterFailure;
pub use super::topology_counts::TopologyCounts;
use crate::{
    State,
    model::{
        Agent, AgentId, AgentSpec, Constraints, Container, ContainerId, ContainerState, Dependency, Domain,
        FirewallState, HealthStatus, Namespace, POOL_LABEL, ReplicaId, Resources,
    },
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
    /// Whether the runner must be able to keep files.
    pub keeps_files: bool,
}

impl<'a> Needs<'a> {
    /// What a spec asks for.
    pub fn of(spec: &'a AgentSpec) -> Self {
        Self {
            resources: spec.resources,
            constraints: &spec.constraints,
            image: spec.image.as_deref(),
            image_digest: spec.image_digest.as_deref(),
            keeps_files: spec.keeps_files(),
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

/// Runs the scheduling filters for one agent against one state.
#[derive(Debug)]
pub struct FeasibilityChecker<'a> {
    state: &'a State,
    spec: &'a AgentSpec,
    shunned: Vec<TopologyCounts<'a>>,
    /// The container that has the replica's unsaved state directory.
    tie: Option<ContainerId>,
    /// The container from which a reboot has removed the replica, and whether the replica still waits for it.
    rebooted: Option<ContainerId>,
    awaits_reboot: bool,
    agent: AgentId,
    replica: Option<ReplicaId>,
    /// The replica whose files must fit on the disk.
    files_of: Option<ReplicaId>,
    service: Option<String>,
    awaited: Option<&'a Dependency>,
    withdrawn_user: Option<&'a str>,
    /// The agent's replicas by engine, while the next one waits for a container on a further engine.
    crowded: Option<TopologyCounts<'a>>,
    namespace: Option<&'a Namespace>,
}

impl<'a> FeasibilityChecker<'a> {
    /// Looks up whom the agent keeps away from.
    pub fn of(state: &'a State, agent: &'a Agent) -> Self {
        let (spec, service) = (&*agent.spec, agent.spec.service_id());
        let mut shunned = TopologyCounts::named(state, agent, &spec.anti_affinity);
        if service.is_some() {
            shunned.push(TopologyCounts::of(state, &spec.name, Domain::CONTAINER));
        }
        Self {
            state,
            spec,
            shunned,
            tie: None,
            rebooted: None,
            awaits_reboot: false,
            agent: agent.id,
            replica: None,
            files_of: None,
            service,
            awaited: state.unmet_dependency(agent),
            withdrawn_user: spec.user.as_deref().filter(|user| agent.has_lost_user(user)),
            namespace: state.namespace_of(&spec.name).map(|one| &**one),
            crowded: state
                .awaits_further_engine(agent)
                .then(|| TopologyCounts::of(state, &spec.name, "engine")),
        }
    }

    /// Also applies what restricts one replica of the agent.
    pub(crate) fn for_replica(self, replica: ReplicaId) -> Self {
        let tie = self.state.tie(replica).map(|container| container.id);
        Self {
            tie,
            rebooted: self.state.rebooted_container(replica),
            awaits_reboot: self.state.rebooting_container(replica).is_some(),
            replica: Some(replica),
            ..self.with_files(replica)
        }
    }

    /// Also requires disk space for one replica's files.
    pub(crate) fn with_files(self, replica: ReplicaId) -> Self {
        let files_of = Some(replica);
        Self { files_of, ..self }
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
        self.dependencies()?;
        let needs = Needs::of(self.spec);
        let is_returning = self.rebooted == Some(offer.container.id);
        match self.tie {
            // A cordon keeps the replicas that are already there.
            None if is_returning && offer.container.drain.is_none() => state(offer.container)?,
            None => match (open(offer.container), self.replica) {
                (Err(FilterFailure::DiskFull), Some(id))
                    if self.state.full_homes(id).any(|home| home == offer.container.id) => {}
                (other, _) => other?,
            },
            // A cordon or a drain would otherwise leave the replica without any container.
            Some(tie) if tie == offer.container.id => state(offer.container)?,
            Some(_) => return Err(FilterFailure::UnsavedElsewhere),
        }
        if self.awaits_reboot && !is_returning {
            return Err(FilterFailure::AwaitsReboot);
        }
        suited(needs, offer)?;
        if offer.container.reserved_service() != self.service.as_deref() {
            return Err(FilterFailure::OtherService);
        }
        self.namespace_selector(offer.container)?;
        left(needs, offer)?;
        if let Some(replica) = self.files_of.filter(|_| self.tie.is_none()) {
            self.state.check_room_for_files(replica, offer.container)?;
        }
        let capabilities = &offer.container.capabilities;
        if self.spec.needs_new_runner() && capabilities.has_old_runner() {
            return Err(FilterFailure::OldRunner);
        }
        if self.spec.needs_runner_0_3() && !capabilities.is_0_3_or_later() {
            return Err(FilterFailure::RunnerBefore03);
        }
        if !capabilities.is_0_4_or_later()
            && (self.spec.keeps_files()
                || self.spec.at_most_once
                || self.spec.is_sync()
                || self.needs_runner_0_4())
        {
            return Err(FilterFailure::RunnerBefore04);
        }
        if self.spec.keeps_image_changes() && !capabilities.is_0_5_or_later() {
            return Err(FilterFailure::CannotKeepImage);
        }
        if self.spec.has_code_parts() && !capabilities.is_0_5_or_later() {
            return Err(FilterFailure::CannotJoinParts);
        }
        if (self.spec.needs_tcp_streams() || self.spec.holds_direct_connections())
            && !capabilities.is_0_5_or_later()
        {
            return Err(FilterFailure::CannotCarryTcp);
        }
        self.anti_affinity(offer.container)?;
        self.ports(offer.container)?;
        self.open_ports(offer.container)?;
        match &self.crowded {
            Some(replicas) if replicas.near(offer.container) > 0 => Err(FilterFailure::SameEngine),
            _ => self.tenant(offer.container),
        }
    }

    /// Without a particular replica, the saves of all count.
    fn needs_runner_0_4(&self) -> bool {
        match self.replica {
            Some(replica) => self.state.needs_runner_0_4(replica),
            None => self.state.has_new_saves(self.agent),
        }
    }

    /// Neither filter of namespaces applies to a tied replica, which has no other container.
    fn namespace_selector(&self, container: &Container) -> Result<(), FilterFailure<'a>> {
        let namespace = self.namespace.filter(|_| self.tie.is_none());
        match namespace {
            Some(namespace) if self.state.excluding_term(namespace, container).is_some() => {
                let selector = &namespace.spec.containers;
                Err(FilterFailure::OutsideNamespace { selector })
            }
            _ => Ok(()),
        }
    }

    /// This is the last filter, so its failure means that a new container of the same pool would fit.
    fn tenant(&self, container: &Container) -> Result<(), FilterFailure<'a>> {
        let namespace = self.namespace.map(|one| &one.name);
        match self.tie.is_some() || self.state.admits_tenant(container.id, namespace) {
            true => Ok(()),
            false => Err(FilterFailure::OtherNamespace),
        }
    }

    /// The filters whose result is the same for every container: the agent's user, and `depends_on`.
    pub(crate) fn dependencies(&self) -> Result<(), FilterFailure<'a>> {
        if let Some(user) = self.withdrawn_user {
            return Err(FilterFailure::UserWithdrawn { user });
        }
        self.awaited.map_or(Ok(()), |Dependency { agent, until }| {
            Err(FilterFailure::Dependency { agent, until: *until })
        })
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
        let local_ports = self.spec.links.iter().filter_map(|link| link.local_port);
        let port = self.spec.ports.iter().copied().chain(local_ports).find(taken);
        port.map_or(Ok(()), |port| Err(FilterFailure::PortTaken { port }))?;
        // Links with the same local port share a listener, which leaves no room for another agent's server.
        if self.spec.ports.is_empty() || self.state.index.linking.is_empty() {
            return Ok(());
        }
        let neighbours = self
            .state
            .placements_in(container.id)
            .filter(|one| one.takes_room());
        let links = neighbours
            .filter_map(|one| self.state.spec_of(one))
            .flat_map(|spec| &spec.links);
        let port = links
            .filter_map(|link| link.local_port)
            .find(|port| self.spec.ports.contains(port));
        port.map_or(Ok(()), |port| Err(FilterFailure::PortTaken { port }))
    }

    /// A container without a firewall holds the agents of one namespace. Those of pools have a tenant anyway.
    fn open_ports(&self, container: &Container) -> Result<(), FilterFailure<'a>> {
        let firewall = container.assessment.as_ref().and_then(|host| host.firewall);
        let is_adopted = container.adoption.as_ref().is_some_and(|one| one.adopted);
        let is_open = match firewall {
            Some(FirewallState::Active) => false,
            Some(FirewallState::Unavailable) => true,
            // The owner of any other runner has chosen to run it without separation, as `quorate dev` does.
            _ => is_adopted,
        } && container.labels.engine.get(POOL_LABEL).is_none();
        if !is_open || self.tie.is_some() || self.state.namespaces.is_empty() {
            return Ok(());
        }
        let own = self.namespace.map(|one| &one.name);
        let neighbours = self
            .state
            .placements_in(container.id)
            .filter(|one| one.takes_room());
        let is_exposed = neighbours.filter_map(|one| self.state.spec_of(one)).any(|other| {
            (self.spec.closes_ports() || other.closes_ports())
                && self.state.namespace_of(&other.name).map(|one| &one.name) != own
        });
        if is_exposed {
            Err(FilterFailure::OpenPorts)
        } else {
            Ok(())
        }
    }
}

type Filter = for<'a> fn(Needs<'a>, Offer<'a>) -> Result<(), FilterFailure<'a>>;
/// One that looks at the container alone.
type OpenFilter = for<'a> fn(&'a Container) -> Result<(), FilterFailure<'a>>;

/// Whether it takes agents at all.
const OPEN: [OpenFilter; 5] = [state, cordon, drain, health, disk];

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
    left(needs, offer)?;
    runner(needs, offer)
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

/// The third part of [`check`]: whether what placements use up is left.
///
/// # Errors
/// The first filter that says no.
pub fn left<'a>(needs: Needs<'a>, offer: Offer<'a>) -> Result<(), FilterFailure<'a>> {
    LEFT.iter().try_for_each(|filter| filter(needs, offer))
}

/// The last part of [`check`]: whether the runner can keep the agent's files.
///
/// # Errors
/// The runner is too old.
pub fn runner<'a>(needs: Needs<'a>, offer: Offer<'a>) -> Result<(), FilterFailure<'a>> {
    if needs.keeps_files && !offer.container.capabilities.is_0_4_or_later() {
        return Err(FilterFailure::RunnerBefore04);
    }
    Ok(())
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

fn disk(container: &Container) -> Result<(), FilterFailure<'_>> {
    match &container.assessment {
        Some(host) if host.disk_full => Err(FilterFailure::DiskFull),
        _ => Ok(()),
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
