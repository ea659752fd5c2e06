//! The frames of sessions are read as they were written, for ever.

use super::*;
use crate::model::{
    Blob, BlobId, Checkpoint, HostInfo, IncarnationClaim, InputKey, InputValue, OutputLine, OutputSource,
    PlacementId, PlacementRole, RunnerCall, Sample, StreamTicket, TailChunk, Timestamp,
    golden::stays,
    hub::{
        Address, Delivery, Disposition, Fetch, FetchResult, HubCall, HubError, HubErrorKind, HubFrame,
        HubResponse, Message, OutgoingMessage, ProcessIdentity, SendAck, SendResult,
    },
    session::{ListChanges, PlacementReport},
};

fn replica() -> ReplicaId {
    let agent = AgentId(7);
    ReplicaId { agent, ordinal: 1 }
}

fn hello() -> Hello {
    Hello {
        name: "box-1".parse().unwrap(),
        boot: 5,
        start: IncarnationClaim {
            after: 300,
            claim: 7,
            lock: 8,
            session: 1,
        },
        engine_container: Some("0123456789ab".into()),
        engine_proof: None,
        labels: Labels::lenient([("zone".to_owned(), "a".to_owned())]).0,
        capabilities: Capabilities::default(),
        resources: Resources {
            cpu_millis: 4_000,
            memory_bytes: 1 << 33,
            gpus: 0,
        },
        assessment: Some(found()),
        placements: vec![report()],
        results: Vec::new(),
    }
}

fn found() -> HostInfo {
    HostInfo {
        number: 2,
        kernel: "6.1.0".into(),
        interpreters: [("python3".into(), "3.11.2".into())].into(),
        ..HostInfo::default()
    }
}

fn report() -> PlacementReport {
    PlacementReport {
        placement: PlacementId(3),
        replica: replica(),
        epoch: 12,
        generation: 1,
        state: AgentState::Running,
        reason: "it runs".into(),
        restarts: 1,
        number: 6,
        exit_code: None,
        details: Default::default(),
    }
}

/// A new frame does not compile until it has a name here, and then has to be written once.
fn of_runner(frame: &FromRunner) -> &'static str {
    match frame {
        FromRunner::Enroll { .. } => "enroll",
        FromRunner::JoinManager { .. } => "join-manager",
        FromRunner::Hello { .. } => "hello",
        FromRunner::Heartbeat { .. } => "heartbeat",
        FromRunner::Report(_) => "report",
        FromRunner::Renew { .. } => "renew",
        FromRunner::Goodbye => "goodbye",
        FromRunner::Assessed(_) => "assessed",
        FromRunner::Sample(_) => "sample",
        FromRunner::Echo { .. } => "echo",
        FromRunner::Streams { .. } => "streams",
        FromRunner::Renewed => "renewed",
        FromRunner::Dropped { .. } => "dropped",
        FromRunner::WantStreams => "want-streams",
        FromRunner::Drain => "drain",
        FromRunner::Output(_) => "output",
        FromRunner::CallsOnly { .. } => "calls-only",
        FromRunner::Exported(_) => "exported",
    }
}

fn of_manager(frame: &FromManager) -> &'static str {
    match frame {
        FromManager::Certificate { .. } => "certificate",
        FromManager::Admitted { .. } => "admitted",
        FromManager::Welcome { .. } => "welcome",
        FromManager::HeartbeatAck { .. } => "heartbeat-ack",
        FromManager::Echo { .. } => "echo",
        FromManager::Spec { .. } => "spec",
        FromManager::Desired { .. } => "desired",
        FromManager::Refused { .. } => "refused",
        FromManager::OpenStreams { .. } => "open-streams",
        FromManager::StreamsOpen => "streams-open",
        FromManager::Lease { .. } => "lease",
        FromManager::RenewCertificate => "renew-certificate",
        FromManager::Input { .. } => "input",
        FromManager::Checkpoint { .. } => "checkpoint",
        FromManager::Prefer { .. } => "prefer",
        FromManager::Prefetch { .. } => "prefetch",
        FromManager::OutputAck => "output-ack",
        FromManager::DesiredChanges { .. } => "desired-changes",
        FromManager::Managers { .. } => "managers",
        FromManager::Telemetry(_) => "telemetry",
        FromManager::CarryOver { .. } => "carry-over",
        FromManager::SaveLost { .. } => "save-lost",
    }
}

