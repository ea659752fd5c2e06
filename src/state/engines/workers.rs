//! The engines of workers. A *worker* is a runner that offers its machine's Docker Engine through its session.
//!
//! No admin has vouched for what such an engine reports, so a report affects only the containers that were found on that engine.
//! It takes over no other record, and sets no label that Quorate trusts. Those containers are on the worker's machine.
//!
//! A worker that drains before it stops also drains those containers, until its runner starts again.
//!
//! An engine is removed with its worker's record. If another runner takes that record over instead, the engine stays unreachable
//! until a worker of the same name offers it again.

use std::{borrow::Cow, collections::BTreeMap, sync::Arc};

use crate::{
    Decision, State,
    command::{Outcome, Rejection},
    fit,
    model::{
        Container, ContainerId, ContainerState, Engine, EngineId, EngineState, EngineUrl, Labels,
        MACHINE_KEY, MAY_ADOPT, Name, OWN_PREFIX, ObservedContainer, POOL_LABEL, PoolId,
    },
};

/// The labels with [`OWN_PREFIX`] that a worker's engine may report. The pool's label is verified before it counts.
const REPORTABLE: [&str; 3] = ["quorate.enable", MAY_ADOPT, POOL_LABEL];

fn is_on(container: &Container, engine: EngineId) -> bool {
    container
        .engine
        .as_ref()
        .is_some_and(|place| place.engine == engine)
}

impl State {
    /// Checks that a runner process may add an engine, and returns its record.
    pub fn authorize_engine_offer(
        &self,
        runner: ContainerId,
        boot: u64,
    ) -> Result<Arc<Container>, Rejection> {
        let worker = self.known_container(runner)?;
        if !worker.may_add_engine {
            return Err(Rejection::Refused(format!(
                "the join token of runner `{0}` does not allow engines: unset `engine.socket`, or run `quorate container rm {0}` \
                 and join again with a token from `quorate cluster join-token create --engine`",
                worker.name
            )));
        }
        if !worker.holds(boot) {
            return Err(Rejection::Busy(format!(
                "this process is not the current runner of container {runner}"
            )));
        }
        Ok(worker)
    }

    pub(super) fn offer_engine(
        &mut self,
        id: EngineId,
        runner: ContainerId,
        boot: u64,
        url: &EngineUrl,
    ) -> Decision {
        let worker = self.authorize_engine_offer(runner, boot)?;
        if !matches!(url, EngineUrl::Unix(_)) {
            return Err(Rejection::Refused("a runner can only offer a Unix socket".into()));
        }
        let is_orphan = |engine: &&Arc<Engine>| {
            engine.name == worker.name && engine.runner.is_some() && self.worker_of(engine.id).is_none()
        };
        let known = self
            .engine_of_worker(runner)
            .or_else(|| self.engines().find(is_orphan));
        let Some(known) = known.cloned() else {
            let added = self.add_engine(id, &worker.name, url, None, Some(runner))?;
            self.set_offered_engine(Some(runner), Some(id));
            return Ok(added);
        };
        if (&known.url, known.runner) != (url, Some(runner)) {
            let offered = Engine {
                url: url.clone(),
                runner: Some(runner),
                version: self.revision,
                ..(*known).clone()
            };
            self.engines.insert(known.id, Arc::new(offered));
        }
        if known.runner != Some(runner) {
            self.end_engine_drain(Some(known.id));
        }
        self.set_offered_engine(Some(runner), Some(known.id));
        Ok(Outcome::EngineAdded(known.id))
    }

    pub(super) fn set_offered_engine(
        &mut self,
        runner: Option<ContainerId>,
        offered_engine: Option<EngineId>,
    ) {
        let worker = runner.and_then(|id| self.container(id));
        if let Some(known) = worker.filter(|one| one.offered_engine != offered_engine).cloned() {
            let changed = Container {
                offered_engine,
                ..(*known).clone()
            };
            self.replace_container(&known, changed);
        }
    }

    /// The containers that were found on an engine.
    pub(crate) fn containers_on(&self, engine: EngineId) -> impl Iterator<Item = &Arc<Container>> {
        self.containers(None).filter(move |one| is_on(one, engine))
    }

    /// Ends the drains that a stopping worker has extended to the containers on its engine.
    pub(crate) fn end_engine_drain(&mut self, engine: Option<EngineId>) {
        let containers = engine.into_iter().flat_map(|engine| self.containers_on(engine));
        let drained = containers.filter(|one| one.drain.as_ref().is_some_and(|drain| drain.by_runner));
        for known in drained.cloned().collect::<Vec<_>>() {
            self.set_drain(&known, None);
        }
    }

    /// Whether a container has a drain that its own runner requested, rather than an operator or its worker.
    pub(crate) fn drain_ends_with_restart(&self, container: &Container) -> bool {
        let is_by_runner = |one: &Container| one.drain.as_ref().is_some_and(|drain| drain.by_runner);
        let worker = container
            .engine
            .as_ref()
            .and_then(|place| self.worker_of(place.engine));
        is_by_runner(container) && !worker.is_some_and(|one| one.id != container.id && is_by_runner(one))
    }

