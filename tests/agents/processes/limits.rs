//! Limits by control group. Containers may not make any, so the runner is a process of this machine.

use std::{fs, path::PathBuf, thread, time::Duration};

use nix::{
    sys::signal::{Signal, kill},
    unistd::Pid,
};
use quorate_model::{AgentState, Timestamp};
use serde_json::json;

use crate::{stage::Stage, support::runner::Runner};

/// A control group of version 1, below the one that this test is in. It ends with all that is in it.
struct Group(PathBuf);

impl Group {
    fn of(controller: &str) -> Option<Self> {
        let all = fs::read_to_string("/proc/self/cgroup").ok()?;
        let own = all.lines().find_map(|line| {
            let (controllers, path) = line.split_once(':')?.1.split_once(':')?;
            controllers
                .split(',')
                .any(|one| one == controller)
                .then_some(path)
        })?;
        let number = rand::random::<u32>();
        let dir = PathBuf::from(format!(
            "/sys/fs/cgroup/{controller}{own}/quorate-test-{number:08x}"
        ));
        fs::create_dir(&dir).ok().map(|()| Self(dir))
    }

    fn set(&self, file: &str, value: u32) {
        fs::write(self.0.join(file), value.to_string()).unwrap();
    }

    fn below(&self) -> Vec<PathBuf> {
        let all = fs::read_dir(&self.0).into_iter().flatten().flatten();
        all.map(|entry| entry.path())
            .filter(|path| path.is_dir())
            .collect()
    }

    /// A file of the only group below this one.
    fn of_agent(&self, file: &str) -> String {
        let [dir] = self.below().try_into().unwrap();
        fs::read_to_string(dir.join(file)).unwrap()
    }
}

impl Drop for Group {
    fn drop(&mut self) {
        for dir in self.below().iter().chain([&self.0]) {
            for _ in 0..500 {
                if fs::remove_dir(dir).is_ok() || !dir.exists() {
                    break;
                }
                for pid in fs::read_to_string(dir.join("cgroup.procs"))
                    .unwrap_or_default()
                    .lines()
                {
                    let _ = kill(Pid::from_raw(pid.parse().unwrap()), Signal::SIGKILL);
                }
                thread::sleep(Duration::from_millis(20));
            }
        }
    }
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "make cgroup1: needs root, busybox, control groups v1"]
async fn control_groups_limit_cpu_memory_and_processes_and_go_with_their_agent() {
    let group =
        |controller| Group::of(controller).expect("this test needs write access to control groups v1");
    let [cpu, memory, pids] = ["cpu", "memory", "pids"].map(group);
    let stage = Stage::with_processes(&[]).await;
    let groups = [&cpu, &memory, &pids];
    let _runner = {
        let dirs = groups.map(|group| group.0.display().to_string());
        let runner = Runner::start_with(&stage.cluster, "a", |command| {
            // Its agents have no users of their own, so no rlimit bounds their processes.
            command.env("QUORATE_AGENTS_SEPARATION", "privileges");
            command.env("QUORATE_AGENTS_CGROUPS", dirs.join(","));
        });
        pids.set("cgroup.procs", runner.pid());
        runner
    };
    pids.set("pids.max", 300);
    memory.set("memory.swappiness", 0);
    stage.cluster.ready("a").await;

    let fields = json!({"resources": {"cpu_millis": 20}});
    stage.deploy("spins", "while :; do :; done", fields).await;
    stage
        .reaches("spins", AgentState::Running, "CPU is limited by cgroup")
        .await;
    assert_eq!(cpu.of_agent("cpu.cfs_quota_us"), "2000\n");
    let throttled = async || !cpu.of_agent("cpu.stat").contains("nr_throttled 0\n");
    stage.cluster.eventually("it is held back", throttled).await;
    stage.ok("agent rm spins --wait").await;

    let greedy = "agent run --rm --memory 32MiB -- exec dd if=/dev/zero of=/dev/null bs=200M count=1";
    stage.fails(greedy, 137, "oom: the agent exceeded its").await;

    let forks = "agent run --rm -- exec /bin/busybox sh -c 'while :; do sleep 1000 & echo; done'";
    let output = stage.fed(forks, b"").await;
    assert_eq!(output.stdout.len() + 1, 150, "{output:?}");

    let gone = async || groups.iter().all(|group| group.below().is_empty());
    stage
        .cluster
        .eventually("the agents' groups are gone", gone)
        .await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "make test-system: needs Docker"]
async fn a_container_with_a_fraction_of_a_processor_can_host_all_of_it() {
    let mut stage = Stage::with(&[]).await;
    stage.add("a", "--cpus 1.5").await;
    assert_eq!(
        stage.ok("agent run --rm --cpu 1500m -- echo fits").await,
        "fits\n"
    );
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "make test-system: needs Docker"]
async fn a_container_that_sees_the_machines_control_groups_reports_its_own() {
    let mut stage = Stage::with(&[]).await;
    // With version 2, `--cgroupns host` alone gives this view.
    stage
        .add(
            "a",
            "--cpus 0.5 --memory 200m --cgroupns host --volume /sys/fs/cgroup:/sys/fs/cgroup:ro",
        )
        .await;
    assert_eq!(
        stage.client.container("a").await.unwrap().resources.cpu_millis,
        500
    );
    let is_its_own = async || {
        let stats = stage.client.container_stats("a", Timestamp(0)).await;
        stats.is_ok_and(|stats| {
            stats
                .samples
                .iter()
                .any(|one| (1..=200 << 20).contains(&one.sample.memory_bytes))
        })
    };
    stage
        .cluster
        .eventually("its memory is within its limit", is_its_own)
        .await;
}
