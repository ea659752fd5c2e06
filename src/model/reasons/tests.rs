use proptest::prelude::*;

use super::*;
use crate::{
    AgentId,
    AgentState::{self, CrashLoop, Failed, Running, Starting, Stopped, Stopping},
    Event, EventId, EventType, NoteKind, PlacementId, ReplicaId, Subject, Timestamp,
    session::PlacementReport,
};

fn report(state: AgentState, reason: &str, details: StatusDetails) -> PlacementReport {
    PlacementReport {
        placement: PlacementId(3),
        replica: ReplicaId {
            agent: AgentId(1),
            ordinal: 1,
        },
        epoch: 12,
        generation: 1,
        state,
        exit_code: None,
        reason: reason.into(),
        details,
        restarts: 1,
        number: 6,
    }
}

/// A report as 0.4.0 encodes it. `variant` is the position of its state.
fn old_bytes(variant: u8, reason: &str) -> Vec<u8> {
    let known = report(Running, reason, StatusDetails::default());
    let head = (known.placement, known.replica, known.epoch, known.generation);
    postcard::to_vec(&(head, variant, reason, known.restarts, known.number)).unwrap()
}

fn decode_old(variant: u8, reason: &str) -> StatusDetails {
    let bytes = old_bytes(variant, reason);
    let read: PlacementReport = postcard::from_bytes(&bytes).unwrap();
    assert_eq!(postcard::to_vec(&read).unwrap(), bytes, "{reason}");
    read.details
}

#[test]
fn the_sentences_of_old_reports_are_read_and_written_back_unchanged() {
    let details = decode_old(
        2,
        "running as process 7; it is not listening on port 80; files: the deploy replaced a; \
         its state directory was not saved: disk full",
    );
    assert_eq!(details.save_failure.as_deref(), Some("disk full"));
    assert_eq!(details.files_notes, ["the deploy replaced a"]);
    assert!(details.not_listening && details.last_save_failure.is_none());

    let details = decode_old(
        5,
        "stopped as requested; its state directory was not saved: disk full",
    );
    assert_eq!(details.last_save_failure.as_deref(), Some("disk full"));
    assert_eq!(details.save_failure, None);

    let details = decode_old(2, "exited with status 0; starts again in 1.0 s");
    assert_eq!(details.last_exit, Some(0));
}

#[test]
fn output_that_an_old_runner_quotes_sets_no_field() {
    for output in [
        "its state directory was not saved: x",
        "running as process 1, its state directory was not saved: x",
        "it is not listening on port 80",
        "files: x",
        "exited with status 0",
    ] {
        for variant in [2, 6, 7] {
            let reason = format!("exited with status 1; its last words: {output}");
            assert_eq!(decode_old(variant, &reason), StatusDetails::default(), "{reason}");
        }
    }
}

#[test]
fn a_long_reason_does_not_displace_a_failed_save() {
    let reason = format!(
        "{}; its state directory was not saved: disk full",
        "x".repeat(600)
    );
    let details = StatusDetails {
        last_save_failure: Some("disk full".into()),
        ..StatusDetails::default()
    };
    let old = report(Failed, &reason, details).into_sentences();
    assert_eq!(old.reason.chars().count(), MAX_REPLICA_REASON);
    assert_eq!(
        decode_old(6, &old.reason).last_save_failure.as_deref(),
        Some("disk full")
    );
}

#[test]
fn a_runner_cannot_fill_the_state_or_set_the_fields_of_the_managers() {
    let details = StatusDetails {
        last_save_failure: Some("\u{1b}".repeat(2_000)),
        save_failure: Some("x".into()),
        files_notes: vec!["x".into(); 1_000],
        resumed_while_stopping: true,
        from_text: true,
        ..StatusDetails::default()
    };
    let expected = StatusDetails {
        last_save_failure: Some(" ".repeat(MAX_REPLICA_REASON)),
        save_failure: Some(String::new()),
        ..StatusDetails::default()
    };
    assert_eq!(details.bounded(), expected);
}

/// Any mixture of the old phrases and other words.
fn wording() -> impl Strategy<Value = String> {
    let part = prop_oneof![
        Just("running as process".to_owned()),
        Just("its state directory was not saved: ".to_owned()),
        Just("exited with status 0".to_owned()),
        Just("; ".to_owned()),
        "[a-zä ]{1,200}",
    ];
    prop::collection::vec(part, 0..8).prop_map(|parts| parts.concat())
}

/// The states and fields that a runner reports.
fn status() -> impl Strategy<Value = (AgentState, StatusDetails)> {
    let states = prop::sample::select(vec![Starting, Running, Stopping, Stopped, Failed, CrashLoop]);
    (states, prop::option::of(wording()), prop::option::of(0..2_u8)).prop_map(|(state, failure, exit)| {
        let mut details = StatusDetails::default();
        match state {
            Starting if exit.is_some() => details.last_exit = exit,
            Starting | Running => details.save_failure = failure,
            Stopping => {}
            _ => details.last_save_failure = failure,
        }
        (state, details)
    })
}

proptest! {
    #[test]
    fn fields_survive_encoding_whatever_the_reason_says(reason in wording(), (state, details) in status()) {
        let sent = report(state, &reason, details);
        let received: PlacementReport = postcard::from_bytes(&postcard::to_vec(&sent).unwrap()).unwrap();
        prop_assert_eq!(received, sent);
    }

    #[test]
    fn an_old_manager_makes_the_same_decisions_whatever_the_reason_says(
        reason in wording(),
        (state, details) in status(),
    ) {
        let old = report(state, &reason, details.clone()).into_sentences();
        prop_assert!(!old.needs_v5());
        // These are the rules of 0.4.0.
        let stored = sanitize(&old.reason, 512);
        if state.is_terminal() {
            let is_unsaved = old.reason.contains("; its state directory was not saved: ");
            prop_assert_eq!(is_unsaved, details.last_save_failure.is_some());
        }
        let is_failing = stored.starts_with("running as process") && stored.contains("its state directory was not saved: ");
        prop_assert_eq!(is_failing, details.save_failure.is_some());
        if state == Starting {
            prop_assert_eq!(stored.starts_with("exited with status 0"), details.last_exit == Some(0));
        }
    }
}

#[test]
fn the_notes_of_old_logs_have_their_kinds() {
    for (text, kind) in [
        ("the process started", NoteKind::Started),
        ("the process ended: killed by SIGTERM", NoteKind::Ended),
        ("12 lines are not kept any more", NoteKind::NotKept),
        (
            "the rest of this log can't be read: it is gone",
            NoteKind::Unreadable,
        ),
        ("the replica was rescheduled to container `b`", NoteKind::Other),
    ] {
        assert_eq!(sentences::read_note(text.as_bytes()), kind, "{text}");
    }
    let later: NoteKind = serde_json::from_str(r#""of_a_later_release""#).unwrap();
    assert_eq!(later, NoteKind::Other);
}

#[test]
fn a_failure_that_only_ends_like_a_cancelled_restore_is_none() {
    let cancelled = "replica 2 was not restored, because its volumes have writes that are in no save";
    let mut event = Event {
        id: EventId::end_of(1),
        at: Timestamp(0),
        subject: Subject::Agent(AgentId(1)),
        name: None,
        what: EventType::Failed,
        reason: cancelled.into(),
    };
    assert!(sentences::is_cancelled_restore(event.what, &event.reason));
    event.reason = format!("no such file: {cancelled}");
    assert!(!sentences::is_cancelled_restore(event.what, &event.reason));
}
