//! What must hold while a disk is slow, or after it has lost something.

use super::*;
use crate::log_store::{LogStore, TailLimits};

/// So many bytes may wait for these disks.
const WAITING: usize = 1 << 20;

/// A log on a disk in memory, with a writer of its own.
pub(super) fn log_on(disk: Arc<MemoryDisk>) -> LogStore<TypeConfig> {
    let limits = TailLimits {
        waiting: WAITING,
        ..TailLimits::default()
    };
    let fatal: log_store::FatalHook = Arc::new(|why| panic!("the log failed: {why}"));
    let (log, mut writer) = LogStore::on_disk(disk, limits, fatal).unwrap();
    std::thread::spawn(move || {
        while writer.turn_blocking(|| {}) {}
        writer.finish();
    });
    log
}

/// Three managers, and their disks.
async fn three_in_memory(net: &Net) -> (Vec<Manager>, Vec<Arc<MemoryDisk>>) {
    let disks: Vec<_> = (0..3).map(|_| Arc::new(MemoryDisk::default())).collect();
    let by_id = (1..).zip(disks.iter().cloned());
    net.disks.lock().unwrap().extend(by_id);
    (three(net).await, disks)
}

/// The others commit without the leader's disk, and all that it had not written stayed in its memory.
#[tokio::test(flavor = "multi_thread")]
async fn a_leader_whose_disk_falls_behind_holds_no_more_than_it_may_and_hands_over() {
    let net = Net::default();
    let (managers, disks) = three_in_memory(&net).await;
    let slow = leader(&managers);
    disks[slow].hang();
    let (value, deadline) = ("x".repeat(100_000), Instant::now() + Duration::from_secs(20));
    let through = &managers[(slow + 1) % 3];
    let mut written = 0;
    // A successor accepts writes before it announces its leadership, and those must not be counted. So this asks Raft.
    let is_successor = |id| id != managers[slow].consensus.id();
    while !through.running.core.leader().is_some_and(is_successor) {
        assert!(Instant::now() < deadline, "it leads on after {written} writes");
        // One that comes between two leaders may fail.
        written += usize::from(through.put("k", &value).await.is_ok());
    }
    assert!(written * value.len() <= 2 * WAITING, "it took {written} of them");
    while through.put("k", "after").await.is_err() {
        assert!(Instant::now() < deadline, "no writes");
    }
    disks[slow].go_on();
    eventually("it has caught up", || {
        let state = managers[slow].consensus.state();
        state.config("k").is_some_and(|config| config.value == "after")
    })
    .await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_write_that_is_refused_for_a_slow_disk_says_so() {
    let net = Net::default();
    let (managers, disks) = three_in_memory(&net).await;
    let slow = leader(&managers);
    // As long as the managers are being changed nobody takes over.
    let core = managers[slow].running.core.clone();
    let _changing = core.changing.acquire().await.unwrap();
    disks[slow].hang();
    let (value, deadline) = ("x".repeat(100_000), Instant::now() + Duration::from_secs(20));
    for through in [&managers[slow], &managers[(slow + 1) % 3]] {
        let why = loop {
            assert!(Instant::now() < deadline, "it takes more and more");
            match through.put("k", &value).await {
                Err(ProposeError::NotTaken(why)) => break why,
                _ => continue,
            }
        };
        assert!(why.contains("disk has fallen behind"), "{why}");
    }
    disks[slow].go_on();
}

/// The watermark is written once a second, so a manager can't tell that its disk has lost the entries of the last one.
#[tokio::test(flavor = "multi_thread")]
async fn a_follower_that_has_lost_what_it_acknowledged_gets_it_again() {
    let net = Net::default();
    let (mut managers, disks) = three_in_memory(&net).await;
    let at = (leader(&managers) + 1) % 3;
    let follower = managers.remove(at);
    let id = follower.consensus.id();
    let damaged = disks[at].after_power_cut(0);
    let revision = managers[0].put("k", "lost").await.unwrap();
    let acknowledged_to = |manager: &Manager| {
        let metrics = manager.running.core.raft.metrics();
        let metrics = metrics.borrow_watched();
        let last = metrics.replication.as_ref().and_then(|all| *all.get(&id)?);
        last.is_some_and(|last| last.index >= revision)
    };
    eventually("the follower has acknowledged the write", || {
        managers.iter().chain([&follower]).any(acknowledged_to)
    })
    .await;

    let dir = follower.stop(&net).await;
    net.disks.lock().unwrap().insert(id, damaged);
    let peers = (1..=3).map(|id| (id, info(id))).collect();
    let follower = Manager::start(&net, id, 100 + id, dir, BootstrapMode::Form(peers)).await;
    eventually("the follower has the write again", || {
        follower.consensus.state().config("k").is_some()
    })
    .await;
    for manager in &mut managers {
        assert_eq!(manager.fatal.try_recv().ok(), None);
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn the_only_manager_starts_without_its_journal_after_a_clean_stop() {
    let (net, dir) = (Net::default(), Arc::new(TempDir::new().unwrap()));
    let start = |dir| Manager::start(&net, 1, 101, dir, BootstrapMode::Form([(1, info(1))].into()));
    let manager = start(dir).await;
    founded(std::slice::from_ref(&manager)).await;
    manager.put("a", "1").await.unwrap();
    let dir = manager.stop(&net).await;
    std::fs::remove_file(dir.path().join("raft/journal")).unwrap();
    let manager = start(dir).await;
    eventually("the write is back", || {
        manager.consensus.state().config("a").is_some()
    })
    .await;
}
