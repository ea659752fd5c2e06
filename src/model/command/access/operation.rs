//! What clients ask for, by the names that the API has for it.

use std::fmt::Display;

use crate::{
    Desired, Name,
    command::{
        AgentCommand, AgentEdit, BundleCommand, CheckpointCommand, ClusterCommand, Command, ConfigCommand,
        ContainerCommand, DiscoveryCommand, EmergencyCommand, EngineCommand, HubCommand, KeyCommand,
        MigrationCommand, PoolCommand, SecretCommand, Selection,
    },
};

/// An operation of the API, and what it is about.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Operation<'a> {
    /// Its `operationId`, such as `tokens.revoke`.
    pub id: &'a str,
    /// The id of the object, or what else tells it apart; none for configs, which have names only, and for the cluster.
    pub object: Option<String>,
    /// The object's name, if the command has it.
    pub name: Option<&'a Name>,
}

fn about<'a>(id: &'a str, object: impl Display, name: Option<&'a Name>) -> Operation<'a> {
    let object = Some(object.to_string());
    Operation { id, object, name }
}

/// A key can contain control characters.
fn printable(address: &crate::hub::Address) -> String {
    crate::text::sanitize(&address.to_string(), 512)
}

fn whole<'a>(id: &'a str, name: Option<&'a Name>) -> Operation<'a> {
    Operation {
        id,
        object: None,
        name,
    }
}

impl Command {
    /// The operation that proposes it; `None` for what managers and runners do by themselves.
    pub fn operation(&self) -> Option<Operation<'_>> {
        match self {
            Self::Cluster(of) => of.operation(),
            Self::Config(ConfigCommand::Put { name, .. }) => Some(whole("configs.put", Some(name))),
            Self::Config(ConfigCommand::Delete { name, .. }) => Some(whole("configs.delete", Some(name))),
            Self::Container(of) => of.operation(),
            Self::Agent(of) => of.operation(),
            Self::Secret(SecretCommand::Put { name, .. }) => Some(whole("secrets.put", Some(name))),
            Self::Secret(SecretCommand::Delete { name, .. }) => Some(whole("secrets.delete", Some(name))),
            Self::Secret(SecretCommand::Reseal { .. }) => None,
            Self::Engine(EngineCommand::Add { id, name, .. } | EngineCommand::AddSocket { id, name, .. }) => {
                Some(about("engines.add", id, Some(name)))
            }
            Self::Engine(EngineCommand::Remove { id, .. }) => Some(about("engines.remove", id, None)),
            Self::Engine(
                EngineCommand::SetState { .. } | EngineCommand::Identify { .. } | EngineCommand::Offer { .. },
            ) => None,
            Self::Discovery(DiscoveryCommand::Scan { id, .. }) => Some(about("discovery.scan", id, None)),
            Self::Discovery(DiscoveryCommand::Cancel { id }) => Some(about("discovery.cancel", id, None)),
            Self::Discovery(DiscoveryCommand::Progress { .. } | DiscoveryCommand::End { .. }) => None,
            Self::Checkpoint(of) => of.operation(),
            Self::Migration(of) => of.operation(),
            Self::Pool(of) => of.operation(),
            Self::Hub(of) => of.operation(),
            Self::Bundle(BundleCommand::Append {
                id,
                bytes,
                offset,
                stored,
                ..
            }) if offset + stored.blob.bytes == *bytes => Some(about("bundles.upload", id, None)),
            Self::Bundle(BundleCommand::Claim {
                id,
                bytes,
                offset,
                length,
                ..
            }) if offset.checked_add(*length) == Some(*bytes) => Some(about("bundles.upload", id, None)),
            Self::Bundle(_) => None,
            Self::Namespace(of) => Some(of.operation()),
            Self::Sso(of) => of.operation(),
        }
    }
}

impl CheckpointCommand {
    fn operation(&self) -> Option<Operation<'_>> {
        Some(match self {
            Self::Put { replica, .. } | Self::PutArchive { replica, .. } => {
                about("checkpoints.put", replica.agent, None)
            }
            Self::Remove { replica, .. } => about("checkpoints.delete", replica.agent, None),
            Self::Restore { replica, .. } => about("agents.restore", replica.agent, None),
            Self::Collect { .. }
            | Self::RecordLosses { .. }
            | Self::StageChunks { .. }
            | Self::Save(_)
            | Self::StageArchive { .. }
            | Self::PutDirectory { .. } => return None,
        })
    }
}

impl MigrationCommand {
    fn operation(&self) -> Option<Operation<'_>> {
        Some(match self {
            Self::Begin(wanted) => about("agents.migrate", wanted.replica.agent, None),
            Self::Cancel(id) => about("migrations.cancel", id, None),
            Self::Drain {
                containers: Selection::One(id, _),
                ..
            } => about("containers.drain", id, None),
            Self::Drain { .. } => whole("cluster.drain", None),
            Self::Undrain(Selection::One(id, _)) => about("containers.undrain", id, None),
            Self::Undrain(_) => whole("cluster.undrain", None),
            Self::Rebalance { .. } => whole("cluster.rebalance", None),
            Self::DrainOwn { .. } | Self::NoteObstacle { .. } | Self::Evict(_) => return None,
        })
    }
}

