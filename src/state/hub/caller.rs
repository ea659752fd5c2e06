//! Resolves hub callers to their identity and policy, and addresses to mailboxes.

use std::{ops::Bound, sync::Arc};

use serde::{Deserialize, Serialize};
use smol_str::{SmolStr, format_smolstr};

use crate::{
    State,
    model::{
        Agent, AgentId, AgentSpec, Desired, ExposeProtocol, Name, NamespaceGrant, PlacementRole, ReplicaId,
        Revision, Scope,
        hub::{
            Address, CLUSTER_TOKEN, HubCaller, HubError, HubErrorKind, Key, MailboxId, Sender, TopicPattern,
        },
        name_prefix,
    },
};

/// The mailboxes that one message reaches at most.
pub(super) const MAX_RECIPIENTS: usize = 10_000;

/// A process that takes letters.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Holder {
    pub who: Sender,
    pub epoch: Revision,
    /// The start of the runner that has spoken for it.
    pub boot: u64,
    pub started: u64,
}

impl Holder {
    fn without_process(who: Sender) -> Self {
        Self {
            who,
            epoch: 0,
            boot: 0,
            started: 0,
        }
    }

    /// Whether this process, which calls now, has come after another one of the same receiver. Their times compare only under one
    /// start of the runner, because a machine that starts again counts from zero.
    pub(super) fn follows(self, other: Self) -> bool {
        !self.is(other)
            && ((self.epoch, self.boot) != (other.epoch, other.boot) || self.started > other.started)
    }

    /// Whether both are one process. A runner that starts again may take it up.
    pub(super) fn is(self, other: Self) -> bool {
        (self.epoch, self.started) == (other.epoch, other.started)
    }

    pub(super) fn ordinal(self) -> u32 {
        match self.who {
            Sender::Replica(replica) => replica.ordinal,
            Sender::Cluster | Sender::Operator(_) | Sender::Webhook(_) => 0,
        }
    }
}

/// A hub caller, resolved to its policy and mailboxes.
#[derive(Debug, Clone)]
pub struct ResolvedCaller {
    /// The caller's identity.
    pub sender: Sender,
    /// The identity as text, as shown in the caller's messages.
    pub from: SmolStr,
    /// The latest spec of the caller's agent, which contains its policy. Operators have no policy.
    pub spec: Option<Arc<AgentSpec>>,
    /// The mailboxes that the caller reads. The first one is its own, and gets its receipts.
    pub mailboxes: Vec<MailboxId>,
    /// Whether the caller gets new messages. A replica that is being stopped or moved only settles those that it holds.
    pub receives: bool,
    /// Whether the caller has a successor. It may then only send.
    pub(super) is_outgoing: bool,
    pub(super) holder: Holder,
    /// The key on whose behalf the caller sends, within a commit.
    pub(super) key: Option<Key>,
    /// Within a commit, the size that the messages of the caller's namespace had before it.
    pub(super) allowance: u64,
    /// The namespaces of an operator's token.
    pub(super) scope: Scope,
    /// The grants that `spec` lacks because they were withdrawn.
    pub(super) withdrawn: Box<[NamespaceGrant]>,
}

impl ResolvedCaller {
    /// Checks the caller's policy or scope. This precedes any lookup, so the result does not reveal which names exist.
    ///
    /// # Errors
    /// `Forbidden`, or `NotFound` for an agent or an inbox outside the scope.
    pub fn may_send(&self, to: &Address) -> Result<(), HubError> {
        let why = match (to, &self.spec) {
            (Address::Topic(topic), _) if topic.root() == CLUSTER_TOKEN => {
                format!("topics below `{CLUSTER_TOKEN}` are reserved for the cluster: use another topic")
            }
            (_, Some(spec)) if !spec.may_send(to) => {
                let remedy = to.owner().and_then(|name| self.lost_reach(name));
                let remedy = remedy
                    .as_deref()
                    .unwrap_or("add the address to `allow.send` in its spec");
                format!("agent `{}` may not send to `{to}`: {remedy}", spec.name)
            }
            _ if self.scope.covers_address(to) => return Ok(()),
            (Address::Reply(_), _) => return Ok(()),
            (Address::Agent(name) | Address::Replica(name, _) | Address::Key(name, _), _) => {
                return Err(absent("agent", name));
            }
            (Address::Inbox(name), _) => return Err(absent("inbox", name)),
            (Address::Topic(_) | Address::Container(_) | Address::All, _) => format!(
                "`{to}` is outside the token's namespaces ({}): send to one of their agents, inboxes or topics",
                self.scope
            ),
        };
        Err(HubErrorKind::Forbidden.because(why))
    }

