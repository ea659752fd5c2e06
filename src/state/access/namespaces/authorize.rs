//! Decides which commands a scoped token may propose.
//!
//! The check runs in apply, on the state that the command changes, so a name or an id cannot change its owner in between. Each match
//! lists every command, so a new one does not compile without a decision.
//!
//! An object of another namespace gets exactly the rejection of one that does not exist, and no rejection names such an object.
//! The calls in a batch of the hub carry their own tokens, which `resolve_caller` checks.

use std::{borrow::Cow, fmt::Display, sync::Arc};

use super::caller_tokens::is_caller;
use crate::{
    State,
    agents::rollback,
    command::{
        AgentCommand, AgentEdit, BundleCommand, CheckpointCommand, ClusterCommand, Command, ConfigCommand,
        HubCommand, KeyCommand, MigrationCommand, Move, Rejection, SecretCommand, SsoCommand,
    },
    model::{
        Agent, AgentId, AgentSpec, Desired, InputKey, MigrationCause, Name, Namespace, ObjectKind, Scope,
        hub::{Address, MailboxId, TopicPattern},
    },
};

type Verdict = Result<(), Rejection>;

fn cluster_wide() -> Verdict {
    // The text is stored under idempotency keys, so managers of all versions must produce the same one.
    Err(Rejection::Forbidden(
        "this operation affects the whole cluster, and the token is limited to namespaces: use a token without `--namespace`"
            .into(),
    ))
}

fn not_found(kind: ObjectKind, name: impl Display) -> Rejection {
    let name = name.to_string();
    Rejection::NotFound { kind, name }
}

/// Passes if an object is visible, and otherwise rejects it as one that does not exist.
fn found(is_visible: bool, kind: ObjectKind, name: impl Display) -> Verdict {
    is_visible.then_some(()).ok_or_else(|| not_found(kind, name))
}

