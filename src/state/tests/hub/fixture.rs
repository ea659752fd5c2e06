//! Extends the state fixture with the calls of message senders and receivers.

use serde_json::{Value, json};

use crate::{
    command::{AgentEdit, ClusterCommand, DenialReason, HubCommand, HubOp, HubOpResult},
    model::{
        Desired, TokenId,
        hub::{
            Address, DeadReason, Delivery, Disposition, Fetch, FetchResult, HubCaller, HubError,
            HubErrorKind, HubResponse, MailboxId, MessageKind, MessageView, OutgoingMessage, ProcessIdentity,
            SendAck, SendResult, TopicPattern,
        },
    },
    tests::{
        migration_fixture::changing,
        property::{commands::api_token, hub_commands::full_post},
        *,
    },
};

/// What comes of a call of the hub.
pub(in crate::tests) type Answer<T> = std::result::Result<T, HubError>;

/// The mailbox that the replicas of `a2` share.
pub(super) const SHARED: MailboxId = MailboxId::Agent(AgentId(2));

pub(in crate::tests) fn post(id: &str, to: &str) -> OutgoingMessage {
    OutgoingMessage::new(id, to.parse().unwrap(), "")
}

/// One that is changed in some way.
pub(super) fn post_with(id: &str, to: &str, change: impl FnOnce(&mut OutgoingMessage)) -> OutgoingMessage {
    let mut post = post(id, to);
    change(&mut post);
    post
}

pub(in crate::tests) fn reply(id: &str, request: u64) -> OutgoingMessage {
    let (to, kind) = (Address::Reply(request), MessageKind::Reply);
    OutgoingMessage {
        kind,
        ..OutgoingMessage::new(id, to, "")
    }
}

pub(in crate::tests) fn sending(posts: Vec<OutgoingMessage>) -> HubOp {
    let stored = Revision::MAX;
    HubOp::Send { posts, stored }
}

pub(super) fn fetching(ack: &[u64], max: u32, after: Option<u64>) -> HubOp {
    let ack = ack.to_vec();
    HubOp::Fetch(Fetch { ack, max, after })
}

pub(super) fn nack(delay_seconds: u32, dead: bool) -> Disposition {
    let reason = "no good".into();
    Disposition::Nack {
        delay_seconds,
        dead,
        reason,
    }
}

pub(in crate::tests) fn patterns(texts: &[&str]) -> Vec<TopicPattern> {
    texts.iter().map(|text| text.parse().unwrap()).collect()
}

pub(in crate::tests) fn operator(inbox: Option<&str>) -> HubCaller {
    let (token, inbox) = (TokenId(1), inbox.map(|name| name.parse().unwrap()));
    HubCaller::Operator { token, inbox }
}

/// The process of the same placement that was started at another time.
pub(super) fn started_at(caller: &HubCaller, started: u64) -> HubCaller {
    let mut other = caller.clone();
    if let HubCaller::Replica { stamp, .. } = &mut other {
        stamp.started = started;
    }
    other
}

/// The kind of a refusal.
#[track_caller]
pub(in crate::tests) fn refusal<T: std::fmt::Debug>(answer: Answer<T>) -> HubErrorKind {
    answer.unwrap_err().kind
}

/// The ids as a receiver sees them. A duplicate has a `*`, and each failed attempt adds a `!`.
pub(in crate::tests) fn shown(deliveries: &[Delivery]) -> String {
    let each = deliveries.iter().map(MessageView::from).map(|one| {
        let mark = if one.duplicate { "*" } else { "" };
        format!("{}{mark}{}", one.id, "!".repeat(one.attempt as usize - 1))
    });
    each.collect::<Vec<_>>().join(" ")
}

impl StateFixture {
    /// Three containers and an operator. Agent `a1` is in the first container, and may send anywhere. Agent `a2` has these fields,
    /// and a replica in each of these containers.
    pub(in crate::tests) fn with_hub(containers: &[u64], fields: Value) -> Self {
        let mut bench = Self::with_room(3);
        let token = ClusterCommand::CreateToken(api_token(1, true));
        bench.apply(Command::Cluster(token)).unwrap();
        let send = ["*", "topic:>", "inbox:*", "container:*", "all"];
        bench.running_in(&[1], 1, 100, json!({"allow": {"send": send}}));
        bench.running_in(containers, 2, 100, fields);
        bench
    }

