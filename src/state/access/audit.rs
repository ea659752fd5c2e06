//! The audit: who has changed what through the API, and from where.
//!
//! Only what took effect is here, and what the hub has refused to runners. Other refusals are in the log of the manager that was asked. No value is kept: the names
//! of what was changed have to do.
//!
//! Kept for 90 days of log time, and the last of each kind: whoever may change agents or configs can't push out what admins
//! have done to the cluster and its engines.

use std::{collections::BTreeSet, sync::Arc, time::Duration};

use imbl::Vector;
use serde::{Deserialize, Serialize};
use smol_str::SmolStr;

use crate::{
    State,
    cluster::{events, quota::bounded},
    command::{
        AgentCommand, Command, EmergencyCommand, HubCommand, MigrationCommand, Principal, Proposal,
        Selection, SsoCommand,
    },
    model::{Name, Revision, Role, Timestamp},
};

const KEEP_FOR: Duration = Duration::from_secs(90 * 24 * 3600);
/// Of each kind: about 5 MB of memory.
const KEEP_AT_MOST: usize = 20_000;

/// A change that somebody has made through the API.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct AuditRecord {
    /// The entry that made it.
    pub revision: Revision,
    /// Log time.
    pub at: Timestamp,
    /// Who, and from where.
    pub by: Principal,
    /// The role that the token had.
    pub role: Option<Role>,
    /// The API's name of what was done, such as `tokens.revoke`.
    pub operation: SmolStr,
    /// The id of what it was done to.
    pub object: Option<SmolStr>,
    /// The name of that.
    pub name: Option<Name>,
}

/// The records that are kept, oldest first.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
pub(crate) struct Audit {
    #[serde(deserialize_with = "events::read")]
    cluster: Vector<Arc<AuditRecord>>,
    #[serde(deserialize_with = "events::read")]
    configs: Vector<Arc<AuditRecord>>,
    #[serde(deserialize_with = "events::read")]
    others: Vector<Arc<AuditRecord>>,
}

impl Audit {
    fn kinds(&self) -> [&Vector<Arc<AuditRecord>>; 3] {
        [&self.cluster, &self.configs, &self.others]
    }

    fn note(&mut self, command: &Command, record: AuditRecord) {
        let now = record.at;
        let kept = match command {
            // Operators may ask for some of it, and as often as they like.
            Command::Cluster(_)
            | Command::Engine(_)
            | Command::Pool(_)
            | Command::Namespace(_)
            | Command::Sso(SsoCommand::PutRule { .. } | SsoCommand::DeleteRule { .. })
                if record.role != Some(Role::Operator) =>
            {
                &mut self.cluster
            }
            Command::Config(_) => &mut self.configs,
            _ => &mut self.others,
        };
        kept.push_back(Arc::new(record));
        let old = |kept: &Vector<Arc<AuditRecord>>| {
            let oldest = kept.front();
            kept.len() > KEEP_AT_MOST || oldest.is_some_and(|oldest| now.since(oldest.at) >= KEEP_FOR)
        };
        while old(kept) {
            kept.pop_front();
        }
    }

    /// Whether they are in order and within their bounds.
    pub(crate) fn is_sound(&self, revision: Revision) -> bool {
        self.kinds().into_iter().all(|kept| {
            let ascend = kept
                .iter()
                .zip(kept.iter().skip(1))
                .all(|(one, next)| one.revision < next.revision);
            ascend && kept.len() <= KEEP_AT_MOST && kept.last().is_none_or(|last| last.revision <= revision)
        })
    }
}

impl State {
    /// What there will be to tell of a proposal if it takes effect; nothing of what no client asked for.
    pub(crate) fn asked_for(&self, proposal: &Proposal) -> Option<AuditRecord> {
        if let Command::Hub(HubCommand::NoteRefusal {
            placement,
            offence,
            target,
        }) = &proposal.command
        {
            let agent = self
                .placement(*placement)
                .and_then(|one| self.agent(one.replica.agent));
            return Some(AuditRecord {
                revision: self.revision,
                at: self.now,
                by: proposal.by.clone(),
                role: None,
                operation: offence.operation().into(),
                object: Some(target.clone().unwrap_or_else(|| placement.to_string().into())),
                name: agent.map(|agent| agent.spec.name.clone()),
            });
        }
        let id = proposal.by.token()?;
        let operation = proposal.command.operation()?;
        let name = operation
            .name
            .cloned()
            .or_else(|| self.name_of_object(&proposal.command));
        let (object, name) = match &proposal.command {
            Command::Hub(HubCommand::Resend(numbers) | HubCommand::Purge(numbers)) if self.is_v2() => {
                let scope = proposal.by.scope().cloned().unwrap_or_default();
                self.describe_dead_letters(&self.own_dead_letters(&scope, numbers))
            }
            Command::Agent(AgentCommand::Emergency(EmergencyCommand::Stop { selector, reason, .. })) => {
                let repeated = self.repeated_stop(selector, reason);
                (
                    repeated.map(|stop| stop.id.to_string()).or(operation.object),
                    name,
                )
            }
            command => (operation.object.or_else(|| self.selection_of(command)), name),
        };
        Some(AuditRecord {
            revision: self.revision,
            at: self.now,
            by: proposal.by.clone(),
            role: match &proposal.command {
                Command::Sso(SsoCommand::SignIn { token, .. }) => Some(token.role),
                _ => self.token(id).map(|token| token.role),
            },
            operation: operation.id.into(),
            object: object.map(SmolStr::from),
            name,
        })
    }