impl State {
    /// Checks a command for a scope. It returns the command without the foreign dead letters that it names, which are skipped like
    /// those that do not exist.
    pub(crate) fn authorize<'c>(
        &self,
        scope: &Scope,
        command: &'c Command,
    ) -> Result<Cow<'c, Command>, Rejection> {
        if scope.is_cluster() {
            return Ok(Cow::Borrowed(command));
        }
        self.check_scope_exists(scope.namespaces())?;
        match command {
            Command::Cluster(ClusterCommand::NoteRequest { .. }) => Ok(()),
            Command::Cluster(ClusterCommand::CreateToken(token)) if self.is_v4() && is_caller(token) => {
                self.authorize_caller_token(scope, token)
            }
            Command::Cluster(ClusterCommand::RevokeToken(id)) if self.is_v4() => {
                let is_own = self.token(*id).is_some_and(|one| self.shows_token(scope, one));
                found(is_own, ObjectKind::Token, id)
            }
            // The principal of a sign-in is the token that it creates.
            Command::Sso(SsoCommand::SignIn { token, .. }) if token.namespaces == *scope => Ok(()),
            Command::Config(of) => self.authorize_config(scope, of),
            Command::Secret(of) => self.authorize_secret(scope, of),
            Command::Agent(of) => self.authorize_agent(scope, of),
            Command::Checkpoint(of) => self.authorize_checkpoint(scope, of),
            Command::Migration(of) => self.authorize_migration(scope, of),
            Command::Hub(of) => self.authorize_hub(scope, of),
            // `decide_bundle` takes the scope into account.
            Command::Bundle(
                BundleCommand::Append { .. }
                | BundleCommand::Claim { .. }
                | BundleCommand::Discard { .. }
                | BundleCommand::Touch(_),
            ) => Ok(()),
            Command::Bundle(
                BundleCommand::Collect | BundleCommand::Evict | BundleCommand::Prefetched { .. },
            )
            | Command::Cluster(_)
            | Command::Container(_)
            | Command::Engine(_)
            | Command::Discovery(_)
            | Command::Pool(_)
            | Command::Namespace(_)
            | Command::Sso(_) => cluster_wide(),
        }?;
        Ok(match command {
            Command::Hub(HubCommand::Resend(numbers)) => Cow::Owned(Command::Hub(HubCommand::Resend(
                self.own_dead_letters(scope, numbers),
            ))),
            Command::Hub(HubCommand::Purge(numbers)) => Cow::Owned(Command::Hub(HubCommand::Purge(
                self.own_dead_letters(scope, numbers),
            ))),
            _ => Cow::Borrowed(command),
        })
    }

    /// Those of these numbers that belong to dead letters in a scope.
    pub(crate) fn own_dead_letters(&self, scope: &Scope, numbers: &[u64]) -> Vec<u64> {
        let is_own = |number: &u64| {
            self.dead_letter(*number)
                .is_some_and(|dead| scope.covers_address(&dead.address))
        };
        numbers.iter().copied().filter(is_own).collect()
    }

    /// The namespace in which a scope would create an object. The rejection does not depend on whether the name is taken.
    pub(super) fn namespace_for(
        &self,
        scope: &Scope,
        kind: &str,
        name: &Name,
    ) -> Result<&Arc<Namespace>, Rejection> {
        let namespace = self.namespace_of(name).filter(|_| scope.covers(name));
        namespace.ok_or_else(|| {
            let own = scope.namespaces().first().map_or("", |one| one.as_str());
            let flag = match self.is_v4() && scope.namespaces().len() > 1 {
                true => format!("choose one, as in `--namespace {own}`, or "),
                false => String::new(),
            };
            Rejection::Forbidden(format!(
                "{kind} `{name}` is outside the token's namespaces ({scope}): {flag}use a name such as `{own}-{name}`"
            ))
        })
    }

    fn own_agent(&self, scope: &Scope, id: AgentId) -> Option<&Arc<Agent>> {
        self.agent(id).filter(|agent| scope.covers(&agent.spec.name))
    }

    /// Whether a scope covers an agent that may be given by its id.
    fn covers_agent(&self, scope: &Scope, name: &Name) -> bool {
        scope.covers(self.find_agent(name).map_or(name, |agent| &agent.spec.name))
    }

    fn authorize_config(&self, scope: &Scope, command: &ConfigCommand) -> Verdict {
        match command {
            ConfigCommand::Put { name, .. } => self.namespace_for(scope, "config", name).map(drop),
            ConfigCommand::Delete { name, .. } if scope.covers(name) => Ok(()),
            ConfigCommand::Delete { name, condition } => {
                condition.check(None)?;
                Err(not_found(ObjectKind::Config, name))
            }
        }
    }

    fn authorize_secret(&self, scope: &Scope, command: &SecretCommand) -> Verdict {
        match command {
            SecretCommand::Put { name, .. } => self.namespace_for(scope, "secret", name).map(drop),
            SecretCommand::Delete { name, .. } => {
                found(
                    scope.covers(name) && self.secret(name).is_some(),
                    ObjectKind::Secret,
                    name,
                )?;
                let mut readers = self.readers(&InputKey::Secret(name.clone()));
                if readers.all(|agent| scope.covers(&agent.spec.name)) {
                    return Ok(());
                }
                Err(Rejection::Busy(format!(
                    "an agent outside the token's namespaces uses secret `{name}`: ask an admin to update that agent first"
                )))
            }
            SecretCommand::Reseal { .. } => cluster_wide(),
        }
    }

    fn authorize_agent(&self, scope: &Scope, command: &AgentCommand) -> Verdict {
        let own = |id: AgentId| {
            self.own_agent(scope, id)
                .ok_or_else(|| not_found(ObjectKind::Agent, id))
        };
        match command {
            AgentCommand::Deploy { spec, .. } => {
                let namespace = self.namespace_for(scope, "agent", &spec.name)?;
                self.check_scoped_spec(scope, namespace, None, spec)?;
                self.check_no_stop_matches(spec)
            }
            AgentCommand::SetDesired { id, desired, .. } => {
                let agent = own(*id)?;
                match desired {
                    // A deleted agent could be deployed again with other labels.
                    Desired::Running | Desired::Removed => self.check_no_stop_covers(agent),
                    Desired::Stopped | Desired::Paused => Ok(()),
                }
            }
            AgentCommand::Change { id, change, .. } => self.authorize_edit(scope, own(*id)?, change),
            AgentCommand::Place(_)
            | AgentCommand::Report { .. }
            | AgentCommand::Advance(_)
            | AgentCommand::Preempt(_)
            | AgentCommand::Unschedulable { .. }
            | AgentCommand::Emergency(_)
            | AgentCommand::Run(_)
            | AgentCommand::Sleep(_) => cluster_wide(),
        }
    }

    fn authorize_edit(&self, scope: &Scope, agent: &Agent, edit: &AgentEdit) -> Verdict {
        let spec = match edit {
            AgentEdit::Update(spec) => spec,
            AgentEdit::Rollback(to) | AgentEdit::RollbackWithData(to) => &rollback::target(agent, *to)?.spec,
            AgentEdit::Scale(_) => return Ok(()),
            AgentEdit::Restart | AgentEdit::Resume => return self.check_no_stop_covers(agent),
        };
        let namespace = self.namespace_for(scope, "agent", &agent.spec.name)?;
        // A withdrawn value counts as new, so the team learns that it has no effect.
        self.check_scoped_spec(scope, namespace, Some(&*self.granted_spec(agent)), spec)
    }

    fn check_no_stop_covers(&self, agent: &Agent) -> Verdict {
        self.emergency_stop_of(agent.id).map_or(Ok(()), |stop| {
            Err(Rejection::Busy(format!(
                "agent `{}` is covered by emergency stop {1}, which a token that is limited to namespaces cannot override: ask \
                 an admin to run `quorate emergency resume {1}`",
                agent.spec.name, stop.id
            )))
        })
    }

    /// A stop does not cover later agents, so a copy of a stopped agent would run.
    fn check_no_stop_matches(&self, spec: &AgentSpec) -> Verdict {
        let mut stops = self.emergency_stops();
        let matching = stops.find(|stop| stop.is_active() && spec.has_labels(&stop.selector));
        matching.map_or(Ok(()), |stop| {
            Err(Rejection::Busy(format!(
                "agent `{}` matches emergency stop {1}, which a token that is limited to namespaces cannot override: ask an \
                 admin to run `quorate emergency resume {1}`",
                spec.name, stop.id
            )))
        })
    }

    fn authorize_checkpoint(&self, scope: &Scope, command: &CheckpointCommand) -> Verdict {
        let is_own = |id: AgentId| self.own_agent(scope, id).is_some();
        match command {
            CheckpointCommand::Put {
                replica,
                writer: None,
                ..
            }
            | CheckpointCommand::Restore { replica, .. }
            | CheckpointCommand::StageArchive { replica, .. }
            | CheckpointCommand::PutArchive { replica, .. } => {
                found(is_own(replica.agent), ObjectKind::Agent, replica)
            }
            CheckpointCommand::Remove { replica, version } => {
                found(is_own(replica.agent), ObjectKind::Checkpoint, version)
            }
            CheckpointCommand::Put { writer: Some(_), .. }
            | CheckpointCommand::Collect { .. }
            | CheckpointCommand::RecordLosses { .. }
            | CheckpointCommand::StageChunks { .. }
            | CheckpointCommand::Save(_)
            | CheckpointCommand::PutDirectory { .. } => cluster_wide(),
        }
    }

    fn authorize_migration(&self, scope: &Scope, command: &MigrationCommand) -> Verdict {
        match command {
            MigrationCommand::Begin(Move {
                replica,
                to,
                cause: MigrationCause::Operator,
                ..
            }) => {
                let agent = self.own_agent(scope, replica.agent);
                let agent = agent.ok_or_else(|| not_found(ObjectKind::Agent, replica.agent))?;
                if self
                    .container(*to)
                    .is_some_and(|one| self.shows_container(scope, one))
                {
                    return Ok(());
                }
                Err(Rejection::Busy(format!(
                    "cannot move {}/{}: there is no such container",
                    agent.spec.name, replica.ordinal
                )))
            }
            MigrationCommand::Cancel(id) => {
                let is_own = self.migration(*id).is_some_and(|one| scope.covers(&one.agent));
                found(is_own, ObjectKind::Migration, id)
            }
            MigrationCommand::Begin(_)
            | MigrationCommand::Drain { .. }
            | MigrationCommand::Undrain(_)
            | MigrationCommand::DrainOwn { .. }
            | MigrationCommand::NoteObstacle { .. }
            | MigrationCommand::Rebalance { .. }
            | MigrationCommand::Evict(_) => cluster_wide(),
        }
    }

    fn authorize_hub(&self, scope: &Scope, command: &HubCommand) -> Verdict {
        match command {
            HubCommand::PutInbox { name, subscribe, .. } => self.authorize_inbox(scope, name, subscribe),
            HubCommand::DeleteInbox(name) => {
                found(scope.covers(name), ObjectKind::Mailbox, format!("inbox:{name}"))
            }
            HubCommand::Resend(_) | HubCommand::Purge(_) => Ok(()),
            HubCommand::PurgeMailbox(address) => {
                let is_own = match address {
                    Address::Agent(name) | Address::Replica(name, _) | Address::Key(name, _) => {
                        self.covers_agent(scope, name)
                    }
                    other => scope.covers_address(other),
                };
                found(is_own, ObjectKind::Mailbox, address)
            }
            HubCommand::Keys(KeyCommand::Put { agent, .. } | KeyCommand::Delete { agent, .. }) => {
                found(self.covers_agent(scope, agent), ObjectKind::Agent, agent)
            }
            HubCommand::Keys(KeyCommand::Fire(_) | KeyCommand::Pack { .. } | KeyCommand::Expire { .. })
            | HubCommand::Batch(_)
            | HubCommand::Tick
            | HubCommand::NoteRefusal { .. } => cluster_wide(),
        }
    }

    fn authorize_inbox(&self, scope: &Scope, name: &Name, subscribe: &[TopicPattern]) -> Verdict {
        let namespace = self.namespace_for(scope, "inbox", name)?;
        let current = self.mailbox(&MailboxId::Inbox(name.clone()));
        for pattern in subscribe {
            if !current.is_some_and(|inbox| inbox.subscriptions().any(|one| one == pattern)) {
                super::spec::check_reach(namespace, "subscribe", pattern, Some(pattern.as_str()))?;
            }
        }
        Ok(())
    }
}
