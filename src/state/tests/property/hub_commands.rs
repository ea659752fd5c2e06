//! Any command of the hub, from a small world, so that they meet.

use std::sync::Arc;

use proptest::{collection::vec, option, prelude::*, sample::select};

use super::commands::{id, name, revision};
use crate::{
    command::{DenialReason, HubCommand, HubOp, HubOpResult},
    model::{
        TokenId,
        hub::{
            Address, Delivery, Disposition, Fetch, FetchResult, HubCaller, HubErrorKind, HubResponse,
            MailboxId, MailboxPolicy, Message, MessageKind, MessagePriority, NatsReading, OutgoingMessage,
            PayloadForm, ProcessIdentity, TopicPattern, first_number_of,
        },
    },
    tests::*,
};

pub(in crate::tests) fn hub() -> impl Strategy<Value = Command> {
    use DenialReason::{ForeignToken, ForgedSender, OutsidePolicy, StaleEpoch};
    let offence = select(vec![ForgedSender, StaleEpoch, ForeignToken, OutsidePolicy]);
    let all = prop_oneof![
        8 => vec((caller(), op()), 1..3).prop_map(HubCommand::Batch),
        1 => Just(HubCommand::Tick),
        2 => (name(), patterns(), 1..4u32).prop_map(|(name, subscribe, max_messages)| HubCommand::PutInbox {
            name, subscribe, policy: MailboxPolicy { max_messages, ..MailboxPolicy::default() },
        }),
        1 => name().prop_map(HubCommand::DeleteInbox),
        1 => name().prop_map(|name| HubCommand::PurgeMailbox(Address::Agent(name))),
        1 => numbers().prop_map(HubCommand::Resend),
        1 => numbers().prop_map(HubCommand::Purge),
        1 => (id(), offence, option::of(Just("x".into()))).prop_map(|(n, offence, target)| {
            HubCommand::NoteRefusal { placement: PlacementId(n), offence, target }
        }),
    ];
    all.prop_map(Command::Hub)
}

fn numbers() -> impl Strategy<Value = Vec<u64>> {
    vec(1..9u64, 1..4)
}

fn patterns() -> impl Strategy<Value = Vec<TopicPattern>> {
    let one = select(vec![">", "cluster.agent.*", "t.*"]);
    vec(one.prop_map(|text| text.parse().unwrap()), 1..3)
}

fn caller() -> impl Strategy<Value = HubCaller> {
    prop_oneof![
        (id(), revision(), id(), 0..3u64).prop_map(|(n, epoch, container, boot)| HubCaller::Replica {
            stamp: ProcessIdentity {
                placement: PlacementId(n),
                epoch,
                started: 300
            },
            container: ContainerId(container),
            boot,
        }),
        (id(), option::of(name())).prop_map(|(n, inbox)| HubCaller::Operator {
            token: TokenId(n),
            inbox
        }),
    ]
}

/// One that has most fields.
pub(in crate::tests) fn full_post(id: &str, to: Address) -> OutgoingMessage {
    OutgoingMessage {
        kind: MessageKind::Request,
        form: PayloadForm::Json,
        headers: [("a".into(), "b".to_owned())].into(),
        traceparent: Some("00-4bf92f3577b34da6a3ce929d0e0e4736-00f067aa0ba902b7-01".into()),
        priority: MessagePriority::High,
        key: Some("k".into()),
        ttl_seconds: Some(300),
        receipts: true,
        ..OutgoingMessage::new(id, to, "[1]")
    }
}

fn op() -> impl Strategy<Value = HubOp> {
    let to = select(vec!["n1", "n1/1", "inbox:n1", "container:n1", "topic:t.a", "all"]);
    let post = (id(), to).prop_map(|(n, to)| full_post(&n.to_string(), to.parse().unwrap()));
    let verdict = prop_oneof![
        Just(Disposition::Ack),
        (0..9u32, any::<bool>()).prop_map(|(delay_seconds, dead)| Disposition::Nack {
            delay_seconds,
            dead,
            reason: "why".into()
        }),
        Just(Disposition::Extend),
    ];
    prop_oneof![
        1 => (vec(post, 1..3), revision()).prop_map(|(posts, stored)| HubOp::Send { posts, stored }),
        1 => (numbers(), 1..4u32, option::of(0..9u64)).prop_map(|(ack, max, after)| {
            HubOp::Fetch(Fetch { ack, max, after })
        }),
        3 => (numbers(), verdict).prop_map(|(numbers, verdict)| HubOp::Settle(numbers, verdict)),
        1 => (1..9u64, numbers(), numbers()).prop_map(|(cursor, lost, deferred)| HubOp::Withdraw { cursor, lost, deferred }),
        1 => (patterns(), patterns()).prop_map(|(add, remove)| HubOp::Subscribe { add, remove }),
        1 => (name(), 1..4u64).prop_map(|(name, next)| {
            HubOp::OpenPositions { stream: "S".into(), mailboxes: vec![MailboxId::Inbox(name)], next }
        }),
        1 => (0..3u32, option::of(0..9u64)).prop_map(|(max, after)| {
            let dead = Message::of_cluster(first_number_of("S") + 3, Timestamp(2), OutgoingMessage::new("3", Address::All, "x"));
            let (found, dead) = (vec![1, 3, 4], vec![Arc::new(dead)]);
            HubOp::TakeFromNats(NatsReading { stream: "S".into(), from: 1, to: 5, found, dead, max, after })
        }),
    ]
}

/// An errand that was done, one that was refused, and one that was left over.
pub(in crate::tests) fn answers() -> Vec<HubOpResult> {
    let message = Message::of_cluster(1, Timestamp(2), full_post("1", Address::All));
    let fetched = FetchResult {
        deliveries: vec![Delivery::first(Arc::new(message))],
        cursor: Some(3),
        unknown: vec![4],
    };
    let refusal = HubErrorKind::Fenced.because("why");
    vec![Some(Ok(HubResponse::Fetched(fetched))), Some(Err(refusal)), None]
}
