//! The life cycle of one process of a placement, from its start or reattachment to its exit.

use std::{future::pending, os::unix::process::ExitStatusExt, pin::pin, process::ExitStatus, time::Duration};

use nix::sys::signal::Signal;
use tokio::{
    sync::watch,
    time::{Instant, sleep_until},
};
use tokio_util::sync::CancellationToken;

use super::{
    health::{AgentReports, seconds},
    local_api::{AgentApi, CheckpointReason},
    placement::{Actor, DesiredPlacement, TargetState},
    readiness,
    record::Record,
    setup::Setup,
};
use crate::{
    blocking,
    connection::reason::Reason,
    files::sync::Gate,
    http::Listener,
    hub::AgentHub,
    model::{AgentSpec, AgentState, ProcessSignal, Revision},
    process::{
        handle::Process,
        shim::{
            control::{Request, StopPolicy},
            signals::Scope,
        },
        status::exit_code,
    },
    streams::proxy::Endpoint,
};

/// Why a process is no more.
pub(crate) enum ProcessEnd {
    /// It ended by itself, did not start, or was not well.
    Itself { code: u8, words: String },
    /// There is another order.
    Ordered,
    /// It was ended for what is not its fault: it had no runner.
    Abandoned,
    /// It was stopped because no manager renewed its lease.
    LeaseExpired,
    /// It received SIGTERM together with its runner.
    Interrupted,
    /// It is a job that may have done its work, and must not start again.
    Unknown(String),
}

/// How a placement got its process.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Origin {
    Started,
    TakenUp,
    AfterLease,
    AfterRunnerLoss,
    AfterInterruption,
}

impl Origin {
    /// What happened to the previous process.
    pub(super) fn interruption(self) -> &'static str {
        match self {
            Self::AfterLease => "stopped because no manager renewed its lease in time",
            Self::AfterInterruption => "received SIGTERM together with its runner",
            _ => "interrupted while its runner was down",
        }
    }

    /// Part of the new process's reason, because the report of its predecessor's end rarely reaches a manager.
    fn words(self) -> Option<&'static str> {
        match self {
            Self::Started => None,
            Self::TakenUp => Some("reattached after its runner restarted"),
            Self::AfterLease => Some("restarted because no manager renewed its lease in time"),
            Self::AfterRunnerLoss => Some("restarted after its runner was down"),
            Self::AfterInterruption => Some("restarted after it received SIGTERM together with its runner"),
        }
    }
}

/// The notifications that a process receives through its local API.
pub(super) struct AgentNotices {
    /// Zero while the process is on standby.
    epoch: watch::Sender<Revision>,
    pub wanted: watch::Sender<Option<CheckpointReason>>,
}

/// Follows one process of a placement until it exits.
pub(crate) struct Lifecycle<'a> {
    pub actor: &'a Actor,
    /// The desired state with which the process started, or that of the cutover if it was on standby.
    pub order: &'a mut DesiredPlacement,
    pub setup: Setup,
    pub process: Process,
    pub origin: Origin,
}