    /// Notes what took effect.
    pub(crate) fn note_audit(&mut self, command: &Command, record: Option<AuditRecord>) {
        match record {
            // A viewer can sign in as often as it likes, and must not push out the records of changes.
            Some(record) if matches!(command, Command::Sso(SsoCommand::SignIn { .. })) => {
                self.refusals.note(command, record);
            }
            Some(record) if record.by.is_client() => self.audit.note(command, record),
            Some(record) => self.refusals.note(command, record),
            None => {}
        }
    }

    /// The object and the name for a record about dead letters: their count and mailbox, and their owner if they have only one.
    fn describe_dead_letters(&self, numbers: &[u64]) -> (Option<String>, Option<Name>) {
        let numbers = BTreeSet::from_iter(numbers);
        let letters: Vec<_> = numbers
            .into_iter()
            .filter_map(|number| self.dead_letter(*number))
            .collect();
        let mailboxes: BTreeSet<_> = letters.iter().map(|dead| &dead.address).collect();
        let owners: BTreeSet<_> = mailboxes.iter().filter_map(|address| address.name()).collect();
        let object = match (letters.as_slice(), mailboxes.len()) {
            ([only], _) => only.number.to_string(),
            ([first, ..], 1) => format!("{} dead letters of {}", letters.len(), first.address),
            (_, count) => format!("{} dead letters of {count} mailboxes", letters.len()),
        };
        (
            Some(object),
            owners.first().copied().filter(|_| owners.len() == 1).cloned(),
        )
    }

    /// The engine and the selector of a command about several containers, such as `gpu/zone=a`.
    fn selection_of(&self, command: &Command) -> Option<String> {
        let Command::Migration(
            MigrationCommand::Drain { containers, .. } | MigrationCommand::Undrain(containers),
        ) = command
        else {
            return None;
        };
        let Selection::Matching { engine, selector } = containers else {
            return None;
        };
        let engine = engine
            .and_then(|id| self.engine(id))
            .map_or("", |engine| engine.name.as_str());
        self.is_v2()
            .then(|| bounded(format!("{engine}/{selector}").trim_matches('/')))
    }

    /// The name of what a command is about, which names it by id.
    fn name_of_object(&self, command: &Command) -> Option<Name> {
        use crate::command::{
            AgentCommand as A, CheckpointCommand as K, ClusterCommand as U, ContainerCommand as C,
            EngineCommand as E, MigrationCommand as M, Move, PoolCommand as P, Selection::One,
        };
        match command {
            Command::Cluster(U::RevokeToken(id)) => self.token(*id).map(|token| token.name.clone()),
            Command::Container(
                C::Remove { id, .. }
                | C::Cordon { id, .. }
                | C::Uncordon { id, .. }
                | C::Label { id, .. }
                | C::Limit { id, .. }
                | C::Approve { id, .. },
            )
            | Command::Migration(
                M::Drain {
                    containers: One(id, _),
                    ..
                }
                | M::Undrain(One(id, _)),
            ) => self.container(*id).map(|container| container.name.clone()),
            Command::Agent(A::SetDesired { id, .. } | A::Change { id, .. }) => {
                self.agent(*id).map(|agent| agent.spec.name.clone())
            }
            Command::Checkpoint(
                K::Put { replica, .. }
                | K::PutArchive { replica, .. }
                | K::Remove { replica, .. }
                | K::Restore { replica, .. },
            )
            | Command::Migration(M::Begin(Move { replica, .. })) => {
                self.agent(replica.agent).map(|agent| agent.spec.name.clone())
            }
            Command::Migration(M::Cancel(id)) => self.migration(*id).map(|one| one.agent.clone()),
            Command::Pool(P::Update { id, .. } | P::Delete { id, .. }) => {
                self.pool(*id).map(|pool| pool.spec.name.clone())
            }
            Command::Engine(E::Remove { id, .. }) => self.engine(*id).map(|engine| engine.name.clone()),
            _ => None,
        }
    }

    /// What clients have changed, the newest first, from before `before` on.
    pub fn audit(&self, before: Option<Revision>) -> impl Iterator<Item = &Arc<AuditRecord>> {
        let wanted = move |record: &&Arc<AuditRecord>| before.is_none_or(|before| record.revision < before);
        let [cluster, configs, others] = self.audit.kinds();
        let mut kinds = [cluster, configs, others, &self.refusals.others]
            .map(|kept| kept.iter().rev().filter(wanted).peekable());
        std::iter::from_fn(move || {
            let newest = kinds
                .iter_mut()
                .filter_map(|kept| Some(kept.peek()?.revision))
                .max()?;
            kinds
                .iter_mut()
                .find_map(|kept| kept.next_if(|record| record.revision == newest))
        })
    }
}
