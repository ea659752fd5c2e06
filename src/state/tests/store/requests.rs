use std::time::Duration;

use bytes::Bytes;

use crate::{command::ConfigCommand, model::TokenId, store::idempotency::KEEP_AT_MOST, tests::*};

fn put(value: &'static str, condition: Precondition) -> Command {
    Command::Config(ConfigCommand::Put {
        name: "k".parse().unwrap(),
        content_type: "text/plain".into(),
        value: Bytes::from_static(value.as_bytes()),
        condition,
    })
}

fn key(key: &str, fingerprint: u64) -> Option<IdempotencyKey> {
    Some(IdempotencyKey {
        principal: TokenId(1),
        key: key.into(),
        fingerprint,
    })
}

#[test]
fn a_key_has_one_effect_and_one_answer() {
    let mut bench = StateFixture::new();
    let first = bench.reply(key("a", 1), put("one", Precondition::Absent));
    assert_eq!(first.result, Ok(Outcome::ConfigPut { created: true }));
    bench.apply(put("two", Precondition::Any)).unwrap();
    let again = bench.reply(key("a", 1), put("one", Precondition::Absent));
    assert_eq!(
        again,
        Reply {
            replayed: true,
            ..first.clone()
        }
    );
    assert_eq!(bench.state.config("k").unwrap().value, "two");

    let other = bench.reply(key("a", 2), put("three", Precondition::Any));
    assert_eq!(other.result, Err(Rejection::KeyReused));
    let elsewhere = IdempotencyKey {
        principal: TokenId(2),
        ..key("a", 2).unwrap()
    };
    bench
        .reply(Some(elsewhere), put("four", Precondition::Any))
        .result
        .unwrap();
    assert_eq!(bench.state.config("k").unwrap().value, "four");
}

#[test]
fn a_refusal_is_an_answer_too() {
    let mut bench = StateFixture::new();
    bench.apply(put("one", Precondition::Any)).unwrap();
    let first = bench.reply(key("a", 1), put("two", Precondition::Absent));
    assert!(matches!(first.result, Err(Rejection::Condition { .. })));
    bench
        .apply(Command::Config(ConfigCommand::Delete {
            name: "k".parse().unwrap(),
            condition: Precondition::Exists,
        }))
        .unwrap();
    let again = bench.reply(key("a", 1), put("two", Precondition::Absent));
    assert_eq!(again.result, first.result);
    assert!(bench.state.config("k").is_none());
}

#[test]
fn a_key_is_forgotten_after_a_day_of_log_time() {
    let day = Duration::from_secs(24 * 3600);
    let mut state = State::default();
    let mut replayed = |at: Timestamp| {
        let proposal = Proposal {
            at,
            by: crate::command::Principal::Manager,
            key: key("a", 1),
            command: put("one", Precondition::Any),
        };
        state.apply(state.revision() + 1, TERM, &proposal).replayed
    };
    assert!(!replayed(Timestamp(1_000)));
    assert!(replayed(Timestamp(999).after(day)));
    assert!(!replayed(Timestamp(1_000).after(day)));
    // A clock that went back makes no entry young again.
    assert!(replayed(Timestamp(1)));
}

/// With exactly as many answers as are kept, the oldest was forgotten before it was looked up.
#[test]
fn a_retry_finds_the_oldest_answer_that_is_kept() {
    let mut bench = StateFixture::new();
    let numbered = |n: usize| key(&n.to_string(), 1);
    for n in 0..KEEP_AT_MOST {
        assert!(!bench.reply(numbered(n), put("one", Precondition::Any)).replayed);
    }
    assert!(bench.reply(numbered(0), put("one", Precondition::Any)).replayed);
    // One more takes its place.
    assert!(
        !bench
            .reply(key("more", 1), put("one", Precondition::Any))
            .replayed
    );
    assert!(bench.reply(numbered(1), put("one", Precondition::Any)).replayed);
    assert!(!bench.reply(numbered(0), put("one", Precondition::Any)).replayed);
}

#[test]
fn conditions_are_checked_against_the_version() {
    let mut bench = StateFixture::new();
    assert_eq!(
        bench.apply(put("x", Precondition::Exists)),
        Err(Rejection::Condition { current: None })
    );
    bench.apply(put("x", Precondition::Absent)).unwrap();
    let version = bench.state.config("k").unwrap().version;
    assert_eq!(
        bench.apply(put("y", Precondition::Absent)),
        Err(Rejection::Condition {
            current: Some(version)
        })
    );
    bench
        .apply(put("y", Precondition::Version(vec![1, version])))
        .unwrap();
    bench
        .apply(put("z", Precondition::Version(vec![version])))
        .unwrap_err();
    assert_eq!(bench.state.config("k").unwrap().value, "y");
    assert_eq!(bench.state.config("k").unwrap().created, version);
}
