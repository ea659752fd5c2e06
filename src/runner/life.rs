//! One process of a placement, from its start or its taking up to its end.

use std::{
    future::pending, os::unix::process::ExitStatusExt, pin::pin, process::ExitStatus, sync::atomic::Ordering,
    time::Duration,
};

use nix::sys::signal::Signal;
use tokio::{sync::watch, time::sleep};
use tokio_util::sync::CancellationToken;

use super::{
    agent::{Actor, Order, Want},
    blocking, exec,
    health::{Checker, Signs, seconds, stuck},
    local_api::AgentApi,
    moment::Moment,
    output::{Dropped, last_words},
    process::Process,
    program::{ending, exit_code},
    record::Record,
    setup::Setup,
    tether::Ending,
};
use crate::{
    http::Listener,
    model::{AgentState, ChangePolicy, ProcessSignal},
};

/// The exit code of a process that ran for too long, as `timeout(1)` has it.
const TIMED_OUT: u8 = 124;

/// Between two looks at how much output was dropped.
const COUNT: Duration = Duration::from_secs(1);

/// Why a process is no more.
pub(super) enum ProcessEnd {
    /// It ended by itself, did not start, or was not well.
    Itself { code: u8, words: String },
    /// There is another order.
    Ordered,
    /// It was ended for what is not its fault: its lease was over, or it had no runner.
    Abandoned,
}

impl ProcessEnd {
    fn not_started(words: String) -> Self {
        Self::Itself {
            code: exec::CANNOT_RUN as u8,
            words,
        }
    }
}

impl Actor {
    /// Starts a process, and stays with it to its end.
    pub(super) async fn start(&self, order: &Order, restarts: u32) -> ProcessEnd {
        let (context, who, asked) = (self.context.clone(), self.who(order), order.clone());
        let (setup, listener, launch, wiring) =
            match blocking(move || Setup::fresh(&context, who, &asked, restarts)).await {
                Ok(ready) => ready,
                Err(words) => return ProcessEnd::not_started(words),
            };
        match self.context.facilities.spawner.spawn(launch, wiring).await {
            Ok(process) => {
                Life {
                    actor: self,
                    order,
                    setup,
                    process,
                    taken_up: false,
                }
                .run(listener)
                .await
            }
            Err(error) => ProcessEnd::not_started(format!("cannot start a process: {error}")),
        }
    }

    /// Stays with a process of an earlier start of the runner to its end.
    pub(super) async fn take_up(&self, order: &Order, record: Record, mut process: Process) -> ProcessEnd {
        let (context, who, asked) = (self.context.clone(), self.who(order), order.clone());
        match blocking(move || Setup::of(&context, who, &asked, record)).await {
            Ok((setup, listener)) => {
                Life {
                    actor: self,
                    order,
                    setup,
                    process,
                    taken_up: true,
                }
                .run(listener)
                .await
            }
            Err(why) => {
                tracing::warn!(replica = %self.replica, why, "a process can't be taken up, and is ended");
                // What can go wrong here is only knowing how it ended.
                let _ = process.kill().await;
                ProcessEnd::Abandoned
            }
        }
    }

    /// Counts the output that is dropped while a process lives, and once more when it is over.
    async fn count_dropped(&self, dropped: Option<Dropped>, over: &CancellationToken) {
        let Some(mut dropped) = dropped else { return };
        let mut lives = true;
        while lives {
            lives = over.run_until_cancelled(sleep(COUNT)).await.is_some();
            let more;
            (more, dropped) = blocking(move || (dropped.more(), dropped)).await;
            self.context.facilities.dropped.fetch_add(more, Ordering::Relaxed);
        }
    }

    /// How the last process ended, by its keeper's word, or else by the keeper's own status.
    pub(super) async fn how_it_ended(&self, keeper: Option<ExitStatus>) -> ProcessEnd {
        let dirs = &self.context.facilities.dirs;
        let (home, log) = (dirs.home(self.id), dirs.log(self.id));
        blocking(move || match Ending::read(&home).or(keeper.map(Ending::Status)) {
            Some(Ending::Status(status)) => ProcessEnd::Itself {
                code: exit_code(status),
                words: ending(status, last_words(&log).as_deref()),
            },
            Some(Ending::Failed(words)) => ProcessEnd::not_started(words),
            Some(Ending::Abandoned) | None => ProcessEnd::Abandoned,
        })
        .await
    }
}