    /// One whose hub has letters at each stage, a series that rests, a reply, a dead letter and a refusal.
    pub(in crate::tests) fn with_busy_hub() -> Self {
        let allow = json!({"send": ["inbox:ops"], "call": ["db"], "read": ["news.>"]});
        let fields = json!({"subscribe": ["t.*"], "allow": allow, "mailbox": {"ack_seconds": 60}});
        let mut bench = Self::with_hub(&[2], fields);
        let (sender, receiver) = (bench.process(1, 1), bench.process(2, 1));
        bench.inbox_with("ops", &["t.>"], json!({})).unwrap();
        let request = full_post("request", "topic:t.a".parse().unwrap());
        let request = bench.send_as(&sender, request).unwrap().number;
        let [dead, resting] = bench.mail("a2", ["dead", "resting"]);
        bench.mail("a2/1", ["taken"]);
        bench.mail_with("delayed", "a2", |post| post.delay_seconds = 9);
        bench.mail_with("large", "inbox:ops", |post| {
            post.blob = Some(crate::tests::migration_fixture::stored(1).blob)
        });
        assert_eq!(bench.take(&receiver, 9), "request dead resting taken");
        bench.send_as(&receiver, reply("reply", request)).unwrap();
        bench.settle_as(&receiver, &[dead], nack(0, true));
        assert_eq!(bench.take(&receiver, 9), "resting*");
        bench.settle_as(&receiver, &[resting], nack(9, false));
        let note = HubCommand::NoteRefusal {
            placement: PlacementId(0),
            offence: DenialReason::OutsidePolicy,
            target: Some("all".into()),
        };
        bench.apply(Command::Hub(note)).unwrap();
        bench
    }

    /// The process of a replica, as its runner would stamp it now.
    pub(in crate::tests) fn process(&self, agent: u64, ordinal: u32) -> HubCaller {
        let one = self
            .state
            .active(ReplicaId {
                ordinal,
                ..replica(agent)
            })
            .unwrap();
        let (placement, epoch, started) = (one.id, one.epoch, 100);
        HubCaller::Replica {
            stamp: ProcessIdentity {
                placement,
                epoch,
                started,
            },
            container: one.container,
            boot: self.container(one.container.0).boot,
        }
    }

    /// One entry with these errands of one party.
    pub(in crate::tests) fn ops(&mut self, caller: &HubCaller, ops: Vec<HubOp>) -> Vec<HubOpResult> {
        let batch = ops.into_iter().map(|op| (caller.clone(), op));
        match self.apply(Command::Hub(HubCommand::Batch(batch.collect()))) {
            Ok(Outcome::Errands(answers)) => answers,
            other => panic!("{other:?}"),
        }
    }

    pub(in crate::tests) fn op(&mut self, caller: &HubCaller, op: HubOp) -> Answer<HubResponse> {
        self.ops(caller, vec![op]).remove(0).unwrap()
    }

    pub(in crate::tests) fn send_all(&mut self, caller: &HubCaller, op: HubOp) -> Answer<SendResult> {
        self.op(caller, op).map(|answer| match answer {
            HubResponse::Sent(sent) => sent,
            other => panic!("{other:?}"),
        })
    }

    pub(super) fn send_as(&mut self, caller: &HubCaller, post: OutgoingMessage) -> Answer<SendAck> {
        let mut sent = self.send_all(caller, sending(vec![post]))?;
        sent.refusal.map_or_else(|| Ok(sent.accepted.remove(0)), Err)
    }

    /// Has `a1` send a message, and gives its number.
    pub(super) fn mail_with(&mut self, id: &str, to: &str, change: impl FnOnce(&mut OutgoingMessage)) -> u64 {
        let accepted = self.send_as(&self.process(1, 1), post_with(id, to, change));
        accepted.unwrap().number
    }