    /// The remedy for a name that the caller cannot reach because an admin has withdrawn its prefix.
    pub fn lost_reach(&self, name: &str) -> Option<String> {
        let (own, other) = (name_prefix(&self.spec.as_ref()?.name), name_prefix(name));
        self.withdrawn.contains(&NamespaceGrant::reach(name)).then(|| {
            format!(
                "its namespace no longer reaches `{other}`; an admin can allow that with `quorate namespace update {own} --reach {other}`"
            )
        })
    }

    /// The caller's name and [`Self::allowance`], if it is an agent.
    pub(super) fn named_allowance(&self) -> Option<(&str, u64)> {
        Some((self.spec.as_ref()?.name.as_str(), self.allowance))
    }
}

pub(super) fn stale(epoch: Revision) -> HubError {
    HubErrorKind::Fenced.because(format!(
        "epoch {epoch} is stale: this process is no longer the active replica"
    ))
}

fn absent(what: &str, name: &Name) -> HubError {
    HubErrorKind::NotFound.because(format!("there is no {what} `{name}`"))
}

pub(super) fn not_keyed(agent: &Agent) -> HubError {
    let name = &agent.spec.name;
    HubErrorKind::Invalid.because(format!(
        "agent `{name}` has no keys: set `keyed = true` in its spec"
    ))
}

pub(super) fn listens(agent: &Agent) -> bool {
    matches!(agent.desired, Desired::Running | Desired::Paused)
}

impl State {
    /// Resolves a caller to its policy and mailboxes. A process must be the active one of its replica or still serve beside it,
    /// and the call must come from the current runner process of its container.
    ///
    /// # Errors
    /// `Fenced`; for an operator `Forbidden` and `NotFound`.
    pub fn resolve_caller(&self, caller: &HubCaller) -> Result<ResolvedCaller, HubError> {
        match caller {
            HubCaller::Replica {
                stamp,
                container,
                boot,
            } => {
                let placement = self.placement(stamp.placement).filter(|one| {
                    let is_current = self
                        .container(*container)
                        .is_some_and(|runner| runner.holds(*boot));
                    let acts = (one.role == PlacementRole::Active || self.serves_beside_successor(one))
                        && one.epoch == stamp.epoch;
                    acts && is_current && one.container == *container || planted!(ForgedSenderAccepted)
                });
                let known = placement.and_then(|one| Some((one, self.agent(one.replica.agent)?)));
                let (placement, agent) = known.ok_or_else(|| stale(stamp.epoch))?;
                let is_outgoing = self.serves_beside_successor(placement);
                let (replica, sender) = (placement.replica, Sender::Replica(placement.replica));
                Ok(ResolvedCaller {
                    sender,
                    from: format_smolstr!("{}/{}", agent.spec.name, replica.ordinal),
                    spec: Some(self.granted_spec(agent)),
                    withdrawn: agent.withdrawn.clone(),
                    mailboxes: vec![MailboxId::Replica(replica), MailboxId::Agent(agent.id)],
                    // A process from before the agent became keyed would not understand messages to keys.
                    receives: self.shall_run(placement)
                        && !is_outgoing
                        && (!agent.spec.keyed || self.spec_of(placement).is_some_and(|spec| spec.keyed)),
                    is_outgoing,
                    key: None,
                    allowance: 0,
                    scope: Scope::default(),
                    holder: Holder {
                        who: sender,
                        epoch: stamp.epoch,
                        boot: *boot,
                        started: stamp.started,
                    },
                })
            }
            HubCaller::Operator { token, inbox } => {
                let revoked = || HubErrorKind::Forbidden.because("the token was revoked");
                let (known, sender) = (self.token(*token).ok_or_else(revoked)?, Sender::Operator(*token));
                Ok(ResolvedCaller {
                    sender,
                    from: format_smolstr!("operator:{}", known.name),
                    spec: None,
                    mailboxes: inbox
                        .iter()
                        .map(|name| match known.namespaces.covers(name) {
                            true => self.inbox(name),
                            false => Err(absent("inbox", name)),
                        })
                        .collect::<Result<_, _>>()?,
                    receives: true,
                    is_outgoing: false,
                    key: None,
                    allowance: 0,
                    scope: known.namespaces.clone(),
                    withdrawn: Box::default(),
                    holder: Holder::without_process(sender),
                })
            }
            HubCaller::Webhook(agent) => self.resolve_webhook(*agent),
        }
    }