impl HubCommand {
    fn operation(&self) -> Option<Operation<'_>> {
        Some(match self {
            Self::PutInbox { name, .. } => whole("inboxes.put", Some(name)),
            Self::DeleteInbox(name) => whole("inboxes.delete", Some(name)),
            Self::Resend(numbers) => about("dead_letters.resend", numbers.first()?, None),
            Self::Purge(numbers) => about("dead_letters.purge", numbers.first()?, None),
            Self::PurgeMailbox(address) => about("mailboxes.purge", printable(address), address.name()),
            Self::Keys(KeyCommand::Put { agent, owner, .. }) => {
                about("keys.put", printable(&owner.address(agent)), Some(agent))
            }
            Self::Keys(KeyCommand::Delete { agent, owner, .. }) => {
                about("keys.delete", printable(&owner.address(agent)), Some(agent))
            }
            Self::Keys(_) | Self::Batch(_) | Self::Tick | Self::NoteRefusal { .. } => return None,
        })
    }
}

impl PoolCommand {
    fn operation(&self) -> Option<Operation<'_>> {
        Some(match self {
            Self::Create { id, spec } => about("pools.create", id, Some(&spec.name)),
            Self::Update { id, .. } => about("pools.update", id, None),
            Self::Delete { id, .. } => about("pools.delete", id, None),
            Self::SetImagePolicy { .. } => whole("image_policy.set", None),
            Self::MoveProject { project, .. } => about("projects.move", project, Some(project)),
            Self::Step { .. } | Self::CreateForImage { .. } | Self::DeleteUnused(_) => return None,
        })
    }
}

impl ClusterCommand {
    fn operation(&self) -> Option<Operation<'_>> {
        Some(match self {
            Self::CreateToken(token) if token.scope.is_some() => {
                about("gateway.create_token", token.id, Some(&token.name))
            }
            Self::SetGatewayPolicy { .. } => whole("gateway.set_policy", None),
            Self::ChangeSettings { changes, .. } => Operation {
                id: "settings.change",
                object: changes.keys().map(Name::to_string).reduce(|mut all, key| {
                    all.push(',');
                    all + &key
                }),
                name: None,
            },
            Self::RenewCertificate(host) => about("gateway.renew_certificate", host, None),
            Self::CreateToken(token) => about("tokens.create", token.id, Some(&token.name)),
            Self::RevokeToken(id) => about("tokens.revoke", id, None),
            Self::CreateJoinToken(token) => about("join_tokens.create", token.id, None),
            Self::RevokeJoinToken(id) => about("join_tokens.revoke", id, None),
            Self::LiftBreaker { .. } => whole("breaker.lift", None),
            Self::SetWindows { .. } => whole("liveness.set", None),
            Self::AskForCa { .. } => whole("ca.rotate", None),
            Self::Backup(crate::command::BackupCommand::Request) => whole("backups.request", None),
            Self::NoteRequest { operation, object } => Operation {
                id: operation,
                object: object.as_ref().map(ToString::to_string),
                name: None,
            },
            _ => return None,
        })
    }
}

impl ContainerCommand {
    fn operation(&self) -> Option<Operation<'_>> {
        Some(match self {
            Self::Register { id, name, .. } => about("containers.register", id, Some(name)),
            Self::Remove { id, .. } => about("containers.remove", id, None),
            Self::Cordon { id, .. } => about("containers.cordon", id, None),
            Self::Uncordon { id, .. } => about("containers.uncordon", id, None),
            Self::Label { id, .. } => about("containers.label", id, None),
            Self::Limit { id, .. } => about("containers.limit", id, None),
            Self::Approve { id, .. } => about("containers.approve", id, None),
            _ => return None,
        })
    }
}

impl AgentCommand {
    fn operation(&self) -> Option<Operation<'_>> {
        Some(match self {
            Self::Deploy { id, spec } => about("agents.deploy", id, Some(&spec.name)),
            Self::SetDesired { id, desired, .. } => {
                let operation = match desired {
                    Desired::Running => "agents.start",
                    Desired::Paused => "agents.pause",
                    Desired::Stopped => "agents.stop",
                    Desired::Removed => "agents.delete",
                };
                about(operation, id, None)
            }
            Self::Change { id, change, .. } => {
                let operation = match change {
                    AgentEdit::Update(_) => "agents.update",
                    AgentEdit::Scale(_) => "agents.scale",
                    AgentEdit::Rollback(_) | AgentEdit::RollbackWithData(_) => "agents.rollback",
                    AgentEdit::Restart => "agents.restart",
                    AgentEdit::Resume => "agents.resume",
                };
                about(operation, id, None)
            }
            Self::Emergency(EmergencyCommand::Stop { id, .. }) => about("emergency_stops.create", id, None),
            Self::Emergency(EmergencyCommand::Resume { id, .. }) => about("emergency_stops.resume", id, None),
            _ => return None,
        })
    }
}
