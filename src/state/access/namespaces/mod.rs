//! Namespaces: their records, and the rules that follow from them.
//!
//! | file | rule |
//! |---|---|
//! | `authorize` | a scoped token changes only the objects of its namespaces, and learns nothing about others |
//! | `spec` | a spec from a scoped token names only what its namespace may use |
//! | `grants` | a grant that an admin withdraws ends for the agents that use it |
//! | `caller_tokens` | a scoped operator manages the caller tokens of its own agents |
//! | `uploads` | a scoped token uses only the bundles whose bytes it has sent |
//! | `usage`, `quota` | no request takes a namespace over its quota |
//! | `tenants` | a container of a pool serves one namespace, or only agents outside all namespaces |
//!
//! A cluster without namespaces pays one lookup in an empty table for each rule. Namespaces separate colleagues; they do not isolate
//! processes that share a container.

mod authorize;
mod caller_tokens;
pub(crate) mod grants;
mod quota;
pub(crate) mod reads;
mod spec;
mod tenants;
mod uploads;
mod usage;

use std::{ops::Bound, sync::Arc};

use imbl::OrdMap;

pub(crate) use self::{uploads::Upload, usage::Holdings};
use crate::{
    Decision, State,
    command::{NamespaceCommand, Outcome, Precondition, Rejection},
    model::{
        Event, MAX_NAMESPACES, Name, Namespace, NamespaceName, NamespaceSpec, Role, Token,
        hub::{CLUSTER_TOKEN, MailboxId},
        name_prefix,
    },
};

fn missing(name: &NamespaceName) -> Rejection {
    Rejection::Missing(format!(
        "there is no namespace `{name}`: an admin can create it with `quorate namespace create {name}`"
    ))
}

/// The entries of a table that a namespace owns, after the name `after`. They are contiguous, because `-` and `.` sort before all
/// other characters of a name.
fn owned<'a, V: Clone>(
    table: &'a OrdMap<Name, V>,
    namespace: &'a NamespaceName,
    after: Option<Name>,
) -> impl Iterator<Item = (&'a Name, &'a V)> {
    let from = match after {
        Some(after) if after >= *namespace.as_name() => Bound::Excluded(after),
        _ => Bound::Included(namespace.as_name().clone()),
    };
    let rest = table.range((from, Bound::Unbounded));
    rest.take_while(move |(name, _)| namespace.owns(name))
}

impl State {
    pub(crate) fn decide_namespace(&mut self, command: &NamespaceCommand) -> Decision {
        match command {
            NamespaceCommand::Put {
                name,
                spec,
                condition,
            } => self.put_namespace(name, spec, condition),
            NamespaceCommand::Delete { name, condition } => self.delete_namespace(name, condition),
        }
    }

    fn put_namespace(
        &mut self,
        name: &NamespaceName,
        spec: &NamespaceSpec,
        condition: &Precondition,
    ) -> Decision {
        if !self.is_v3() {
            return Err(Rejection::Busy(
                "namespaces need cluster version 3: run `quorate cluster finalize`".into(),
            ));
        }
        name.check_unreserved()
            .map_err(|why| Rejection::Busy(why.to_string()))?;
        spec.check().map_err(|why| Rejection::Busy(why.to_string()))?;
        let known = self.namespaces.get(name).cloned();
        condition.check(known.as_ref().map(|known| known.version))?;
        let created = known.is_none();
        if created && self.namespaces.len() >= MAX_NAMESPACES {
            return Err(Rejection::Quota(format!(
                "the cluster has reached its limit of {MAX_NAMESPACES} namespaces: delete one first"
            )));
        }
        let namespace = Namespace {
            name: name.clone(),
            spec: spec.clone(),
            created_at: known.as_ref().map_or(self.now, |known| known.created_at),
            version: self.revision,
        };
        let namespace = Arc::new(namespace);
        self.namespaces.insert(name.clone(), namespace.clone());
        if let Some(known) = known {
            self.follow_settings(&known, Some(&*namespace));
        }
        if created {
            let counted = self.count_holdings([name], &self.index.agent_names);
            self.index.namespaces.extend(counted);
            self.capture_containers(name);
        }
        Ok(Outcome::Put { created })
    }

