//! What a manager whose wall clock is wrong must not do.

use super::*;
use crate::model::Timestamp;

const YEAR: Duration = Duration::from_secs(365 * 24 * 3600);

/// The only one that leads, if its clock is right.
fn leads_with_a_right_clock(managers: &[Manager]) -> bool {
    let mut leads = managers
        .iter()
        .filter(|m| m.consensus.watch_leadership().borrow().is_some());
    leads.next().is_some_and(|m| m.consensus.id() != 1) && leads.next().is_none()
}

/// One entry moved log time by an hour at most, but there are thousands a second: kept answers were forgotten after 24, and
/// a retry had a second effect.
#[tokio::test(flavor = "multi_thread")]
async fn a_leader_whose_clock_is_a_year_ahead_ends_nothing_and_hands_over() {
    let net = Net::default();
    let now: Timestamp = std::time::SystemTime::now().into();
    let wrong = Clock::starting_at(now.after(YEAR));
    net.clocks.lock().unwrap().insert(1, wrong);
    let managers = three(&net).await;
    let key = IdempotencyKey {
        principal: TokenId(1),
        key: "once".into(),
        fingerprint: 7,
    };
    let create = async || {
        let deadline = Instant::now() + Duration::from_secs(20);
        loop {
            let create = put("k", "v", Precondition::Absent);
            let by = crate::command::Principal::Manager;
            match managers[1].consensus.propose(by, Some(key.clone()), create).await {
                Ok(reply) => return reply,
                Err(error) => assert!(Instant::now() < deadline, "{error}"),
            }
        }
    };
    assert!(create().await.result.is_ok());
    for _ in 0..3 {
        // Between two leaders some of this fails.
        let _ = managers[1].consensus.transfer_leadership(Some(1)).await;
        for n in 0..30 {
            let _ = managers[0].put("other", &n.to_string()).await;
        }
        assert!(create().await.replayed);
    }
    let log_time = managers[0].consensus.read().await.unwrap().now();
    assert!(log_time < now.after(YEAR / 2), "{log_time}");
    eventually("a manager with a right clock leads", || {
        leads_with_a_right_clock(&managers)
    })
    .await;
    eventually("everybody tells whose clock is wrong", || {
        managers.iter().all(|m| {
            let status = m.consensus.status();
            let wrong = status.managers.values().filter(|m| !m.clock_is_right());
            wrong.map(|m| m.id).collect::<Vec<_>>() == [1]
        })
    })
    .await;
}
