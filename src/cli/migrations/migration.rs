//! `quorate migration`, and `quorate agent migrate`.

use std::time::Duration;

use clap::{Args, Subcommand};
use tokio::time::sleep;

use crate::{
    CliError, Context,
    args::listing::{Labelled, Listing},
    client::Client,
    client::{
        Page,
        types::{MigrateRequest, MigrationView},
    },
    connection::timeouts::patiently,
    model::{KEPT_FILES_ROOT, text::escaped},
    model::{MigrationStep, Name},
    output::{Row, age, or_dash, word},
    terminal::progress::Lines,
};

/// Between two looks at what is being moved.
pub(crate) const LOOK: Duration = Duration::from_millis(100);

/// The subcommands of `quorate migration`.
#[derive(Debug, Subcommand)]
pub enum MigrationCommand {
    /// List migrations (moves of replicas between containers), newest first
    #[command(visible_alias = "list")]
    Ls(Listing),
    /// Show a migration, the move of a replica to another container
    #[command(visible_aliases = ["inspect", "describe", "show"])]
    Get {
        /// Migration id
        id: String,
    },
    /// Cancel a migration before its cutover (the switch to the new container); the replica stays in its original container
    Cancel {
        /// Migration id
        id: String,
    },
}

/// `quorate agent migrate`.
#[derive(Debug, Args)]
pub struct Migrate {
    /// Agent name or id
    pub name: String,
    /// Number of the replica to move
    #[arg(long, default_value_t = 1)]
    replica: u32,
    /// Destination container [default: chosen by the scheduler]
    #[arg(long, value_name = "CONTAINER")]
    to: Option<Name>,
    /// Exit once the migration has started; `quorate migration get` shows its progress
    #[arg(long)]
    no_wait: bool,
}

impl Row for MigrationView {
    fn head(_: bool) -> Vec<&'static str> {
        vec![
            "ID", "REPLICA", "FROM", "TO", "CAUSE", "STEP", "DOWNTIME", "AGE", "REASON",
        ]
    }

    fn cells(&self, _: bool) -> Vec<String> {
        vec![
            self.id.to_string(),
            format!("{}/{}", self.agent_name, self.replica),
            self.from.clone(),
            self.to.clone(),
            word(&self.cause),
            word(&self.step),
            or_dash(self.downtime_millis.map(|millis| format!("{millis}ms"))),
            age(self.began_at),
            self.reason.clone(),
        ]
    }
}

pub(crate) async fn run(context: &Context, verb: MigrationCommand) -> Result<(), CliError> {
    let (client, output) = (&context.client, &context.output);
    match verb {
        MigrationCommand::Ls(listing) => {
            let fetch = async |page: &Page| client.migrations(page).await;
            listing.show(output, Labelled::Not, fetch).await
        }
        MigrationCommand::Get { id } => output.one(&client.migration(&id).await?),
        MigrationCommand::Cancel { id } => output.changed(
            &format!("migration {id} was cancelled"),
            &client.cancel_migration(&id).await?,
        ),
    }
}

/// The progress line of a migration. A new process normally needs a moment to listen, so only a failure gives advice about ports.
pub(super) fn progress(migration: &MigrationView) -> String {
    let step = word(&migration.step);
    if migration.not_listening {
        format!("{step}: in `{}`: waiting for it to listen", migration.to)
    } else {
        format!("{step}: {}", migration.reason)
    }
}

/// Moves a replica, and shows each step until it is done or can't be. Each step has a deadline of its own.
pub(crate) async fn migrate(Context { client, output }: &Context, asked: Migrate) -> Result<(), CliError> {
    let Migrate {
        name,
        replica,
        to,
        no_wait,
    } = asked;
    let begun = client
        .migrate(
            &name,
            &MigrateRequest {
                replica: Some(replica),
                to,
            },
        )
        .await?;
    let (id, mut lines) = (begun.id.to_string(), Lines::default());
    warn_of_changes(client, &name, &id).await;
    if no_wait {
        return output.print_result(&format!("migration {id} has started"), &begun);
    }
    loop {
        let now = patiently(async || client.migration(&id).await).await?;
        match now.step {
            MigrationStep::Done => {
                let downtime = now
                    .downtime_millis
                    .map(|millis| format!("; downtime was {millis} ms"));
                return output.print_result(
                    &format!("{name}/{replica} {}{}", now.reason, downtime.unwrap_or_default()),
                    &now,
                );
            }
            MigrationStep::Undone | MigrationStep::Failed => {
                let next = format!("`quorate agent get {name}` shows the agent's current state");
                return Err(CliError::local(
                    format!("{name}/{replica} was {}", now.reason),
                    next,
                ));
            }
            _ => lines.show(&id, progress(&now)),
        }
        sleep(LOOK).await;
    }
}

/// Says what a program with kept files will notice of a move. The move goes on if that cannot be found out.
async fn warn_of_changes(client: &Client, name: &str, id: &str) {
    let Ok(migration) = client.migration(id).await else {
        return;
    };
    let found = tokio::join!(
        client.agent(name),
        client.container(&migration.from),
        client.container(&migration.to)
    );
    let (Ok(agent), Ok(from), Ok(to)) = found else {
        return;
    };
    let Some((old, new)) = from
        .assessment
        .zip(to.assessment)
        .filter(|_| agent.spec.has_saves())
    else {
        return;
    };
    if old.other_path.is_some() || new.other_path.is_some() {
        let [old, new] =
            [&old, &new].map(|host| escaped(host.other_path.as_deref().unwrap_or(KEPT_FILES_ROOT)));
        eprintln!(
            "warning: its files move from {old} to {new}, which breaks the absolute paths that it has recorded"
        );
    }
    if old.separation.own_users != new.separation.own_users && agent.spec.user.is_none() {
        eprintln!(
            "warning: its user name changes, because only one of the containers gives agents their own users"
        );
    }
}

#[cfg(test)]
mod tests {
    use super::{MigrationStep, MigrationView, progress};

    #[test]
    fn a_starting_process_is_not_reported_like_an_error() {
        let reason = "in `b`: it is not listening on `$PORT` or `$QUORATE_LISTEN_SOCKET`";
        let mut migration = MigrationView {
            id: crate::model::MigrationId(1),
            version: 1,
            agent: crate::model::AgentId(1),
            agent_name: "web".parse().unwrap(),
            replica: 1,
            cause: crate::model::MigrationCause::Update,
            from: "a".into(),
            to: "b".into(),
            step: MigrationStep::Verify,
            reason: reason.into(),
            not_listening: true,
            began_at: Default::default(),
            stepped_at: Default::default(),
            downtime_millis: None,
        };
        assert_eq!(progress(&migration), "verify: in `b`: waiting for it to listen");
        migration.not_listening = false;
        assert_eq!(progress(&migration), format!("verify: {reason}"));
    }
}