struct Life<'a> {
    actor: &'a Actor,
    /// The order that it began under.
    order: &'a Order,
    setup: Setup,
    process: Process,
    taken_up: bool,
}

impl Life<'_> {
    async fn run(mut self, listener: Listener) -> ProcessEnd {
        let (actor, facilities) = (self.actor, &self.actor.context.facilities);
        let (signs, seen) = watch::channel(Signs {
            ready: self.setup.record.healthy,
            ..Signs::default()
        });
        let api = AgentApi {
            who: actor.who(self.order),
            token: self.setup.record.token.clone(),
            orders: actor.orders.clone(),
            signs,
            lease: self.order.is_exclusive().then(|| actor.context.lease.clone()),
        };
        let over = CancellationToken::new();
        let counted = actor.count_dropped(self.setup.dropped.take(), &over);
        let watched = async {
            let _over = over.drop_guard_ref();
            facilities.launches().insert(actor.id, self.setup.launch.clone());
            let end = self.watch(seen).await;
            facilities.launches().remove(&actor.id);
            end
        };
        let (end, (), ()) = tokio::join!(watched, counted, api.serve(listener, over.clone()));
        if !matches!(end, ProcessEnd::Itself { .. }) {
            let home = facilities.dirs.home(actor.id);
            blocking(move || Record::forget(&home)).await;
        }
        end
    }

    async fn watch(&mut self, signs: watch::Receiver<Signs>) -> ProcessEnd {
        let (healthy, mut passed) = watch::channel(self.setup.record.healthy);
        let mut unwell = pin!(self.unwell(signs, healthy));
        let mut fenced = pin!(self.fenced());
        let mut orders = self.actor.orders.clone();
        loop {
            let latest = orders.borrow_and_update().clone();
            if latest.want != Want::Run || !latest.continues(self.order) || orders.has_changed().is_err() {
                self.stop("stops as ordered", fenced).await;
                return ProcessEnd::Ordered;
            }
            self.refresh(&latest).await;
            self.report_running();
            tokio::select! {
                // The lease first: if it ended with something else at once, nothing may be started again.
                biased;
                () = &mut fenced => {
                    self.report(AgentState::Stopping, "fenced: no manager has counted this runner in time".into());
                    // What can go wrong here is only knowing how it ended.
                    let _ = self.process.kill().await;
                    tracing::warn!(replica = %self.actor.replica, "stopped: no manager has counted this runner in time");
                    // It may have finished while this runner stood still.
                    return match self.actor.how_it_ended(None).await {
                        finished @ ProcessEnd::Itself { code: 0, .. } => finished,
                        _ => ProcessEnd::Abandoned,
                    };
                }
                _ = orders.changed() => {}
                status = self.process.wait() => return self.ended(status.ok()).await,
                (code, words) = &mut unwell => {
                    self.stop(&words, fenced).await;
                    return ProcessEnd::Itself { code, words };
                }
                Ok(()) = passed.changed() => {
                    self.setup.record.healthy = true;
                    self.save().await;
                }
            }
        }
    }

    /// Waits until an exclusive agent must not act any more.
    fn fenced(&self) -> impl Future<Output = ()> + use<> {
        let lease = self
            .order
            .is_exclusive()
            .then(|| self.actor.context.lease.clone());
        let unguarded = self.taken_up.then(|| self.process.pid());
        async move {
            let Some(lease) = lease else {
                return pending().await;
            };
            if unguarded.is_some() {
                // Until then its keeper holds it to the lease of the earlier start.
                lease.begun().await;
            }
            let _post = unguarded.map(|keeper| lease.fence().guard(keeper));
            lease.ended().await;
        }
    }

    /// Waits until the process fails its check, is stuck or has run for too long; gives its exit code and the reason.
    fn unwell(
        &self,
        signs: watch::Receiver<Signs>,
        healthy: watch::Sender<bool>,
    ) -> impl Future<Output = (u8, String)> + use<> {
        let (spec, launch) = (self.order.spec.clone(), self.setup.launch.clone());
        let facilities = self.actor.context.facilities.clone();
        let stuck = stuck(
            spec.progress_seconds,
            facilities.dirs.log(self.actor.id),
            signs.clone(),
        );
        let ends = Moment(self.setup.record.started) + seconds(spec.timeout_seconds);
        async move {
            let checked = async {
                let Some(check) = &spec.health else {
                    return pending().await;
                };
                Checker {
                    check,
                    launch: &launch,
                    spawner: &facilities.spawner,
                    signs,
                }
                .failed(&healthy)
                .await
            };
            tokio::select! {
                words = checked => (1, words),
                words = stuck => (1, words),
                () = sleep(ends.left()), if spec.timeout_seconds > 0 => {
                    (TIMED_OUT, format!("timed out after {} s", spec.timeout_seconds))
                }
            }
        }
    }

    /// Replaces the files of inputs that have changed. Those whose change is a restart stay as the process found them.
    async fn refresh(&mut self, latest: &Order) {
        let (before, mut signal) = (self.setup.record.inputs.clone(), false);
        let live = latest
            .spec
            .inputs()
            .filter(|(_, how)| how.on_change() != ChangePolicy::Restart);
        for (key, how) in live.collect::<Vec<_>>() {
            let name = key.to_string();
            let value = latest
                .inputs
                .get(&key)
                .filter(|value| before.get(&name) != Some(&value.version));
            let Some(value) = value.cloned() else { continue };
            let (files, version) = (self.setup.files.clone(), value.version);
            if let Err(error) = blocking(move || files.write(&key, &value)).await {
                tracing::warn!(replica = %self.actor.replica, %error, "the file of {name} keeps its old value");
                continue;
            }
            self.setup.record.inputs.insert(name, version);
            signal |= how.on_change() == ChangePolicy::Signal;
        }
        if signal {
            self.process.signal(ProcessSignal::Hup);
        }
        if self.setup.record.inputs != before {
            self.save().await;
        }
    }

    async fn save(&self) {
        let (record, home) = (
            self.setup.record.clone(),
            self.actor.context.facilities.dirs.home(self.actor.id),
        );
        if let Err(error) = blocking(move || record.save(&home)).await {
            // The next start of the runner would check or signal it once more.
            tracing::warn!(replica = %self.actor.replica, %error, "the record of a process is not up to date");
        }
    }

    async fn ended(&self, keeper: Option<ExitStatus>) -> ProcessEnd {
        let (code, words) = match self.actor.how_it_ended(keeper).await {
            ProcessEnd::Itself {
                code: code @ 1..,
                words,
            } => (code, words),
            other => return other,
        };
        let killed = code == exit_code(ExitStatus::from_raw(Signal::SIGKILL as i32));
        // The fence's own thread may have been quicker than this task's clock.
        if killed && self.order.is_exclusive() && !self.actor.context.lease.live() {
            return ProcessEnd::Abandoned;
        }
        let (launch, before) = (self.setup.launch.clone(), self.setup.record.oom_kills);
        let blame = blocking(move || launch.options.limit.blame(before, killed)).await;
        let parts = [blame, Some(&words), self.setup.launch.options.limit.words()];
        ProcessEnd::Itself {
            code,
            words: parts.into_iter().flatten().collect::<Vec<_>>().join("; "),
        }
    }

    /// The stop signal, the grace, SIGKILL. An exclusive agent's grace ends with its lease.
    async fn stop(&mut self, why: &str, fenced: impl Future<Output = ()>) {
        self.report(AgentState::Stopping, why.into());
        let spec = self.actor.latest(self.order).spec;
        self.process.signal(spec.stop_signal);
        tokio::select! {
            _ = self.process.wait() => return,
            () = sleep(Duration::from_secs(spec.stop_grace_seconds)) => {}
            () = fenced => {}
            () = self.actor.context.hurry.cancelled() => {}
        }
        let _ = self.process.kill().await;
    }

    fn report_running(&self) {
        let mut words = vec![format!("runs as process {}", self.process.pid())];
        let healthy = self.setup.record.healthy;
        words.extend((!healthy).then(|| "its health check has not passed yet".into()));
        words.extend(
            self.taken_up
                .then(|| "taken up after its runner restarted".into()),
        );
        words.extend(self.setup.words());
        self.report(
            if healthy {
                AgentState::Running
            } else {
                AgentState::Starting
            },
            words.join("; "),
        );
    }

    fn report(&self, state: AgentState, reason: String) {
        self.actor
            .report(self.order, state, reason, self.setup.record.restarts);
    }
}