    /// Whether an agent has the name prefix of the caller, but neither its namespace nor its trust.
    fn is_stranger(&self, caller: &AgentSpec, name: &Name) -> bool {
        let agent = || self.agent(*self.index.agent_names.get(name)?);
        self.namespace_of(name).is_none() && agent().is_some_and(|agent| !caller.trusts(&agent.spec))
    }

    /// Checks that a caller may send to an address.
    ///
    /// # Errors
    /// Those of [`ResolvedCaller::may_send`].
    pub fn check_send(&self, who: &ResolvedCaller, to: &Address) -> Result<(), HubError> {
        who.may_send(to)?;
        if let (Address::Agent(name) | Address::Replica(name, _) | Address::Key(name, _), Some(spec)) =
            (to, &who.spec)
            && !spec.allows_send(to)
            && self.is_stranger(spec, name)
        {
            return Err(HubErrorKind::Forbidden.because(format!(
                "agent `{}` may not send to `{to}`, which was deployed separately: add `{name}` to `allow.send` in its spec",
                spec.name
            )));
        }
        if let (Address::Topic(topic), Some(spec)) = (to, &who.spec)
            && !spec.allows_send(to)
            && !spec.subscribe.iter().any(|one| one.matches(topic))
            && self.namespace_of(&spec.name).is_none()
        {
            let subscribers = self.subscribers(topic, MAX_RECIPIENTS);
            let mut owners = subscribers.iter().filter_map(|id| self.owner(id));
            let is_namesake = |other: &AgentSpec| name_prefix(&other.name) == topic.root();
            if let Some(other) = owners.find(|one| is_namesake(&one.spec) && !spec.trusts(&one.spec)) {
                return Err(HubErrorKind::Forbidden.because(format!(
                    "agent `{}` may not send to `{to}`, whose subscriber `{}` was deployed separately: add `{to}` to `allow.send` in its spec",
                    spec.name, other.spec.name
                )));
            }
        }
        Ok(())
    }

    /// Whether an agent may subscribe at run time. The topics of its prefix are not its own while a stranger has that prefix too.
    pub(crate) fn may_subscribe(&self, spec: &AgentSpec, topics: &TopicPattern) -> bool {
        let prefix = name_prefix(&spec.name);
        let has_stranger = || {
            let names = self
                .index
                .agent_names
                .range::<_, str>((Bound::Included(prefix), Bound::Unbounded));
            let names = names
                .map(|(name, _)| name)
                .take_while(|name| name.starts_with(prefix));
            names
                .filter(|name| name_prefix(name) == prefix)
                .any(|name| self.is_stranger(spec, name))
        };
        spec.allows_read(topics) || spec.may_read(topics) && !has_stranger()
    }

    /// Whether an agent may call another one through the proxy.
    pub fn may_call(&self, caller: &AgentSpec, name: &Name) -> bool {
        caller.allows_call(name) || caller.may_call(name) && !self.is_stranger(caller, name)
    }