#[test]
fn frames_of_runners_stay_as_they_were_written() {
    let (protocol, token) = (Versions::between(5, 6), "quorate-join-x".to_owned());
    let frames = [
        FromRunner::Enroll {
            protocol,
            token: token.clone(),
            csr: "-----BEGIN".into(),
            hello: hello(),
        },
        FromRunner::JoinManager {
            protocol,
            token,
            incarnation: 300,
            key: KeyFingerprint([7; 32]),
        },
        FromRunner::Hello {
            protocol,
            hello: hello(),
        },
        FromRunner::Heartbeat { seq: 300, applied: 2 },
        FromRunner::Report(report()),
        FromRunner::Renew { csr: "x".into() },
        FromRunner::Goodbye,
        FromRunner::Assessed(found()),
        FromRunner::Sample(Sample::default()),
        FromRunner::Echo { number: 4 },
        FromRunner::Streams {
            container: ContainerId(3),
            boot: 5,
            ticket: StreamTicket([7; 16]),
        },
        FromRunner::Renewed,
        FromRunner::Dropped { bytes: 300 },
        FromRunner::WantStreams,
        FromRunner::Drain,
        FromRunner::CallsOnly { boot: 300 },
        FromRunner::Exported(crate::model::ExportReport {
            exported: 300,
            lost: 2,
            failures: 1,
            error: Some("why".into()),
        }),
        FromRunner::Output(vec![TailChunk {
            placement: PlacementId(3),
            replica: replica(),
            lines: vec![OutputLine {
                number: 300,
                at: Timestamp(9),
                source: OutputSource::Stderr,
                partial: true,
                text: "x".into(),
            }],
        }]),
    ];
    let named = frames.into_iter().map(|frame| (of_runner(&frame), frame));
    let mut detailed = report();
    detailed.details = crate::model::StatusDetails {
        save_failure: Some("a".into()),
        last_save_failure: Some("b".into()),
        last_exit: Some(3),
        not_listening: true,
        files_notes: vec!["c".into()],
        ..Default::default()
    };
    let named = named.chain([("report-with-details", FromRunner::Report(detailed))]);
    stays("session/tests/golden/from_runner.txt", named);
}

