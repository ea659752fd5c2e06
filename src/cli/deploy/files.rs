//! Sets the `files` of a deployment's agents, and reports what their replicas keep.

use std::{path::Path, time::Duration};

use tokio::time::timeout;

use super::Deployment;
use crate::{
    CliError,
    agents::find,
    archive,
    client::{Client, Page},
    model::{AgentKind, AgentSpec, text::escaped},
    project::{
        directory::Settings,
        drafts::{Draft, files},
        infer::Sources,
    },
};

/// The bounds on listing a new agent's first save, and the number of its files that are named.
const LISTED_BYTES: u64 = 8 << 20;
const LISTED_WITHIN: Duration = Duration::from_secs(2);
const NAMED_FILES: usize = 5;

impl Deployment<'_> {
    /// Sets `files` and `keep_files` of an agent that has its bundles.
    pub(super) async fn keep_files(
        &self,
        settings: &Settings,
        sources: &Sources<'_>,
        draft: &mut Draft,
    ) -> Result<(), CliError> {
        let spec = &mut draft.spec;
        let agent = self
            .lookup(find(&self.context.client, &spec.name))
            .await?
            .flatten();
        let current = agent.as_ref().map(|agent| &*agent.spec);
        let earlier = current.map_or(&[][..], AgentSpec::kept_files);
        let listed = settings.keep_files.clone().unwrap_or_else(|| earlier.to_vec());
        let added = Vec::from_iter(listed.iter().filter(|file| !earlier.contains(file)));
        // Only `files` carries a newly listed file over from the running replica.
        files::complete(spec, current, !added.is_empty());
        // A database that was downloaded to become the first content is usually ignored by Git.
        for file in added
            .iter()
            .flat_map(|file| [file.to_string(), format!("{file}-wal")])
        {
            if sources.dir.join(&file).is_file()
                && !sources.listing.has(&file)
                && !(current.is_some() && spec.keeps_files())
            {
                eprintln!(
                    "warning: {} is not bundled, so the agent starts without its content; list it in `include` to start with it",
                    escaped(&file)
                );
            }
        }
        if let Some(bundles) = spec.bundles.as_mut().filter(|_| !listed.is_empty()) {
            bundles.kept_files = listed;
            // A state directory would take the place of the local API's checkpoint.
            if !(spec.keeps_files() && current.is_some_and(|current| !current.has_state_dir())) {
                spec.checkpoint
                    .get_or_insert_with(crate::model::CheckpointPolicy::unspecified)
                    .directory = true;
            }
        }
        let mut stored = spec.clone();
        if current.is_none() {
            // A token that is scoped to a namespace may not read the version.
            let status = self.lookup(self.context.client.cluster_status()).await;
            stored.add_defaults(status.ok().flatten().map_or(u16::MAX, |status| status.version));
        }
        let is_news = match stored.keeps_files() {
            true => {
                !current.is_some_and(|current| current.keeps_files() && current.is_sync() == stored.is_sync())
            }
            false => stored.has_writable_code(),
        };
        if is_news {
            eprintln!("{}", files::describe(&stored));
        }
        check_sync(spec)
    }

    /// Sets `files` of the agents of a Dockerfile.
    pub(super) async fn keep_volumes(&self, drafts: &mut [Draft]) -> Result<(), CliError> {
        for Draft { spec, .. } in &mut *drafts {
            let agent = self
                .lookup(find(&self.context.client, &spec.name))
                .await?
                .flatten();
            files::complete(spec, agent.as_ref().map(|agent| &*agent.spec), false);
            // The managers give a new agent `files.image`.
            let is_kept = spec.has_kept_image() || agent.is_none() && spec.keeps_files();
            if is_kept || files::may_have_volumes(spec) {
                continue;
            }
            if spec.sync == Some(true) && !spec.has_state_dir() {
                return Err(CliError::usage(
                    format!(
                        "agent `{}` cannot have `sync`: the files in its image are not saved",
                        spec.name
                    ),
                    "pass --set files.image=true, or --sync=false",
                ));
            }
            if spec.kind == AgentKind::Service {
                eprintln!(
                    "agent {} loses the files that it writes at an update or a move; --set files.image=true keeps them",
                    spec.name
                );
            }
        }
        fit_volumes(drafts.iter_mut());
        drafts.iter().try_for_each(|draft| check_sync(&draft.spec))
    }
}

/// Fails before anything is uploaded or a release command runs, if the managers would refuse the spec's `sync`.
fn check_sync(spec: &AgentSpec) -> Result<(), CliError> {
    spec.sync_obstacle()
        .map_or(Ok(()), |why| Err(CliError::usage(why, "nothing was deployed")))
}

pub(super) fn fit_volumes<'a>(drafts: impl Iterator<Item = &'a mut Draft>) {
    let mut specs = Vec::from_iter(drafts.map(|draft| &mut draft.spec));
    // A project that is not named after its agent may have others.
    let is_whole = specs.iter().all(|spec| {
        spec.container
            .iter()
            .all(|one| *one.project == spec.name.replace('.', "_"))
    });
    files::fit_volumes(&mut specs, is_whole, |_| false)
        .iter()
        .for_each(|line| eprintln!("{line}"));
}

/// Prints what the runners report about the files of a deployed agent, and what a new one has written.
pub(super) async fn report(client: &Client, name: &str, is_new: bool) {
    for replica in client
        .agent(name)
        .await
        .iter()
        .flat_map(|agent| &agent.replicas)
        .take(NAMED_FILES)
    {
        for note in &replica.files_notes {
            eprintln!("{name}/{}: {}", replica.ordinal, escaped(note));
        }
    }
    if is_new && let Ok(Some(written)) = timeout(LISTED_WITHIN, saved_files(client, name)).await {
        eprintln!("saved so far: {}", escaped(&written));
    }
}

async fn saved_files(client: &Client, name: &str) -> Option<String> {
    let all = client
        .checkpoints_without_digests(name, &Page::default())
        .await
        .ok()?
        .items;
    let latest = all
        .iter()
        .max_by_key(|one| one.version)
        .filter(|one| one.bytes <= LISTED_BYTES)?;
    let files = archive::list_files(&client.read_checkpoint(name, latest, drop).await.ok()?).ok()?;
    let mut files = Vec::from_iter(
        files
            .iter()
            .filter_map(|path| path.strip_prefix(".quorate-files/code").ok()),
    );
    files.sort_by_key(|path| path.iter().count());
    let more = (files.len() > NAMED_FILES).then(|| format!("and {} more", files.len() - NAMED_FILES).into());
    let named = Vec::from_iter(
        files
            .into_iter()
            .take(NAMED_FILES)
            .map(Path::to_string_lossy)
            .chain(more),
    );
    (!named.is_empty()).then(|| named.join(", "))
}
