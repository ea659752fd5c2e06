//! Changes that need no new spec, such as `scale`, `restart` and `rm`: sends them, and waits until they have taken effect.

use std::cell::RefCell;

use clap::Args;
use futures::StreamExt;

use super::{
    data_loss::{self, Replacement},
    goal::Goal,
    history, rows,
    submit::permission::Permission,
    wait,
};
use crate::{
    CliError, Context,
    args::{
        confirm::ConfirmArgs,
        names::{NamedKind, Names, PrefixPolicy},
        removal,
    },
    client::{
        AgentAction, Client, Condition,
        types::{Changed, Danger},
    },
    containers::container::condition,
    model::Revision,
};

/// Which agent to change, and how.
#[derive(Debug, Args)]
pub struct Change {
    /// Agent name or ID
    pub(crate) name: String,
    #[command(flatten)]
    pub(super) how: ChangeArgs,
}

/// Which agents to change, and how.
#[derive(Debug, Args)]
pub struct Changes {
    #[command(flatten)]
    pub(crate) names: Names,
    #[command(flatten)]
    pub(super) how: ChangeArgs,
}

/// The options of every command that changes an agent.
#[derive(Debug, Clone, Copy, Args)]
pub struct ChangeArgs {
    /// Apply the change only if the agent is at this version
    #[arg(long, value_name = "VERSION")]
    pub(super) if_version: Option<Revision>,
    /// Show the effect of the change without applying it
    #[arg(long, conflicts_with = "wait")]
    pub(super) dry_run: bool,
    #[command(flatten)]
    pub(super) wait: wait::WaitArgs,
}

impl Changes {
    fn of(&self, name: &str) -> Change {
        Change {
            name: name.to_owned(),
            how: self.how,
        }
    }

    pub(super) async fn make(
        &self,
        context: &Context,
        action: AgentAction<'_>,
        sentence: &str,
    ) -> Result<(), CliError> {
        self.make_with(context, action, sentence, &Permission::default(), None)
            .await
    }

    /// Sends the change of each agent, and then waits for all of them together. With `sure` it is a removal, which asks first.
    pub(super) async fn make_with(
        &self,
        context: &Context,
        action: AgentAction<'_>,
        sentence: &str,
        permission: &Permission,
        sure: Option<ConfirmArgs>,
    ) -> Result<(), CliError> {
        let (client, goals) = (&context.client, RefCell::new(Vec::new()));
        let act = async |name: &str| {
            if let Some(sure) = sure {
                sure.ask(async || removal::of_agent(client, name).await).await?;
            }
            let change = self.of(name);
            let Some(changed) = change.send(context, action, permission).await? else {
                return Ok(());
            };
            let goal = Goal::of(action, changed.revision);
            goals.borrow_mut().push((name.to_owned(), goal));
            change.announce(context, sentence, &changed)
        };
        let policy = sure.map_or(PrefixPolicy::Ask, PrefixPolicy::from);
        let mut failed = match NamedKind::Agent.each(client, &self.names.all, policy, act).await {
            Err(failure) if failure.is_of_all() => return Err(failure),
            sent => sent.err(),
        };
        let mut results = wait::until_each_done(client, goals.take(), self.how.wait);
        while let Some(result) = results.next().await {
            if let Err(failure) = result {
                failed = Some(failure.after(failed));
            }
        }
        failed.map_or(Ok(()), Err)
    }
}

impl Change {
    /// Fails if a restart or a rollback would delete files that are not kept.
    async fn check_files(
        &self,
        client: &Client,
        action: AgentAction<'_>,
        permission: &Permission,
    ) -> Result<(), CliError> {
        let tried;
        let replacement = match action {
            AgentAction::Restart => Replacement::Restart,
            AgentAction::Rollback(_) | AgentAction::RollbackWithData(_) => {
                let request =
                    async |client: &Client| client.try_change_agent(&self.name, action, Condition::Any).await;
                tried = permission
                    .send(client, request)
                    .await
                    .map_err(|error| CliError::from(error).without_busy())?;
                Replacement::Update {
                    next: tried.agent.as_ref().map(|agent| &*agent.spec),
                    copied_files: &[],
                }
            }
            _ => return Ok(()),
        };
        data_loss::check(client, &client.agent(&self.name).await?, replacement).await
    }

    /// Sends the change. A dry run prints its effect instead, and returns `None`.
    async fn send(
        &self,
        context: &Context,
        action: AgentAction<'_>,
        permission: &Permission,
    ) -> Result<Option<Changed>, CliError> {
        let (Self { name, how }, Context { client, output }) = (self, context);
        let condition = condition(how.if_version);
        if how.dry_run {
            let request = async |client: &Client| client.try_change_agent(name, action, condition).await;
            return rows::dry_run(output, &permission.send(client, request).await?).map(|()| None);
        }
        if !permission.allows(Danger::DiscardData) {
            Box::pin(self.check_files(client, action, permission)).await?;
        }
        let request = async |client: &Client| client.change_agent(name, action, condition).await;
        Ok(Some(permission.send(client, request).await?))
    }

    fn announce(&self, context: &Context, sentence: &str, changed: &Changed) -> Result<(), CliError> {
        let text = format!("agent {} will be {sentence}", self.name);
        context.output.changed(&text, changed)
    }

    pub(super) async fn make(
        &self,
        context: &Context,
        action: AgentAction<'_>,
        sentence: &str,
        permission: &Permission,
    ) -> Result<(), CliError> {
        let (Self { name, how }, client) = (self, &context.client);
        let Some(changed) = self.send(context, action, permission).await? else {
            return Ok(());
        };
        let shown = self.announce(context, sentence, &changed);
        let goal = Goal::of(action, changed.revision);
        let mut done = wait::until_done(client, name, goal, how.wait).await;
        let restores_data = matches!(action, AgentAction::RollbackWithData(_));
        if restores_data && !how.wait.no_wait {
            done = history::check_not_cancelled(client, name, changed.revision)
                .await
                .and(done);
        } else if restores_data {
            eprintln!(
                "the restore of its data was requested; `quorate agent checkpoint ls {name}` shows the result, and \
                 `quorate events` a cancellation"
            );
        }
        shown.and(done)
    }
}
