//! Leases and machines that are suspended. No test can suspend its machine: which clock a process waits by, the kernel says.

use std::{fs, time::Duration};

use quorate_model::session::{FromManager, FromRunner};

use crate::scripted::{Scene, home_of, pid_in, shell};

/// `CLOCK_BOOTTIME`, which goes on while the machine is suspended, as timers show it. `CLOCK_MONOTONIC` is 1.
const GOES_ON: &str = "clockid: 7";

/// The clocks of a process's timers that are set.
fn clocks(pid: u32) -> Vec<String> {
    let descriptors = fs::read_dir(format!("/proc/{pid}/fdinfo")).unwrap().flatten();
    // One may be closed by now.
    let all = descriptors.filter_map(|entry| fs::read_to_string(entry.path()).ok());
    let timers = all.filter(|info| info.contains("clockid") && !info.contains("it_value: (0, 0)"));
    let clock = |info: String| {
        info.lines()
            .find(|line| line.starts_with("clockid"))
            .map(str::to_owned)
    };
    timers.filter_map(clock).collect()
}

#[tokio::test]
#[ignore = "make test-system: needs root"]
async fn a_lease_ends_while_the_machine_is_suspended() {
    // The shim is not dumpable, so only root can read its descriptors.
    crate::support::tools::require_root();
    let Scene {
        dir, manager, runner, ..
    } = Scene::start().await;
    let (mut peer, _) = manager.session(Duration::from_secs(60)).await;
    let agent = shell(1, 5, "echo $PPID > keeper; sleep 1000");
    peer.desire(10, std::slice::from_ref(&agent)).await;
    peer.applied(10).await;
    let keeper = home_of(dir.path(), &agent).join("keeper");
    let keeper = tokio::select! {
        keeper = pid_in(&keeper) => keeper,
        () = async { loop { acknowledge(&mut peer).await } } => unreachable!(),
    };
    assert_eq!(
        clocks(keeper.try_into().unwrap()),
        [GOES_ON],
        "the agent's keeper"
    );
    assert!(
        clocks(std::process::id()).contains(&GOES_ON.to_owned()),
        "the runner"
    );
    runner.stop(peer).await;
}

async fn acknowledge(peer: &mut crate::scripted::Peer) {
    if let FromRunner::Heartbeat { seq, .. } = peer.read().await {
        peer.send(FromManager::HeartbeatAck { seq }).await;
    }
}
