//! Keeps a command in its namespace when it selects objects by id or by number.
//!
//! These cannot take a prefix, and a token that covers other namespaces could reach their objects with a mistyped one.

use super::arguments::agents_of;
use crate::{
    CliCommand, CliError,
    client::{Client, ClientError},
    hub::{HubCommand, dead::DeadLetterCommand, keys::KeyCommand},
    migrations::migration::MigrationCommand,
    model::AgentId,
    prefix::Prefix,
};

impl Prefix {
    /// Fails if an id or a number in the command belongs to another namespace. The command itself reports those that do not exist.
    pub(super) async fn check_ids(&self, command: &mut CliCommand, client: &Client) -> Result<(), CliError> {
        let agents: Vec<String> = match command {
            CliCommand::Agent(verb) => agents_of(verb).to_vec(),
            CliCommand::Key(KeyCommand::Ls { agent, .. }) => vec![agent.to_string()],
            CliCommand::Key(KeyCommand::Get { address, .. } | KeyCommand::Rm { address, .. }) => {
                vec![address.0.to_string()]
            }
            CliCommand::Key(KeyCommand::Put(put)) => vec![put.address.0.to_string()],
            CliCommand::Migration(MigrationCommand::Cancel { id }) => {
                let found = client.migration(id).await;
                let owner = found.map(|migration| migration.agent_name.to_string());
                return self.check_owner(&format!("migration {id}"), owner);
            }
            CliCommand::Hub(HubCommand::DeadLetters(
                DeadLetterCommand::Resend(which) | DeadLetterCommand::Purge { which, .. },
            )) => {
                for number in &which.numbers {
                    let found = client.dead_letter(*number).await;
                    let owner = found.map(|dead| dead.mailbox.owner().unwrap_or_default().to_owned());
                    self.check_owner(&format!("dead letter {number}"), owner)?;
                }
                return Ok(());
            }
            _ => return Ok(()),
        };
        for id in agents.iter().filter(|text| text.parse::<AgentId>().is_ok()) {
            let owner = client.agent(id).await.map(|agent| agent.spec.name.to_string());
            self.check_owner(&format!("the id {id}"), owner)?;
        }
        Ok(())
    }

    fn check_owner(&self, object: &str, owner: Result<String, ClientError>) -> Result<(), CliError> {
        match (self.namespace(), owner) {
            (Some(namespace), Ok(owner)) if !namespace.owns(&owner) => Err(CliError::usage(
                format!("{object} belongs to {owner}, which is not in namespace {namespace}"),
                "pass --no-namespace to use it anyway",
            )),
            (_, Err(error)) if error.status() != Some(404) => Err(error.into()),
            _ => Ok(()),
        }
    }
}