#[test]
fn frames_of_managers_stay_as_they_were_written() {
    let spec = serde_json::json!({"name": "web", "command": "/bin/true", "args": ["-v"], "env": {"A": "b"}});
    let assignment = Assignment {
        placement: PlacementId(3),
        replica: replica(),
        epoch: 12,
        generation: 1,
        role: PlacementRole::Active,
        run: true,
    };
    let frames = [
        FromManager::Certificate {
            container: ContainerId(3),
            chain: "-----BEGIN".into(),
        },
        FromManager::Admitted {
            id: 4,
            ca: "k".into(),
            managers: vec![(1, PeerInfo::default())],
        },
        FromManager::Welcome {
            version: 5,
            container: ContainerId(3),
            managers: vec!["10.0.0.1:1".into()],
            fence_after_ms: 8_000,
            start: 300,
        },
        FromManager::HeartbeatAck { seq: 300 },
        FromManager::Echo { number: 4 },
        FromManager::Spec {
            agent: AgentId(7),
            generation: 1,
            spec: serde_json::from_value(spec).unwrap(),
        },
        FromManager::Desired {
            revision: 400,
            placements: vec![assignment.clone()],
            last: true,
        },
        FromManager::Refused {
            reason: "why".into(),
            retry: true,
        },
        FromManager::OpenStreams {
            ticket: StreamTicket([7; 16]),
        },
        FromManager::StreamsOpen,
        FromManager::Lease {
            fence_after_ms: 20_000,
        },
        FromManager::RenewCertificate,
        FromManager::Input {
            key: InputKey::Secret("key".parse().unwrap()),
            value: Some(InputValue {
                version: 7,
                bytes: "value".into(),
            }),
        },
        FromManager::Checkpoint {
            placement: PlacementId(3),
            checkpoint: Checkpoint {
                incremental: false,
                lag_millis: 0,
                restored_from: 0,
                version: 300,
                blob: Blob {
                    id: BlobId([7; 32]),
                    bytes: 300,
                },
                epoch: 12,
                at: Timestamp::default(),
            },
        },
        FromManager::Prefer {
            manager: "10.0.0.1:1".into(),
        },
        FromManager::Prefetch {
            placement: PlacementId(3),
            rollout: 12,
            bundles: vec!["ab".repeat(32).parse().unwrap()],
        },
        FromManager::OutputAck,
        FromManager::DesiredChanges {
            revision: 400,
            changes: ListChanges {
                changed: vec![assignment],
                removed: vec![PlacementId(2)],
            },
        },
        FromManager::Managers {
            addresses: vec!["a:7402".into()],
        },
        FromManager::Telemetry(std::sync::Arc::new(crate::model::RunnerTelemetry {
            output: Some(crate::model::Collector {
                endpoint: "https://a".into(),
                headers: "k=v".into(),
                ca: Some("-----BEGIN".into()),
            }),
            agent_endpoint: Some("http://b".into()),
            attributes: vec![("c".into(), "d".into())],
        })),
        FromManager::CarryOver {
            placement: PlacementId(3),
            files: Box::default(),
        },
        FromManager::SaveLost {
            placement: PlacementId(3),
        },
    ];
    let named = frames.into_iter().map(|frame| (of_manager(&frame), frame));
    stays("session/tests/golden/from_manager.txt", named);
}

#[test]
fn frames_of_the_hub_stay_as_they_were_written() {
    let stamp = ProcessIdentity {
        placement: PlacementId(3),
        epoch: 12,
        started: 300,
    };
    let (post, wait) = (
        OutgoingMessage::new("1", Address::All, "x"),
        Duration::from_secs(3),
    );
    let fetch = Fetch {
        ack: vec![300],
        max: 2,
        after: Some(7),
    };
    let nack = Disposition::Nack {
        delay_seconds: 300,
        dead: true,
        reason: "why".into(),
    };
    let (add, remove) = (vec!["a.>".parse().unwrap()], vec!["b.*".parse().unwrap()]);
    let call = |call| HubFrame::Call(300, stamp, call);
    let frames = [
        call(HubCall::Send(vec![post.clone()])),
        call(HubCall::Request(Box::new(post), wait)),
        call(HubCall::Receive(fetch, wait)),
        call(HubCall::Settle(vec![300], nack)),
        call(HubCall::Subscribe { add, remove }),
        call(HubCall::Commit(Box::new(commit()))),
        call(HubCall::ReadState(commit().key)),
        HubFrame::Cancel(300),
        HubFrame::ForeignToken(stamp),
        call(HubCall::Output(crate::model::hub::PartialOutput {
            request: 300,
            attempt: 2,
            index: 7,
            chunks: vec!["1".into()],
        })),
    ];
    let name = |frame: &HubFrame| match frame {
        HubFrame::Call(_, _, HubCall::Send(_)) => "send",
        HubFrame::Call(_, _, HubCall::Request(..)) => "request",
        HubFrame::Call(_, _, HubCall::Receive(..)) => "receive",
        HubFrame::Call(_, _, HubCall::Settle(..)) => "settle",
        HubFrame::Call(_, _, HubCall::Subscribe { .. }) => "subscribe",
        HubFrame::Call(_, _, HubCall::Commit(_)) => "commit",
        HubFrame::Call(_, _, HubCall::ReadState(_)) => "read-state",
        HubFrame::Call(_, _, HubCall::Output(_)) => "output",
        HubFrame::Cancel(_) => "cancel",
        HubFrame::ForeignToken(_) => "foreign-token",
    };
    stays(
        "session/tests/golden/hub_frames.txt",
        frames.map(|frame| (name(&frame), frame)),
    );
    stays(
        "session/tests/golden/calls.txt",
        [
            ("hub", RunnerCall::Hub),
            ("drain", RunnerCall::Drain(PlacementId(3))),
            ("offer-engine", RunnerCall::OfferEngine),
            ("departure", RunnerCall::Departure),
            (
                "open-directory",
                RunnerCall::OpenDirectory {
                    placement: PlacementId(3),
                    epoch: 4,
                    restore: Some(5),
                },
            ),
            (
                "read-save",
                RunnerCall::ReadSave {
                    placement: PlacementId(3),
                    version: 6,
                },
            ),
            ("put-save", RunnerCall::PutSave(inline_header().save)),
            ("put-inline-save", RunnerCall::PutInlineSave(inline_header())),
        ],
    );
}