    pub(super) fn mail<const N: usize>(&mut self, to: &str, ids: [&str; N]) -> [u64; N] {
        ids.map(|id| self.mail_with(id, to, |_| {}))
    }

    /// Has an errand done that takes or settles messages.
    pub(in crate::tests) fn fetched(&mut self, caller: &HubCaller, op: HubOp) -> FetchResult {
        match self.op(caller, op) {
            Ok(HubResponse::Fetched(fetched)) => fetched,
            other => panic!("{other:?}"),
        }
    }

    /// Takes messages, and gives them as [`shown`].
    pub(in crate::tests) fn take(&mut self, caller: &HubCaller, max: u32) -> String {
        shown(&self.fetched(caller, fetching(&[], max, None)).deliveries)
    }

    /// Takes and acknowledges all that there is.
    pub(super) fn consume(&mut self, caller: &HubCaller) -> Vec<Delivery> {
        let (mut all, mut ack) = (Vec::new(), Vec::new());
        loop {
            let got = self.fetched(caller, fetching(&ack, 1000, None)).deliveries;
            if got.is_empty() {
                return all;
            }
            ack = got.iter().map(|one| one.message.number).collect();
            all.extend(got);
        }
    }

    /// Gives the numbers that are unknown.
    pub(super) fn settle_as(
        &mut self,
        caller: &HubCaller,
        numbers: &[u64],
        verdict: Disposition,
    ) -> Vec<u64> {
        self.fetched(caller, HubOp::Settle(numbers.to_vec(), verdict))
            .unknown
    }

    /// Whether all of them were known.
    pub(in crate::tests) fn ack(&mut self, caller: &HubCaller, numbers: &[u64]) -> bool {
        self.settle_as(caller, numbers, Disposition::Ack).is_empty()
    }

    /// Lets time pass, with an entry that does what is due in the hub then.
    pub(super) fn tick_after(&mut self, seconds: u64) {
        self.revision += seconds * 1_000;
        self.apply(Command::Hub(HubCommand::Tick)).unwrap();
    }

    pub(super) fn inbox_with(&mut self, name: &str, subscribe: &[&str], policy: Value) -> Result {
        self.apply(Command::Hub(HubCommand::PutInbox {
            name: name.parse().unwrap(),
            subscribe: patterns(subscribe),
            policy: serde_json::from_value(policy).unwrap(),
        }))
    }

    /// Moves the first replica of an agent, to the end.
    pub(super) fn move_to(&mut self, agent: u64, container: u64) {
        self.apply(self.moving(replica(agent), container)).unwrap();
        (0..5).for_each(|_| self.runners_report());
        assert_eq!(self.agent(agent).container, Some(ContainerId(container)));
    }

    /// Changes what an agent is to do, and has runners do it.
    pub(super) fn have(&mut self, agent: u64, desired: Desired) {
        self.desire(agent, desired).unwrap();
        self.apply(self.placing()).unwrap();
        self.runners_report();
    }

    pub(super) fn change_spec(&mut self, agent: u64, change: impl FnOnce(&mut AgentSpec)) {
        let mut spec = (*self.state.agent(AgentId(agent)).unwrap().spec).clone();
        change(&mut spec);
        self.apply(changing(agent, AgentEdit::Update(spec.into())))
            .unwrap();
    }

    /// The ids of the dead letters with their reasons, the oldest first.
    pub(in crate::tests) fn dead(&self) -> Vec<(&str, DeadReason)> {
        let all = self.state.dead_letters(None);
        all.map(|dead| (dead.message.post.id.as_str(), dead.reason))
            .collect()
    }

    /// Has all dead letters sent again, or purged.
    pub(super) fn all_dead(&mut self, command: fn(Vec<u64>) -> HubCommand) -> Result {
        let numbers = self.state.dead_letters(None).map(|dead| dead.number).collect();
        self.apply(Command::Hub(command(numbers)))
    }

    /// Goes on from a snapshot.
    pub(super) fn through_snapshot(&mut self) {
        self.state = State::read_from(&*crate::tests::property::invariants::bytes(&self.state)).unwrap();
    }
}
