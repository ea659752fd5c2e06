//! Removals: the options of `rm`, and what one will do, for who is asked about it.

use clap::Args;

use super::{
    confirm::ConfirmArgs,
    names::{NamedKind, Names},
};
use crate::{
    CliError, Context,
    client::{
        Client, ClientError, Condition,
        types::{AgentView, Changed, ContainerView, ManagerView},
    },
    containers::container::condition,
    model::{ManagerId, Revision},
    output::word,
};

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

pub(crate) fn of_agent(agent: &AgentView) -> String {
    format!(
        "Agent {} will be stopped, and its spec, history and checkpoints will be deleted. Running replicas: {} of {}.",
        agent.name, agent.counts.running, agent.spec.replicas
    )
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
