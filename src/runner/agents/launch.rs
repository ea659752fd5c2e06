//! How a placement gets a process: it is started or taken up. [`super::lifecycle`] stays with it from there.

use std::{
    process::ExitStatus,
    sync::{Arc, atomic::Ordering},
    time::Duration,
};

use tokio::time::sleep;
use tokio_util::sync::CancellationToken;

use super::{
    lifecycle::{Lifecycle, Origin, ProcessEnd},
    placement::{Actor, DesiredPlacement},
    record::Record,
    setup::Setup,
};
use crate::{
    blocking,
    files::kept::volumes,
    isolation::account::Account,
    process::{
        exec,
        handle::Process,
        output::{Dropped, last_words},
        shim::signals::Scope,
        shim_link::ShimExit,
        status::{ending, exit_code},
    },
};

/// The time between two counts of the dropped output. Each wakes a thread, which adds up with many idle replicas.
const COUNT: Duration = Duration::from_secs(15);

impl ProcessEnd {
    pub(crate) fn not_started(words: String) -> Self {
        Self::Itself {
            code: exec::CANNOT_RUN as u8,
            words,
        }
    }
}

impl Actor {
    /// Gives the placement its user, and returns it unless it is the runner's.
    async fn provide_user(&self, order: &DesiredPlacement) -> Result<Option<Account>, ProcessEnd> {
        let services = self.context.facilities.clone();
        let home = self.home();
        let spec = order.spec.clone();
        let replica = self.replica;
        let prepared = blocking(move || {
            let previous = services.state.user_of(replica);
            services
                .separation
                .prepare(&home, replica, spec.user.as_deref(), previous)
        });
        Ok(prepared.await.map_err(ProcessEnd::not_started)?.confinement.user)
    }

    /// Gives the replica the files that its next process starts with.
    pub(crate) async fn provide_files(&self, order: &DesiredPlacement) -> Result<(), ProcessEnd> {
        self.files
            .directory
            .claim(order)
            .await
            .map_err(ProcessEnd::not_started)?;
        let source = self
            .files
            .directory
            .source(order)
            .await
            .ok_or(ProcessEnd::Ordered)?;
        let spec = order.spec.clone();
        let cancelled = blocking(move || volumes::cancel_restores(&spec)).await;
        cancelled.map_err(|error| ProcessEnd::not_started(format!("cannot prepare its volumes: {error}")))?;
        let owner = self.provide_user(order).await?;
        self.files.checkpoint.give_to(owner).await.map_err(|error| {
            ProcessEnd::not_started(format!("cannot give the agent access to its checkpoint: {error}"))
        })?;
        Box::pin(self.files.directory.prepare(order, source, owner)).await?;
        self.seed_kept_files(order, owner)
            .await
            .map_err(ProcessEnd::not_started)
    }

    /// Starts a process, and stays with it to its end.
    pub(crate) async fn start(
        &self,
        order: &mut DesiredPlacement,
        restarts: u32,
        origin: Origin,
    ) -> ProcessEnd {
        if let Err(words) = Scope::of(&order.spec) {
            return ProcessEnd::not_started(words);
        }
        if let Err(end) = self.provide_files(order).await {
            return end;
        }
        // This looks for the program, which may be among the restored files.
        let (context, who, asked) = (self.context.clone(), self.who(order), order.clone());
        let (setup, listener, launch, wiring) =
            match blocking(move || Setup::fresh(&context, who, &asked, restarts)).await {
                Ok(ready) => ready,
                Err(words) => return ProcessEnd::not_started(words),
            };
        if let Err(why) = self.record_attempt(order, restarts, None).await {
            return ProcessEnd::not_started(why);
        }
        match self.context.facilities.spawner.spawn(launch, wiring).await {
            Ok(process) => {
                Lifecycle {
                    actor: self,
                    order,
                    setup,
                    process,
                    origin,
                }
                .run(listener)
                .await
            }
            Err(error) => ProcessEnd::not_started(format!("cannot start a process: {error}")),
        }
    }

