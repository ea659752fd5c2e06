//! What becomes of writes when disks fill up.

use super::*;
use crate::{
    cluster::status::HEALTHY,
    command::Principal,
    peers::{Members, RequestError},
    replication::snapshot_lane,
    storage::pressure::ResourcePressure,
};

/// So many megabytes are left of a gigabyte.
fn leave(manager: &Manager, free: u64) {
    *manager.levels.lock().unwrap() = Levels {
        disk: Some(Level {
            free: free << 20,
            size: 1 << 30,
        }),
        memory: None,
    };
}

/// What a write comes to once it is as wanted.
async fn put_until(manager: &Manager, wanted: impl Fn(&Result<u64, ProposeError>) -> bool) {
    let deadline = Instant::now() + Duration::from_secs(20);
    loop {
        let written = manager.put("k", "v").await;
        if wanted(&written) {
            return;
        }
        assert!(Instant::now() < deadline, "{written:?}");
        tokio::time::sleep(Duration::from_millis(10)).await;
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn writes_are_refused_before_disks_are_full_and_go_on_when_there_is_room() {
    let net = Net::default();
    let managers = three(&net).await;
    managers[0].put("old", "v").await.unwrap();
    managers.iter().for_each(|manager| leave(manager, 30));
    for manager in &managers {
        put_until(
            manager,
            |written| matches!(written, Err(ProposeError::NoRoom(why)) if why.contains("30 MiB")),
        )
        .await;
    }
    // What makes room is done.
    let delete = Command::Config(ConfigCommand::Delete {
        name: "old".parse().unwrap(),
        condition: Precondition::Any,
    });
    let deleted = managers[1]
        .consensus
        .propose(Principal::Manager, None, delete)
        .await;
    assert_eq!(deleted.unwrap().result, Ok(Outcome::Done));
    managers.iter().for_each(|manager| leave(manager, 500));
    put_until(&managers[2], Result::is_ok).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_leader_without_room_hands_over_and_nobody_is_refused() {
    let net = Net::default();
    let managers = three(&net).await;
    let old = leader(&managers);
    leave(&managers[old], 30);
    eventually("another leads", || {
        let leads = |m: &Manager| m.consensus.watch_leadership().borrow().is_some();
        managers.iter().position(leads).is_some_and(|now| now != old)
    })
    .await;
    managers[old].put("k", "v").await.unwrap();
}

/// To a new leader, a follower that has not responded yet looks the same as one that is down.
#[tokio::test(flavor = "multi_thread")]
async fn a_new_leader_waits_for_a_silent_follower_before_it_refuses_writes() {
    let net = Net::default();
    let mut managers = three(&net).await;
    let first = leader(&managers);
    managers.rotate_left(first);
    managers.pop().unwrap().stop(&net).await;
    let (old, new) = (&managers[0], &managers[1]);
    let began = Instant::now();
    let successor = Some(new.consensus.id());
    old.consensus.transfer_leadership(successor).await.unwrap();
    leave(old, 30);
    put_until(new, |written| matches!(written, Err(ProposeError::NoRoom(_)))).await;
    let waited = began.elapsed();
    assert!(waited >= HEALTHY, "refused after {waited:?}");
}

/// It refused everything, and led on, because nobody had ample room.
#[tokio::test(flavor = "multi_thread")]
async fn a_leader_whose_disk_is_all_but_full_hands_over_to_one_with_a_little_room() {
    let net = Net::default();
    let managers = three(&net).await;
    let old = leader(&managers);
    let others = [(old + 1) % 3, (old + 2) % 3].map(|at| &managers[at]);
    others.iter().for_each(|other| leave(other, 30));
    let rooms = &managers[old].running.core.rooms;
    eventually("both have told that they have little", || {
        let told = others.map(|other| rooms.of(other.consensus.id()));
        told.iter()
            .all(|room| matches!(room, Some(ResourcePressure::Low(_))))
    })
    .await;
    leave(&managers[old], 1);
    eventually("another leads", || {
        others
            .iter()
            .any(|m| m.consensus.watch_leadership().borrow().is_some())
    })
    .await;
}

/// It refused entries, and was sent whole snapshots then.
#[tokio::test(flavor = "multi_thread")]
async fn a_follower_whose_disk_is_all_but_full_takes_no_snapshot() {
    let net = Net::default();
    let managers = three(&net).await;
    let at = leader(&managers);
    let (core, follower) = (&managers[at].running.core, &managers[(at + 1) % 3]);
    core.raft.trigger().snapshot().await.unwrap();
    eventually("there is a snapshot", || managers[at].has_snapshot()).await;
    let snapshot = core.raft.get_snapshot().await.unwrap().unwrap();
    leave(follower, 1);
    eventually("it takes none", || !follower.running.core.rooms.takes_entries()).await;
    let (id, vote) = (follower.consensus.id(), core.vote().await.unwrap());
    let sent = snapshot_lane::send(&core.peers, id, &core.others()[&id], vote, snapshot).await;
    let refused = sent.err();
    assert!(
        matches!(&refused, Some(RequestError::Refused(why)) if why.contains("almost full")),
        "{refused:?}"
    );
}

/// Whoever tried again was told that nothing had been done, and then it was.
#[tokio::test(flavor = "multi_thread")]
async fn a_repeat_is_not_refused_for_want_of_room_while_the_first_attempt_may_take_effect() {
    let net = Net::default();
    let disk = Arc::new(MemoryDisk::default());
    net.disks.lock().unwrap().insert(1, disk.clone());
    let dir = Arc::new(TempDir::new().unwrap());
    let first = BootstrapMode::Form([(1, info(1))].into());
    let one = Manager::start_with(&net, 1, 101, dir, first, settings()).await;
    founded(std::slice::from_ref(&one)).await;
    let key = IdempotencyKey {
        principal: TokenId(1),
        key: "once".into(),
        fingerprint: 7,
    };
    let create = || {
        let create = put("once", "v", Precondition::Absent);
        one.consensus
            .propose(Principal::Manager, Some(key.clone()), create)
    };
    disk.hang();
    let tried = create().await;
    assert!(matches!(tried, Err(ProposeError::Unknown(_))), "{tried:?}");
    leave(&one, 30);
    put_until(&one, |written| matches!(written, Err(ProposeError::NoRoom(_)))).await;
    let again = create().await;
    assert!(matches!(again, Err(ProposeError::Unknown(_))), "{again:?}");
    disk.go_on();
    assert!(create().await.unwrap().replayed);
}

/// Its disk would be full in the middle of a write, and its log perhaps damaged.
#[tokio::test(flavor = "multi_thread")]
async fn a_follower_whose_disk_is_all_but_full_takes_no_entries_and_catches_up_later() {
    let net = Net::default();
    let mut managers = three(&net).await;
    let follower = managers.remove((leader(&managers) + 1) % 3);
    leave(&follower, 1);
    eventually("it takes none", || !follower.running.core.rooms.takes_entries()).await;
    // One that was on its way may still have come.
    managers[0].put("k", "v").await.unwrap();
    let before = follower.consensus.state().revision();
    let mut last = 0;
    for _ in 0..50 {
        last = managers[0].put("k", "v").await.unwrap();
    }
    assert!(follower.consensus.state().revision() <= before + 1);
    leave(&follower, 500);
    eventually("it has caught up", || {
        follower.consensus.state().revision() >= last
    })
    .await;
}

/// The next snapshot was far away where nothing could be added, and the last one kept its size.
#[tokio::test(flavor = "multi_thread")]
async fn what_is_deleted_makes_room() {
    let net = Net::default();
    let dir = Arc::new(TempDir::new().unwrap());
    let settings = RaftSettings {
        snapshot_every: 1_000_000,
        ..settings()
    };
    let first = BootstrapMode::Form([(1, info(1))].into());
    let one = Manager::start_with(&net, 1, 101, dir, first, settings).await;
    founded(std::slice::from_ref(&one)).await;
    let value = "x".repeat(256 << 10);
    // The log stays under its idle limit. Trimming it would also make room, and the snapshot would not have to shrink.
    let count = 60;
    for n in 0..count {
        one.put(&format!("k{n}"), &value).await.unwrap();
    }
    one.running.core.raft.trigger().snapshot().await.unwrap();
    eventually("there is a snapshot", || one.has_snapshot()).await;
    // Another snapshot of 15 MiB would leave too little of it.
    leave(&one, 70);
    put_until(&one, |written| matches!(written, Err(ProposeError::NoRoom(_)))).await;
    for n in 0..count {
        let delete = Command::Config(ConfigCommand::Delete {
            name: format!("k{n}").parse().unwrap(),
            condition: Precondition::Any,
        });
        let deleted = one.consensus.propose(Principal::Manager, None, delete).await;
        assert_eq!(deleted.unwrap().result, Ok(Outcome::Done));
    }
    eventually("the snapshot has shrunk", || {
        let latest = one.running.core.snapshots.latest();
        latest.is_some_and(|file| file.bytes() < 1 << 20)
    })
    .await;
    leave(&one, 90);
    put_until(&one, Result::is_ok).await;
}