    fn delete_namespace(&mut self, name: &NamespaceName, condition: &Precondition) -> Decision {
        let known = self.namespaces.get(name).cloned().ok_or_else(|| missing(name))?;
        condition.check(Some(known.version))?;
        if let Some(rule) = self
            .sso_rules
            .values()
            .find(|rule| rule.spec.namespaces.contains(name))
        {
            return Err(Rejection::Busy(format!(
                "the single sign-on rule `{}` names namespace `{name}`: change or delete the rule first (see `quorate sso ls`)",
                rule.name
            )));
        }
        let is_limited = |token: &&Arc<Token>| {
            token.namespaces.namespaces().contains(name) && token.expires_at.is_none_or(|at| at > self.now)
        };
        if let Some(token) = self.tokens.values().find(is_limited) {
            return Err(Rejection::Busy(format!(
                "token `{}` is limited to namespace `{name}`: revoke it first with `quorate token revoke {}`",
                token.name, token.id
            )));
        }
        self.follow_settings(&known, None);
        self.namespaces.remove(name);
        self.index.namespaces.remove(name);
        self.release_containers(name);
        self.forget_uploads_of(name);
        Ok(Outcome::Done)
    }

    /// Checks that all of these namespaces exist.
    pub(crate) fn check_scope_exists(&self, names: &[NamespaceName]) -> Result<(), Rejection> {
        let unknown = names.iter().find(|name| !self.namespaces.contains_key(*name));
        unknown.map_or(Ok(()), |name| Err(missing(name)))
    }

    /// Checks the namespaces of a new token.
    pub(crate) fn check_token_scope(&self, token: &Token) -> Result<(), Rejection> {
        if !token.namespaces.is_cluster() && !matches!(token.role, Role::Operator | Role::Viewer) {
            return Err(Rejection::Busy(
                "only a token with the role `operator` or `viewer` can be limited to namespaces".into(),
            ));
        }
        self.check_scope_exists(token.namespaces.namespaces())
    }

    /// The namespace that owns the agent, secret, config, inbox or topic with this name, if it exists.
    pub fn namespace_of(&self, name: &str) -> Option<&Arc<Namespace>> {
        if self.namespaces.is_empty() {
            return None;
        }
        self.namespaces.get(name_prefix(name))
    }

    /// The namespace of a mailbox's agent or inbox. Replies are kept for a short time, and belong to none.
    pub(crate) fn namespace_of_mailbox(&self, id: &MailboxId) -> Option<&Arc<Namespace>> {
        if self.namespaces.is_empty() {
            return None;
        }
        match id {
            MailboxId::Agent(agent) => self.namespace_of(&self.agent(*agent)?.spec.name),
            MailboxId::Replica(replica) => self.namespace_of(&self.agent(replica.agent)?.spec.name),
            MailboxId::Inbox(name) => self.namespace_of(name),
            MailboxId::Replies(_) => None,
        }
    }

    /// Whether a subscriber gets an event. In a namespace it gets only that namespace's events, unless `reach` has `cluster`.
    pub(crate) fn may_receive_event(&self, id: &MailboxId, event: &Event) -> bool {
        self.namespace_of_mailbox(id).is_none_or(|namespace| {
            namespace.reaches(CLUSTER_TOKEN) || event.owner().is_some_and(|name| namespace.name.owns(name))
        })
    }

    /// Whether both states have the same namespaces. It compares by identity, so `false` may be wrong.
    pub(crate) fn same_namespaces(&self, other: &Self) -> bool {
        self.namespaces.ptr_eq(&other.namespaces) || self.namespaces.is_empty() && other.namespaces.is_empty()
    }

    /// The first invariant of namespaces that does not hold. Their usage is checked with the other indexes.
    pub(crate) fn namespace_violation(&self) -> Option<&'static str> {
        let exists = |name: &NamespaceName| self.namespaces.contains_key(name);
        let mut tenants = self.tenants.iter();
        let mut uploads = self.uploads.iter();
        if !self.is_v3() && !self.namespaces.is_empty() {
            Some("a namespace exists before cluster version 3")
        } else if self.namespaces.is_empty() && !self.tenants.is_empty() {
            Some("a container has a tenant in a cluster without namespaces")
        } else if !tenants.all(|(id, tenant)| self.containers.contains_key(id) && tenant.iter().all(exists)) {
            Some("a tenant has outlived its container or its namespace")
        } else if !uploads
            .all(|(id, upload)| self.bundles.contains_key(id) && upload.namespaces().all(exists))
        {
            Some("an upload has outlived its bundle or its namespace")
        } else {
            None
        }
    }
}
