//! Removals: the options of `rm`, and what one will do, for who is asked about it.

use std::collections::BTreeMap;

use clap::Args;

use super::{
    confirm::ConfirmArgs,
    names::{NamedKind, Names},
};
use crate::{
    CliError, Context,
    client::{
        Client, ClientError, Condition, Page,
        checkpoints::SavePath,
        types::{Changed, ContainerView, ManagerView},
    },
    containers::container::condition,
    model::{ManagerId, Revision, save::is_scratch},
    output::{all_pages, bytes, word},
};

/// How many replicas, and how many files of each, the question of `agent rm` names.
const NAMED: usize = 5;

/// What `rm` is for.
#[derive(Debug, Args)]
pub struct Removal {
    #[command(flatten)]
    pub(crate) names: Names,
    /// Fail unless the object is at this version
    #[arg(long, value_name = "VERSION")]
    if_version: Option<Revision>,
    #[command(flatten)]
    sure: ConfirmArgs,
}

impl Removal {
    /// Removes each object. `warning` says what that will do, and `done` is said of it afterwards.
    pub(crate) async fn run(
        &self,
        context: &Context,
        kind: NamedKind,
        done: &str,
        warning: impl AsyncFn(&str) -> Result<String, CliError>,
        remove: impl AsyncFn(&str, Condition) -> Result<Changed, ClientError>,
    ) -> Result<(), CliError> {
        let act = async |name: &str| {
            self.sure.ask(async || warning(name).await).await?;
            let changed = remove(name, condition(self.if_version)).await?;
            context
                .output
                .changed(&format!("{} {name} {done}", kind.words().0), &changed)
        };
        kind.each(&context.client, &self.names.all, self.sure.into(), act)
            .await
    }
}

/// Says what is deleted with an agent, and names the files in its latest saves.
pub(crate) async fn of_agent(client: &Client, name: &str) -> Result<String, CliError> {
    let agent = client.agent(name).await?;
    let text = format!(
        "Agent {} will be stopped, and its spec, history and checkpoints will be deleted. Running replicas: {} of {}.",
        agent.name, agent.counts.running, agent.spec.replicas
    );
    let fetch = async |page: &Page| client.checkpoints_without_digests(name, page).await;
    let checkpoints = all_pages(Page::default(), fetch).await?.items;
    // The list is oldest first, so each replica's latest checkpoint remains.
    let latest = BTreeMap::from_iter(checkpoints.iter().map(|one| (one.replica, one.bytes)));
    let mut lines = vec![text];
    for (&replica, &size) in latest.iter().take(NAMED) {
        let (files, size) = largest_files(client, name, replica)
            .await
            .unwrap_or_else(|| ("its checkpoint".to_owned(), size));
        lines.extend(
            (!files.is_empty())
                .then(|| format!("{name}/{replica} loses {} of saved data: {files}.", bytes(size))),
        );
    }
    if latest.len() > NAMED {
        let size = bytes(latest.values().skip(NAMED).sum());
        lines.push(format!("{} more replica(s) lose {size}.", latest.len() - NAMED));
    }
    Ok(lines.join(" "))
}

/// The largest among the first files of a replica's latest save, and the size of all. It is `None` if they cannot be listed.
async fn largest_files(client: &Client, agent: &str, replica: u32) -> Option<(String, u64)> {
    let which = SavePath {
        agent,
        replica: Some(replica),
        at: None,
        path: None,
    };
    let page = Page {
        limit: Some(1000),
        ..Page::default()
    };
    let saved = client.saved_files(which, &page).await.ok()?;
    let mut files = saved.items;
    files.retain(|file| file.bytes > 0 && file.path != ".quorate-files/code.index");
    files.sort_by_cached_key(|file| (is_scratch(&file.path), std::cmp::Reverse(file.bytes)));
    let mut names = Vec::from_iter(files.iter().take(NAMED).map(|file| {
        let path = file
            .path
            .trim_start_matches(".quorate-files/")
            .trim_start_matches("code/");
        format!("{path} ({})", bytes(file.bytes))
    }));
    names.extend((files.len() > NAMED || saved.next.is_some()).then(|| "and more".to_owned()));
    Some((names.join(", "), saved.bytes))
}

pub(crate) fn of_container(container: &ContainerView) -> String {
    format!(
        "Container {} is {}. Its record and labels will be deleted, and its runner will need a join token to rejoin.",
        container.name,
        word(&container.state)
    )
}

/// Says who goes, and how many failures the others will outlive.
pub(crate) async fn of_manager(client: &Client, id: ManagerId) -> Result<String, CliError> {
    let all = client.managers().await?.items;
    let Some(manager) = all.iter().find(|manager| manager.id == id) else {
        return Err(CliError::missing(format!("there is no manager {id}")));
    };
    let stays = |other: &&ManagerView| other.voter && other.id != id;
    let voters = all.iter().filter(stays).count();
    let healthy = all.iter().filter(stays).filter(|other| other.healthy).count();
    let spare = match healthy.checked_sub(voters / 2 + 1) {
        None => "That is not a quorum, so the removal will be rejected.".to_owned(),
        Some(0) => "The cluster will stop if one more manager fails.".to_owned(),
        Some(count) => format!("The cluster will tolerate {count} more manager failure(s)."),
    };
    Ok(format!(
        "Manager {id} at {} will be removed permanently. Join tokens will be revoked, except those of \
         adoptions in progress, and the CA will be replaced. Remaining voters: {voters} ({healthy} healthy). {spare}",
        manager.api
    ))
}