    /// Finds out whether a process could be started, and copies its files. It starts none.
    pub(super) async fn try_start(&self, order: &DesiredPlacement) -> Result<(), ProcessEnd> {
        let (context, who, mut asked) = (self.context.clone(), self.who(order), order.clone());
        // Kept files are laid over the code only after the cutover, so the bundle stands in for them.
        if order.spec.keeps_files() {
            let spec = Arc::make_mut(&mut asked.spec);
            spec.files = None;
            spec.bundles
                .iter_mut()
                .for_each(|bundles| bundles.writable = false);
        }
        let tried = blocking(move || {
            let (setup, _) = Setup::without_program(&context, who, &asked, 0)?;
            // The program may be in a part, which only the replica's own copy of the code has.
            let is_in_code = asked.spec.has_code_parts() && asked.spec.command.contains('/');
            if is_in_code {
                return Ok(());
            }
            setup.launch.of_spec(&asked.spec).map(drop)
        });
        let tried = tried.await;
        self.context.facilities.clone().take_back(self.id).await;
        tried.map_err(ProcessEnd::not_started)?;
        let owner = self.provide_user(order).await?;
        Box::pin(self.files.directory.preload(order, owner)).await
    }

    /// Stays with a process of an earlier start of the runner to its end.
    pub(crate) async fn take_up(
        &self,
        order: &mut DesiredPlacement,
        record: Record,
        mut process: Process,
    ) -> ProcessEnd {
        let (context, who, asked) = (self.context.clone(), self.who(order), order.clone());
        let prepared = blocking(move || {
            let (mut setup, listener) = Setup::of(&context, who, &asked, record)?;
            setup
                .close_ports(&context, &asked.spec)
                .map(|()| (setup, listener))
        });
        match prepared.await {
            Ok((setup, listener)) => {
                process.join(&setup.launch.shims);
                // The file may be missing or old. The process has read what it needs, and one that asks gets the latest.
                let _ = self.files.checkpoint.give_to(setup.files.owner).await;
                Lifecycle {
                    actor: self,
                    order,
                    setup,
                    process,
                    origin: Origin::TakenUp,
                }
                .run(listener)
                .await
            }
            Err(why) => {
                tracing::warn!(replica = %self.replica, why, "cannot reattach to a process; killing it");
                // What can go wrong here is only knowing how it ended.
                let _ = process.kill().await;
                ProcessEnd::Abandoned
            }
        }
    }

    /// Counts the output that is dropped while a process lives, and once more when it is over.
    pub(super) async fn count_dropped(&self, dropped: Option<Dropped>, over: &CancellationToken) {
        let Some(mut dropped) = dropped else { return };
        let mut lives = true;
        while lives {
            lives = over.run_until_cancelled(sleep(COUNT)).await.is_some();
            let more;
            (more, dropped) = blocking(move || (dropped.more(), dropped)).await;
            self.context.facilities.dropped.fetch_add(more, Ordering::Relaxed);
        }
    }

    /// How the last process ended, by its shim's word, or else by the shim's own status.
    pub(super) async fn how_it_ended(&self, keeper: Option<ExitStatus>) -> ProcessEnd {
        let dirs = &self.context.facilities.dirs;
        let (home, log) = (dirs.home(self.id), dirs.log(self.id));
        let (shutdown, clean_stop) = (self.context.shutdown.clone(), self.after_clean_stop());
        blocking(
            move || match ShimExit::read(&home).or(keeper.map(ShimExit::Status)) {
                // An init system may signal all of the runner's processes at once. That interrupts the program, as a stop does.
                Some(ShimExit::Terminated(status)) if shutdown.is_cancelled() => clean_stop
                    .filter(|_| status.success())
                    .unwrap_or(ProcessEnd::Interrupted),
                Some(ShimExit::Status(status) | ShimExit::Terminated(status)) => ProcessEnd::Itself {
                    code: exit_code(status),
                    words: ending(status, last_words(&log).as_deref()),
                },
                Some(ShimExit::Failed(words)) => ProcessEnd::not_started(words),
                Some(ShimExit::Abandoned) => ProcessEnd::Abandoned,
                None => {
                    // The whole container may have died, and a message may have been the cause.
                    Record::forget_receiver(&home);
                    ProcessEnd::Abandoned
                }
            },
        )
        .await
    }
}