    /// Whether a worker's engine reports a name that a pool has given or may give to a container elsewhere.
    pub(crate) fn claims_pool_name(&self, engine: EngineId, name: &Name) -> bool {
        self.engine(engine).is_some_and(|one| one.runner.is_some())
            && self.pools().any(|pool| {
                // Without the number and its dash, because a name that is taken gets a suffix of the engine's choice.
                let first = pool.member_name(0);
                let member = pool.number_of(name).and_then(|number| pool.members.get(&number));
                name.as_str().starts_with(first.trim_end_matches("-0"))
                    && member.is_none_or(|member| member.engine != engine)
            })
    }

    /// The engine that a runner offers.
    pub fn engine_of_worker(&self, runner: ContainerId) -> Option<&Arc<Engine>> {
        self.container(runner).filter(|one| one.may_add_engine)?;
        self.engines().find(|engine| engine.runner == Some(runner))
    }

    /// The worker that offers an engine.
    pub fn worker_of(&self, engine: EngineId) -> Option<&Arc<Container>> {
        self.container(self.engine(engine)?.runner?)
    }

    /// Why an engine gets no new containers, as the rest of a sentence that starts with the engine.
    pub fn engine_obstacle(&self, engine: &Engine) -> Option<&'static str> {
        // A worker's heartbeats show that its machine has died long before a call to its engine times out.
        let worker = engine
            .runner
            .map(|id| self.container(id).map(|one| fit::open(one)));
        match worker {
            _ if engine.state != EngineState::Connected => Some("is not connected"),
            None | Some(Some(Ok(()))) => None,
            Some(None | Some(Err(fit::FilterFailure::NotReady { .. }))) => {
                Some("is on a worker that is not ready")
            }
            Some(Some(Err(fit::FilterFailure::DiskFull))) => Some("is on a worker whose disk is full"),
            Some(Some(Err(_))) => Some("is on a worker that is cordoned, drained or unhealthy"),
        }
    }

    /// Whether an operator has drained an engine's worker. The drain of a runner that restarts does not count.
    pub fn is_worker_drained(&self, engine: EngineId) -> bool {
        let drain = self.worker_of(engine).and_then(|worker| worker.drain.as_ref());
        drain.is_some_and(|drain| !drain.by_runner)
    }

    /// Extends a worker's cordon and drain to a container that appears on its engine later.
    pub(super) fn inherit_from_worker(&self, engine: EngineId, container: &mut Container) {
        if let Some(worker) = self.worker_of(engine) {
            container.cordoned = worker.cordoned.clone();
            container.drain = worker.drain.clone();
        }
    }

    /// Whether a report of this engine may change a record.
    pub(super) fn may_report_on(&self, engine: EngineId, record: &Container) -> bool {
        is_on(record, engine) || self.engine(engine).is_some_and(|one| one.runner.is_none())
    }

    /// A report with the labels that count. On a worker's engine, the trusted ones come from the worker and the pool.
    pub(super) fn with_trusted_labels<'a>(
        &self,
        engine: EngineId,
        report: &'a ObservedContainer,
    ) -> Cow<'a, ObservedContainer> {
        if self.engine(engine).is_none_or(|one| one.runner.is_none()) {
            return Cow::Borrowed(report);
        }
        let known = self
            .engine_container(engine, &report.container)
            .map(|one| &one.labels.engine);
        let pool = report
            .labels
            .get(POOL_LABEL)
            .and_then(|id| self.pool(id.parse::<PoolId>().ok()?));
        // A container's labels never change, so those of its first report stay.
        let trusted = known
            .or(pool.map(|pool| &pool.spec.labels))
            .into_iter()
            .flat_map(Labels::iter);
        let reported = report.labels.iter();
        let labels: BTreeMap<_, _> = reported
            .filter(|(key, _)| !key.starts_with(OWN_PREFIX) || known.is_none() && REPORTABLE.contains(key))
            .chain(trusted.filter(|(key, _)| key.starts_with(OWN_PREFIX)))
            .chain(
                self.worker_of(engine)
                    .and_then(|worker| Some((MACHINE_KEY, worker.machine()?))),
            )
            .map(|(key, value)| (key.to_owned(), value.to_owned()))
            .collect();
        Cow::Owned(ObservedContainer {
            labels: Labels::lenient(labels).0,
            ..report.clone()
        })
    }

    /// Rejects the removal of a worker, or of its engine, while that engine still runs agents.
    pub(crate) fn check_engine_is_idle(&self, engine: &Engine) -> Result<(), Rejection> {
        let mut containers = self.containers_on(engine.id);
        containers.find(|one| !self.is_idle(one.id)).map_or(Ok(()), |busy| {
            Err(Rejection::Busy(format!(
                "container `{}` on this worker's engine still has agents: run `quorate container drain --engine {}` first",
                busy.name, engine.name
            )))
        })
    }

    /// Prepares the removal of a worker's engine. Unused containers of pools are forgotten, and the runners of the others will have
    /// to prove again where they are.
    pub(super) fn release_worker_containers(&mut self, engine: EngineId) {
        self.end_engine_drain(Some(engine));
        for known in self.containers_on(engine).cloned().collect::<Vec<_>>() {
            let is_unused = known.labels.engine.get(POOL_LABEL).is_some()
                && self.placed(known.id).is_none()
                && self.is_idle(known.id);
            if is_unused || known.state == ContainerState::Candidate {
                self.drop_container(&known);
            } else {
                let mut left = (*known).clone();
                super::locate::leave(&mut left);
                self.replace_container(&known, left);
            }
        }
    }
}
