//! Turns the files of a placement that did not keep them into kept files, when its successor's spec asks for that.

use std::{
    fs::{self, File},
    io,
    path::Path,
    sync::Arc,
};

use tokio::{sync::Mutex, time::timeout};

use crate::{
    agents::{assignment::Assignment, context::RunnerServices, placement::DesiredPlacement},
    blocking,
    bundles::copy,
    files::{
        checkpoint::CheckpointFile,
        disk::{DIR, dir::Dir, ignore_absent, nofollow},
        kept::{
            CODE, COMPLETE, FILES, HOME, SAVED_FILES,
            index::{Index, database_files, name_of},
            listed::unlink_kept_files,
            local_checkpoint,
        },
        layout::open_files,
        remote::PAUSES,
        send::saver::Saver,
        status::SaveStatus,
        store::{CHECKPOINT_FILE, marker::Marker},
    },
    isolation::level::WORK,
    model::{AgentSpec, AgentState, Checkpoint, ReplicaId},
};

/// Carries the files of one placement over to its successor.
pub(crate) struct Carrier {
    pub assignment: Arc<Assignment>,
    pub status: Arc<SaveStatus>,
    pub saver: Arc<Mutex<Saver>>,
    pub checkpoint: Arc<CheckpointFile>,
}

impl Carrier {
    /// Moves the files of a placement whose last process has exited. Returns the order with which to save them.
    ///
    /// The placement's directory is deleted when it ends, so this retries until it succeeds or the order changes.
    pub(crate) async fn carry_over(&self, order: &DesiredPlacement) -> Option<DesiredPlacement> {
        let mut pauses = PAUSES;
        loop {
            match self.try_carry_over(order).await {
                Ok(next) => return Some(next),
                Err(error) => self.assignment.report(
                    order,
                    AgentState::Stopping,
                    format!(
                        "cannot carry its files over: {error}; trying again, because a start would lose them"
                    ),
                    0,
                ),
            }
            timeout(pauses.next_max_delay(), self.assignment.dismissed(order))
                .await
                .err()?;
        }
    }

    async fn try_carry_over(&self, order: &DesiredPlacement) -> io::Result<DesiredPlacement> {
        let Some(files) = self.assignment.orders.borrow().carried.clone() else {
            return Ok(order.clone());
        };
        let next = DesiredPlacement {
            spec: Arc::new(AgentSpec {
                files: Some(files),
                ..(*order.spec).clone()
            }),
            ..order.clone()
        };
        let latest = self.status.latest().filter(|_| !order.spec.has_saves());
        let earlier = self
            .assignment
            .context
            .facilities
            .state
            .path(&self.assignment.home(), self.assignment.replica)
            .join(SAVED_FILES);
        // If files were kept before, those return. The spec that turned them off may be one that failed.
        if latest.is_some_and(|latest| latest.incremental)
            || order.spec.has_state_dir() && tokio::fs::symlink_metadata(earlier).await.is_ok()
        {
            return Ok(order.clone());
        }
        let plain = match latest {
            Some(_) => self
                .checkpoint
                .provide()
                .await
                .map_err(io::Error::other)?
                .map(|(latest, _)| latest),
            None => None,
        };
        let mut saver = self.saver.lock().await;
        let marker = Marker::new(
            &self.assignment,
            order,
            self.status.latest().map(|latest| latest.version),
        );
        let services = self.assignment.context.facilities.clone();
        let home = self.assignment.home();
        let replica = self.assignment.replica;
        let spec = order.spec.clone();
        blocking(move || move_files(&services, &home, replica, &spec, marker, plain)).await?;
        *saver = Saver::for_carried_files();
        Ok(next)
    }
}

/// Each step can be repeated by the next runner. Blocks.
fn move_files(
    services: &RunnerServices,
    home: &Path,
    replica: ReplicaId,
    spec: &AgentSpec,
    marker: Marker,
    plain: Option<Checkpoint>,
) -> io::Result<()> {
    let entry = services.state.claim(home, replica)?;
    match Marker::read(&entry).filter(|own| own.epoch == marker.epoch) {
        // A reboot may have damaged the files, because they were never synced.
        Some(own) if own.predates_boot() => return Ok(()),
        Some(own) => Marker { dirty: true, ..own }.write(&entry)?,
        // No process has run here.
        None if spec.has_saves() || !home.join(WORK).exists() => return Ok(()),
        None => {
            services.state.clear(&entry)?;
            Dir::open(&entry)?.provide(DIR, None)?;
            marker.write(&entry)?;
        }
    }
    // Only its exclusions change.
    if spec.keeps_files() {
        return Ok(());
    }
    let files = open_files(&entry)?;
    if let Some((bundles, code)) = spec
        .bundles
        .as_ref()
        .zip(copy::existing(home).filter(|code| code.exists()))
    {
        Index::of_bundle(&services.bundles.code(bundles), &Index::default())?.write(&files)?;
        remove_unused_logs(&Dir::open(&code)?, spec.kept_files())?;
        File::create(entry.join(COMPLETE))?;
        fs::rename(code, files.at(CODE))?;
    }
    if files.kind(CODE)?.is_some() {
        unlink_kept_files(&entry, &Dir::open(&files.at(CODE))?, spec.kept_files(), None)?;
    }
    if files.kind(HOME)?.is_none() {
        ignore_absent(fs::rename(home.join(WORK), files.at(HOME)))?;
    }

    plain.map_or(Ok(()), |latest| {
        local_checkpoint::store(
            &entry.join(FILES),
            &home.join(CHECKPOINT_FILE),
            latest.version,
            None,
        )
    })
}

/// The log of a linked database is in the state directory. One beside the link is the bundle's, and would corrupt the database.
fn remove_unused_logs(code: &Dir, kept: &[String]) -> io::Result<()> {
    for [logs @ .., database] in kept.iter().map(|path| database_files(path.as_ref())) {
        let parent = nofollow::open_parent(&code.0, &database)?.map(|(parent, _)| Dir(parent));
        if let Some(parent) = parent.filter(|parent| parent.at(name_of(&database)).is_symlink()) {
            logs.iter()
                .try_for_each(|log| ignore_absent(fs::remove_file(parent.at(name_of(log)))))?;
        }
    }
    Ok(())
}
