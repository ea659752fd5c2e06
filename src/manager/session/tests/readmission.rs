//! Runners that were away until their certificate had ended, and who has one that is not theirs.

use std::time::SystemTime;

use super::*;
use crate::model::{READMIT_SETTING, SettingChange};

/// The runner's key with a certificate that ended days ago.
fn ended(bench: &Bench, runner: &Runner) -> Leaf {
    let request = runner.leaf.renewal().unwrap();
    let past = SystemTime::now() - 3 * security::RUNNER_LIFETIME;
    let chain = bench
        .ca
        .sign_runner_at(&request.csr_pem, &runner.id.to_string(), past);
    Leaf::from_pem(&chain.unwrap(), &request.key_pem).unwrap()
}

/// Opens a session, and leaves it as a runner does that is switched off.
async fn visit(bench: &Bench, runner: &Runner, boot: u64) {
    let mut peer = bench.session(runner, boot).await;
    peer.send(FromRunner::Goodbye).await;
    assert_eq!(peer.try_read().await, None);
}

/// A spent token and a certificate that had ended shut a container out for good.
#[tokio::test(flavor = "multi_thread")]
async fn a_runner_that_was_away_for_long_comes_back_by_its_key_and_an_operators_word() {
    let bench = Bench::start().await;
    let runner = bench.runner("box-1").await;
    visit(&bench, &runner, 5).await;
    let old = ended(&bench, &runner);
    let ask = async |leaf: &Leaf| {
        let csr = leaf.renewal().unwrap().csr_pem;
        bench.say(leaf, FromRunner::Renew { csr }).await.read().await
    };
    for _ in 0..2 {
        let FromManager::Refused { reason, retry: true } = ask(&old).await else {
            panic!("it was let in, or sent away for good");
        };
        assert!(reason.contains("quorate container uncordon box-1"), "{reason}");
    }
    assert!(bench.container(runner.id).cordoned.is_some());
    let uncordon = ContainerCommand::Uncordon {
        id: runner.id,
        condition: Precondition::Any,
    };
    bench.propose(Command::Container(uncordon)).await.result.unwrap();
    let FromManager::Certificate { container, chain } = ask(&old).await else {
        panic!("no certificate");
    };
    let runner_id = runner.id;
    assert_eq!(container, runner_id);
    let key = old.renewal().unwrap().key_pem;
    let again = Runner {
        leaf: Leaf::from_pem(&chain, &key).unwrap(),
        ..runner
    };
    visit(&bench, &again, 6).await;
    // The next time it needs a word of its own.
    assert!(matches!(
        ask(&old).await,
        FromManager::Refused { retry: true, .. }
    ));
    assert!(bench.container(runner_id).cordoned.is_some());

    // Whoever has a copy of a key that is in use cordons nothing.
    let uncordon = ContainerCommand::Uncordon {
        id: runner_id,
        condition: Precondition::Any,
    };
    bench.propose(Command::Container(uncordon)).await.result.unwrap();
    let _session = bench.session(&again, 7).await;
    let (reason, retry) = refusal(ask(&old).await);
    assert!(reason.contains("this one is a copy") && retry, "{reason}");
    assert!(bench.container(runner_id).cordoned.is_none());
    bench.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_certificate_that_has_ended_opens_no_session() {
    let bench = Bench::start().await;
    let runner = bench.runner("box-1").await;
    drop(bench.session(&runner, 5).await);
    let old = Runner {
        leaf: ended(&bench, &runner),
        ..runner
    };
    let answer = bench.hello(&old, 6).await.read().await;
    assert!(
        matches!(&answer, FromManager::Refused { reason, retry: true } if reason.contains("has expired")),
        "{answer:?}"
    );
    bench.stop().await;
}

/// Whoever had the CA's key could be any runner, and was given its agents with what they have in their environment.
#[tokio::test(flavor = "multi_thread")]
async fn a_forged_certificate_of_a_runner_opens_nothing() {
    let bench = Bench::start().await;
    let runner = bench.runner("box-1").await;
    let mut session = bench.session(&runner, 5).await;
    let request = KeyRequest::generate().unwrap();
    let chain = bench
        .ca
        .sign_runner(&request.csr_pem, &runner.id.to_string())
        .unwrap();
    let forged = Leaf::from_pem(&chain, &request.key_pem).unwrap();
    let tls = security::session_client(bench.ca.trust(), Some(&forged)).unwrap();
    let mut peer = bench.connect(tls).await;
    let hello = FromRunner::Hello {
        protocol: PROTOCOL,
        hello: bench.about(&runner, 6),
    };
    // It may be cut off before it has said anything.
    let _ = peer.writer.send(&hello).await;
    let answer = peer.reader.read::<FromManager>().await;
    assert!(!matches!(answer, Ok(Some(_))), "{answer:?}");
    session.send(FromRunner::Heartbeat { seq: 1, applied: 0 }).await;
    assert_eq!(session.read().await, FromManager::HeartbeatAck { seq: 1 });
    bench.stop().await;
}

async fn readmit_by_key(bench: &Bench) {
    let change = Command::Cluster(ClusterCommand::ChangeSettings {
        changes: [(
            READMIT_SETTING.parse().unwrap(),
            SettingChange::Plain("auto".into()),
        )]
        .into(),
        condition: Precondition::Any,
    });
    bench.propose(change).await.result.unwrap();
}

/// Whether a runner with an expired certificate gets a new one without an operator.
async fn returns(bench: &Bench, runner: &Runner, hello: Hello) -> bool {
    let leaf = ended(bench, runner);
    let frame = FromRunner::Enroll {
        protocol: PROTOCOL,
        token: String::new(),
        csr: leaf.renewal().unwrap().csr_pem,
        hello,
    };
    let answer = bench.say(&leaf, frame).await.read().await;
    matches!(answer, FromManager::Certificate { container, .. } if container == runner.id)
}

#[tokio::test(flavor = "multi_thread")]
async fn only_the_latest_start_returns_unattended() {
    let bench = Bench::start().await;
    let runner = bench.runner("box-1").await;
    visit(&bench, &runner, 5).await;
    let older_copy = bench.about(&runner, 9);
    let mut last = bench.about(&runner, 6);
    last.start.claim = 77;
    let mut session = bench.introduce(&runner, last.clone()).await;
    session.welcome().await;
    assert!(
        !returns(&bench, &runner, bench.about(&runner, 7)).await,
        "the default is manual"
    );

    readmit_by_key(&bench).await;
    let mut invented = bench.about(&runner, 9);
    invented.start.after = u64::MAX;
    for (what, hello, expected) in [
        ("an older copy", older_copy, false),
        ("a number that was never assigned", invented, false),
        ("the process that is still running", bench.about(&runner, 6), true),
        ("the next process", bench.about(&runner, 7), true),
        (
            "after a crash before storing the certificate",
            bench.about(&runner, 8),
            true,
        ),
        (
            "after a crash before storing the number",
            Hello { boot: 7, ..last },
            true,
        ),
    ] {
        assert_eq!(returns(&bench, &runner, hello).await, expected, "{what}");
    }
    assert_eq!(bench.container(runner.id).cordoned, None);
    bench.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn an_unattended_return_ends_a_quarantine_but_not_an_operators_cordon() {
    let bench = Bench::start().await;
    readmit_by_key(&bench).await;
    for (name, cordon) in [("box-1", None), ("box-2", Some("repairs"))] {
        let runner = bench.runner(name).await;
        let id = runner.id;
        visit(&bench, &runner, 5).await;
        if let Some(reason) = cordon {
            let command = ContainerCommand::Cordon {
                id,
                reason: reason.into(),
                condition: Precondition::Any,
            };
            bench.propose(Command::Container(command)).await.result.unwrap();
        }
        let copy = ended(&bench, &runner);
        let csr = copy.renewal().unwrap().csr_pem;
        refusal(bench.say(&copy, FromRunner::Renew { csr }).await.read().await);
        assert!(bench.container(id).cordoned.is_some());

        assert!(returns(&bench, &runner, bench.about(&runner, 6)).await);
        visit(&bench, &runner, 6).await;
        assert_eq!(bench.container(id).cordoned.as_deref(), cordon);
    }
    bench.stop().await;
}