fn inline_header() -> crate::model::save::InlineHeader {
    use crate::model::save::{InlineHeader, SaveAge, SaveHeader, SaveLink};
    let link = SaveLink {
        save: crate::model::digest::of(&b"a"[..]).unwrap(),
        after: Some(6),
        is_full: false,
        is_last: true,
        is_blank: false,
    };
    InlineHeader {
        save: SaveHeader {
            placement: PlacementId(3),
            epoch: 4,
            link,
            batched: Some(7),
            missed: 10,
        },
        compressed_bytes: 5,
        age: SaveAge {
            content: std::time::Duration::from_millis(1),
            oldest_write: std::time::Duration::from_millis(2),
        },
        at: Some(Timestamp(9)),
    }
}

fn commit() -> crate::model::hub::Commit {
    let timers =
        r#"{"set": [{"name": "a", "after_seconds": 1, "every_seconds": 2, "json": 3}], "cancel": ["b"]}"#;
    let json = format!(r#"{{"key": "k", "if_version": 7, "state": [1], "ack": [300], "timers": {timers}}}"#);
    let request: crate::model::hub::CommitRequest = serde_json::from_str(&json).unwrap();
    let send = vec![OutgoingMessage::new("2", "x@k".parse().unwrap(), "")];
    request.into_commit("1".into(), send).unwrap()
}

#[test]
fn answers_of_the_hub_stay_as_they_were_written() {
    let message = Message::of_cluster(300, Timestamp(9), OutgoingMessage::new("1", Address::All, "x"));
    let delivery = Delivery::first(Arc::new(message));
    let accepted = SendAck {
        id: "1".into(),
        number: 300,
        recipients: 2,
        refused: 3,
        repeated: true,
    };
    let answers = [
        Ok(HubResponse::Sent(SendResult {
            accepted: vec![accepted],
            refusal: Some(HubErrorKind::MailboxFull.because("why")),
        })),
        Ok(HubResponse::Replied(Some(delivery.clone()))),
        Ok(HubResponse::Fetched(FetchResult {
            deliveries: vec![delivery],
            cursor: Some(301),
            unknown: vec![7],
        })),
        Ok(HubResponse::Subscribed(vec!["a.>".parse().unwrap()])),
        Ok(HubResponse::Committed(crate::model::hub::CommitResult {
            id: "1".into(),
            version: 300,
            repeated: true,
            sent: Vec::new(),
        })),
        Ok(HubResponse::State(Box::new(crate::model::hub::OwnerSnapshot {
            state: crate::model::hub::VersionedState {
                version: 300,
                value: commit().state.unwrap(),
            },
            timers: Vec::new(),
        }))),
        Err(HubErrorKind::Unknown.because("why")),
    ];
    let name = |answer: &Result<HubResponse, HubError>| match answer {
        Ok(HubResponse::Sent(_)) => "sent",
        Ok(HubResponse::Replied(_)) => "replied",
        Ok(HubResponse::Fetched(_)) => "fetched",
        Ok(HubResponse::Subscribed(_)) => "subscribed",
        Ok(HubResponse::Committed(_)) => "committed",
        Ok(HubResponse::State(_)) => "state",
        Err(_) => "refused",
    };
    stays(
        "session/tests/golden/hub_answers.txt",
        answers.map(|answer| (name(&answer), (300_u64, answer))),
    );
}