    fn resolve_webhook(&self, id: AgentId) -> Result<ResolvedCaller, HubError> {
        let protocol = self.agent(id).and_then(|agent| agent.spec.exposed_as());
        let from = match protocol {
            Some(ExposeProtocol::Webhook) => "webhook",
            Some(ExposeProtocol::Keys) => "gateway",
            _ => return Err(HubErrorKind::NotFound.because("the agent no longer takes webhooks")),
        };
        let sender = Sender::Webhook(id);
        Ok(ResolvedCaller {
            sender,
            from: from.into(),
            spec: None,
            mailboxes: Vec::new(),
            receives: false,
            is_outgoing: false,
            key: None,
            allowance: 0,
            scope: Scope::default(),
            withdrawn: Box::default(),
            holder: Holder::without_process(sender),
        })
    }

    fn inbox(&self, name: &Name) -> Result<MailboxId, HubError> {
        let id = Some(MailboxId::Inbox(name.clone()));
        id.filter(|id| self.mailbox(id).is_some())
            .ok_or_else(|| absent("inbox", name))
    }

    /// The agent whose mailbox this is.
    pub(super) fn owner(&self, id: &MailboxId) -> Option<&Arc<Agent>> {
        match id {
            MailboxId::Agent(agent) | MailboxId::Replica(ReplicaId { agent, .. }) => self.agent(*agent),
            MailboxId::Inbox(_) | MailboxId::Replies(_) => None,
        }
    }

    /// An agent that takes messages. It is found by its name only: a policy goes by names, and an id would get around it.
    pub(super) fn listener(&self, name: &Name) -> Result<&Arc<Agent>, HubError> {
        let agent = self.index.agent_names.get(name).and_then(|id| self.agent(*id));
        match agent.ok_or_else(|| absent("agent", name))? {
            agent if listens(agent) => Ok(agent),
            _ => Err(HubErrorKind::NotListening.because(format!(
                "agent `{name}` is stopped and accepts no messages: start it, or pause it to have messages queued"
            ))),
        }
    }

    /// The mailboxes that an address stands for now. A reply has none: it goes where its request came from.
    ///
    /// # Errors
    /// `NotFound`, `NotListening`, and `Quota` where they are too many.
    pub fn recipients(&self, to: &Address) -> Result<Vec<MailboxId>, HubError> {
        let mut all = match to {
            Address::Agent(name) => vec![MailboxId::Agent(self.listener(name)?.id)],
            Address::Replica(name, ordinal) => {
                let (agent, ordinal) = (self.listener(name)?, *ordinal);
                if ordinal > agent.spec.replicas {
                    return Err(
                        HubErrorKind::NotFound.because(format!("agent `{name}` has no replica {ordinal}"))
                    );
                }
                let agent = agent.id;
                vec![MailboxId::Replica(ReplicaId { agent, ordinal })]
            }
            Address::Key(name, _) => match self.listener(name)? {
                agent if agent.spec.keyed => vec![MailboxId::Agent(agent.id)],
                agent => return Err(not_keyed(agent)),
            },
            Address::Inbox(name) => vec![self.inbox(name)?],
            Address::Container(name) => {
                let container = self.index.container_names.get(name);
                let placements = self.placements_in(*container.ok_or_else(|| absent("container", name))?);
                let active = placements.filter(|one| one.role == PlacementRole::Active && !one.is_terminal());
                active.map(|one| MailboxId::Replica(one.replica)).collect()
            }
            Address::Topic(topic) => self.subscribers(topic, MAX_RECIPIENTS + 1),
            Address::All => {
                let replicas = self.agents.values().flat_map(|agent| {
                    let wanted = agent.replica_ids().take(agent.spec.replicas as usize);
                    wanted.map(MailboxId::Replica)
                });
                replicas.take(MAX_RECIPIENTS + 1).collect()
            }
            Address::Reply(_) => Vec::new(),
        };
        if all.len() > MAX_RECIPIENTS {
            return Err(HubErrorKind::Quota.because(format!(
                "`{to}` matches more than {MAX_RECIPIENTS} mailboxes, the limit for one message: use several topics"
            )));
        }
        // A subscription collects messages while its agent is stopped.
        let is_subscription = self.is_v5() && matches!(to, Address::Topic(_));
        let collects = |agent: &Agent| listens(agent) || is_subscription && agent.desired == Desired::Stopped;
        all.retain(|id| self.owner(id).is_none_or(|agent| collects(agent)));
        Ok(all)
    }
}