impl Lifecycle<'_> {
    pub(crate) async fn run(mut self, listener: Listener) -> ProcessEnd {
        let (actor, facilities) = (self.actor, &self.actor.context.facilities);
        let (signs, seen) = watch::channel(AgentReports {
            ready: self.setup.record.healthy,
            ..AgentReports::default()
        });
        let cues = AgentNotices {
            epoch: watch::Sender::new(self.setup.record.epoch),
            wanted: watch::Sender::default(),
        };
        let lease = self.order.is_exclusive().then(|| actor.context.lease.clone());
        let (record, home) = (self.setup.record.clone(), facilities.dirs.home(actor.id));
        let process = (actor.id, blocking(move || record.receiver(&home)).await);
        let gate = Gate::new(&self.order.spec, actor.files.status.barrier());
        let endpoint = Endpoint::new(
            &self.setup.files,
            (self.setup.record.chosen_port, self.setup.ownership.clone()),
            cues.epoch.subscribe(),
            lease.clone(),
            gate.clone(),
        );
        if self.origin == Origin::TakenUp {
            endpoint.activity.note_receiver();
        }
        let over = CancellationToken::new();
        let linked =
            self.setup
                .links
                .serve(facilities.clone(), (actor.id, lease.clone()), &gate, over.clone());
        let relayed =
            self.setup
                .relay
                .serve(facilities, &endpoint, gate.clone(), lease.clone(), over.clone());
        let api = AgentApi {
            endpoint: endpoint.clone(),
            hub: AgentHub::new(
                facilities.clone(),
                process,
                cues.epoch.subscribe(),
                signs.clone(),
                endpoint.activity.clone(),
                lease.clone(),
                gate,
            ),
            who: actor.who(self.order),
            epoch: cues.epoch.subscribe(),
            token: self.setup.record.token.clone(),
            orders: actor.orders.clone(),
            signs,
            lease,
            checkpoint: actor.files.checkpoint.clone(),
            wanted: cues.wanted.clone(),
        };
        let counted = actor.count_dropped(self.setup.dropped.take(), &over);
        let saved = actor
            .files
            .schedule
            .keep_saving(self.order.clone(), self.setup.launch.shims.clone());
        let saved = over.run_until_cancelled(Box::pin(saved));
        let (activity, unsaved) = (endpoint.activity.clone(), actor.files.status.unsaved.subscribe());
        let reported = activity.report(&facilities.uplink, actor.id, actor.orders.clone(), unsaved);
        let reported = over.run_until_cancelled(Box::pin(reported));
        let watched = async {
            let _over = over.drop_guard_ref();
            let (launch, shim) = (self.setup.launch.clone(), self.process.pid());
            facilities
                .launches()
                .insert(actor.id, super::context::Launched { launch, shim });
            facilities.proxy.endpoints().insert(actor.id, endpoint.clone());
            let end = self.watch(seen, &cues, &endpoint).await;
            facilities.proxy.endpoints().remove(&actor.id);
            facilities.launches().remove(&actor.id);
            end
        };
        let (end, (), (), (), _, _, ()) = tokio::join!(
            watched,
            Box::pin(linked),
            Box::pin(relayed),
            counted,
            saved,
            reported,
            api.serve(listener, over.clone())
        );
        if !matches!(end, ProcessEnd::Itself { .. }) {
            let home = facilities.dirs.home(actor.id);
            blocking(move || Record::forget(&home)).await;
        }
        end
    }

    async fn watch(
        &mut self,
        mut signs: watch::Receiver<AgentReports>,
        cues: &AgentNotices,
        endpoint: &Endpoint,
    ) -> ProcessEnd {
        let (healthy, mut passed) = watch::channel(self.setup.record.healthy);
        let (failing, mut check_failing) = watch::channel(false);
        let mut unwell = pin!(self.unwell(signs.clone(), healthy, failing, endpoint));
        let mut fenced = pin!(self.fenced());
        let mut provided = pin!(self.actor.checkpoint_provided(self.setup.record.restarts));
        let mut unsaved = self.actor.files.status.unsaved.subscribe();
        let mut link_problems = self.setup.links.problems.subscribe();
        let mut relay_status = self.setup.relay.status.subscribe();
        let mut foreign_listener = endpoint.foreign_listener.subscribe();
        let (mut orders, mut asked) = (self.actor.orders.clone(), Instant::now());
        loop {
            let latest = orders.borrow_and_update().clone();
            if latest.promotes(self.order) {
                self.order.clone_from(&latest);
            }
            let runs = matches!(latest.want, TargetState::Run | TargetState::StandBy);
            if !runs || !latest.continues(self.order) || orders.has_changed().is_err() {
                return Box::pin(self.retire(&latest.spec, (cues, endpoint), asked, fenced)).await;
            }
            self.process.request(Request::Configure(self.stop_policy()));
            self.refresh(&latest).await;
            let (acts, waits) = (self.setup.record.epoch != 0, signs.borrow_and_update().stands_by);
            self.report_running(acts, waits, *check_failing.borrow_and_update(), endpoint);
            let policy = latest.spec.checkpoint.unwrap_or_default();
            tokio::select! {
                // The lease first: if it ended with something else at once, nothing may be started again.
                biased;
                () = &mut fenced => return self.end_fenced().await,
                _ = orders.changed() => {}
                _ = unsaved.changed() => {}
                _ = link_problems.changed() => {}
                _ = relay_status.changed() => {}
                _ = foreign_listener.changed() => {}
                Ok(()) = check_failing.changed() => {}
                status = self.process.wait() => return self.ended(status.ok()).await,
                (code, words) = &mut unwell, if acts => {
                    endpoint.stopping.cancel();
                    let exited = self.stop(&words, fenced).await;
                    return exited.filter(|end| !matches!(end, ProcessEnd::Unknown(_))).unwrap_or(ProcessEnd::Itself { code, words });
                }
                Ok(()) = passed.changed() => {
                    self.setup.record.healthy = *passed.borrow_and_update();
                    self.save().await;
                }
                Ok(()) = signs.changed(), if !acts && !waits => {}
                () = &mut provided, if !acts && latest.want == TargetState::Run => {
                    self.setup.record.epoch = latest.epoch;
                    self.save().await;
                    cues.epoch.send_replace(latest.epoch);
                    asked = Instant::now();
                }
                () = sleep_until(asked + seconds(policy.every_seconds)), if acts && policy.every_seconds > 0 => {
                    asked = Instant::now();
                    self.request_checkpoint(cues, &latest.spec);
                }
            }
        }
    }

    pub(super) fn request_checkpoint(&mut self, cues: &AgentNotices, spec: &AgentSpec) {
        cues.wanted.send_replace(Some(CheckpointReason::Periodic));
        // A process that is still starting may have no handler yet.
        let signal = spec.checkpoint.and_then(|policy| policy.signal);
        if let Some(signal) = signal.filter(|_| self.setup.record.healthy) {
            self.notify(signal);
        }
    }

    pub(super) async fn end_fenced(&mut self) -> ProcessEnd {
        self.report(
            AgentState::Stopping,
            "fenced: no manager renewed the runner's lease in time".into(),
        );
        // What can go wrong here is only knowing how it ended.
        let _ = self.process.kill().await;
        tracing::warn!(replica = %self.actor.replica, "stopped a replica: no manager renewed this runner's lease in time");
        // It may have finished while this runner stood still.
        let killed = exit_code(ExitStatus::from_raw(Signal::SIGKILL as i32));
        match self.actor.how_it_ended(None).await {
            finished @ ProcessEnd::Itself { code: 0, .. } => finished,
            failed @ ProcessEnd::Itself { code, .. } if code != killed && self.order.spec.is_job() => failed,
            _ => ProcessEnd::LeaseExpired,
        }
    }

    /// Waits until an exclusive agent must not act any more.
    fn fenced(&self) -> impl Future<Output = ()> + use<> {
        let lease = self
            .order
            .is_exclusive()
            .then(|| self.actor.context.lease.clone());
        let unguarded = (self.origin == Origin::TakenUp).then(|| self.process.pid());
        async move {
            let Some(lease) = lease else {
                return pending().await;
            };
            if unguarded.is_some() {
                // Until then its shim holds it to the lease of the earlier start.
                lease.begun().await;
            }
            let _post = unguarded.map(|keeper| lease.fence().guard(keeper));
            lease.ended().await;
        }
    }

    pub(super) async fn save(&self) {
        let (record, home) = (
            self.setup.record.clone(),
            self.actor.context.facilities.dirs.home(self.actor.id),
        );
        if let Err(error) = blocking(move || record.save(&home)).await {
            // The next start of the runner would check or signal it once more.
            tracing::warn!(replica = %self.actor.replica, %error, "cannot update the record of a process");
        }
    }

    pub(super) async fn ended(&self, keeper: Option<ExitStatus>) -> ProcessEnd {
        let (code, words) = match self.actor.how_it_ended(keeper).await {
            ProcessEnd::Itself {
                code: code @ 1..,
                words,
            } => (code, words),
            ProcessEnd::Abandoned if self.order.is_exclusive() => return ProcessEnd::LeaseExpired,
            other => return other,
        };
        let killed = code == exit_code(ExitStatus::from_raw(Signal::SIGKILL as i32));
        // The fence's own thread may have been quicker than this task's clock.
        if killed && self.order.is_exclusive() && !self.actor.context.lease.live() {
            return ProcessEnd::LeaseExpired;
        }
        let (launch, before) = (self.setup.launch.clone(), self.setup.record.oom_kills);
        let diagnose = move || {
            (
                launch.options.limit.blame(before, killed),
                launch.unwritable_dir(),
            )
        };
        let (blame, hint) = blocking(diagnose).await;
        let spec = &self.order.spec;
        let hint = hint.filter(|_| !killed && spec.working_dir.is_none() && spec.bundles.is_none());
        let parts = [
            blame,
            Some(&words),
            self.setup.launch.options.limit.words(),
            hint.as_deref(),
        ];
        ProcessEnd::Itself {
            code,
            words: parts.into_iter().flatten().collect::<Vec<_>>().join("; "),
        }
    }

    pub(super) fn stop_policy(&self) -> StopPolicy {
        let spec = self.actor.latest(self.order).spec;
        StopPolicy {
            signal: spec.stop_signal,
            grace: Duration::from_secs(spec.stop_grace_seconds),
            main_first: Scope::of(&spec) == Ok(Scope::Main),
        }
    }

    /// Sends a reload or checkpoint signal.
    pub(super) fn notify(&self, signal: ProcessSignal) {
        if Scope::of(&self.order.spec) == Ok(Scope::Group) || !self.process.request(Request::Notify(signal)) {
            self.process.signal(signal);
        }
    }

    /// A process that stands by counts as running once it waits for the cutover, and after the cutover once it was told of that.
    fn report_running(&self, acts: bool, waits: bool, check_failing: bool, endpoint: &Endpoint) {
        if !acts {
            let (state, words) = match self.order.want {
                TargetState::StandBy if waits => (AgentState::Running, "on standby"),
                TargetState::StandBy => (
                    AgentState::Starting,
                    "running, but has not called `GET /v1/active` yet",
                ),
                _ => (AgentState::Starting, "taking over"),
            };
            return self.report(state, words.into());
        }
        let mut reason = Reason::from(format!("running as process {}", self.process.pid()));
        let mut state = AgentState::Running;
        if !self.setup.record.healthy {
            state = AgentState::Starting;
            reason.add(readiness::waiting_for(&self.order.spec));
            endpoint
                .foreign_listener
                .borrow()
                .iter()
                .for_each(|why| reason.add(why));
            reason.details.not_listening = self.order.spec.health.is_none();
        } else if check_failing {
            reason.add("its latest health check failed");
            reason.details.check_failing = true;
        }
        if let Some(words) = self.origin.words() {
            reason.add(words);
        }
        let saves = &self.actor.files.status;
        let failure = saves.unsaved.borrow().clone();
        self.setup.explain(&mut reason, failure.is_none());
        if let Some(note) = saves.note() {
            reason.add(note);
        }
        if let Some(why) = failure {
            reason.add_save_failure(why);
        }
        self.actor
            .report_reason(self.order, state, reason, self.setup.record.restarts);
    }

    pub(super) fn report(&self, state: AgentState, reason: String) {
        self.actor
            .report(self.order, state, reason, self.setup.record.restarts);
    }
}
