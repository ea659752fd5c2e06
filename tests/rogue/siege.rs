//! An engine, a runner and a joiner that are hostile, and a crowd of strangers: all at once.
//!
//! What that costs everybody else is measured by `make measure`. `make test` looks that it costs no leader, no write and only
//! bounded memory. It runs alone, because the load of other tests can cause an election too.

use std::{
    process::Command,
    sync::{
        Arc,
        atomic::{AtomicU64, Ordering},
    },
    time::{Duration, Instant},
};

use quorate_client::Condition;
use quorate_runtime::machine;
use tokio::{
    runtime::{Builder, Runtime},
    task::JoinSet,
    time::sleep,
};

use crate::{
    crowd::{ask_for_all, shake_hands, stand_about},
    engine::{Reply, RogueEngine, json, labelled},
    runner::flood,
    support::{
        Cluster,
        figures::{Memory, measuring, percentile, show, show_time},
        played::{ManagerAccess, Runner, about},
    },
};

/// Between two writes of one client. Each manager has one.
const PAUSE: Duration = Duration::from_millis(10);

/// MiB that all of them together may have a manager hold.
const HELD: u64 = 256;

/// Where those who attack come from: another machine. When it is measured, they have what the managers leave of this one's
/// processors. Beside other tests that would be nothing.
struct Elsewhere(Option<Runtime>);

impl Elsewhere {
    fn new() -> Self {
        let give_way = || {
            let thread = nix::unistd::gettid().to_string();
            let given = Command::new("renice").args(["-n", "19", "-p", &thread]).output();
            assert!(given.unwrap().status.success());
        };
        let mut threads = Builder::new_multi_thread();
        threads.worker_threads(2).enable_all();
        if measuring() {
            threads.on_thread_start(give_way);
        }
        Self(Some(threads.build().unwrap()))
    }

    fn begin(&self, attack: impl Future<Output = ()> + Send + 'static) {
        self.0.as_ref().unwrap().spawn(attack);
    }
}

impl Drop for Elsewhere {
    fn drop(&mut self) {
        // A runtime may not be waited for in another one.
        self.0.take().unwrap().shutdown_background();
    }
}

/// Who attacks, and in a word how.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Rogue {
    /// Says more than an engine may, and another one always has other news.
    Engine,
    /// Tells of agents that do not exist.
    Runner,
    /// Has a join token, and joins again and again.
    Joiner,
    /// Connect and say nothing.
    Silent,
    /// Shake hands and say nothing.
    Polite,
    /// Ask without a token.
    Curious,
}

const ROGUES: [Rogue; 6] = [
    Rogue::Engine,
    Rogue::Runner,
    Rogue::Joiner,
    Rogue::Silent,
    Rogue::Polite,
    Rogue::Curious,
];

impl Rogue {
    /// What it has to have done to count as an attack.
    fn enough(self) -> u64 {
        match self {
            Self::Engine => 2,
            Self::Joiner => 10,
            Self::Polite => 50,
            Self::Runner | Self::Silent | Self::Curious => 1_000,
        }
    }

    /// Lets it attack. What it counts grows with what it does.
    async fn attack(
        self,
        cluster: &Cluster,
        access: &Arc<ManagerAccess>,
        elsewhere: &Elsewhere,
    ) -> Arc<AtomicU64> {
        let count = Arc::<AtomicU64>::default();
        let ports = (0..cluster.size()).flat_map(|at| {
            let (peers, sessions) = (cluster.peer_port(at), cluster.session_port(at));
            [cluster.api_port(at), peers, sessions]
        });
        match self {
            Self::Engine => lie(cluster, &count, elsewhere).await,
            Self::Runner => {
                let (said, rogue) = (count.clone(), Runner::join(access.clone(), 7).await);
                elsewhere.begin(flood(rogue, Vec::new(), said));
            }
            Self::Joiner => {
                for _ in 0..10 {
                    elsewhere.begin(join_for_ever(access.clone(), count.clone()));
                }
            }
            Self::Silent => ports.for_each(|port| elsewhere.begin(stand_about(port, count.clone()))),
            Self::Polite => {
                for port in ports.flat_map(|port| [port; 4]) {
                    elsewhere.begin(shake_hands(port, access.clone(), count.clone()));
                }
            }
            Self::Curious => {
                for at in (0..cluster.size()).flat_map(|at| [at; 4]) {
                    elsewhere.begin(ask_for_all(cluster.api_port(at), access.clone(), count.clone()));
                }
            }
        }
        count
    }
}

async fn join_for_ever(access: Arc<ManagerAccess>, count: Arc<AtomicU64>) {
    loop {
        let number = count.fetch_add(1, Ordering::Relaxed);
        let at = usize::try_from(number).unwrap() % access.managers.len();
        let about = about(&format!("many-{number}"));
        if let Ok(mut new) = Runner::try_join(access.clone(), at, about).await {
            new.open().await;
        }
    }
}

/// Has two engines watched: one whose list never ends, and one whose containers change whenever they are listed.
async fn lie(cluster: &Cluster, count: &Arc<AtomicU64>, elsewhere: &Elsewhere) {
    const LIST: &str = "GET /containers/json";
    let client = cluster.client_of_all();
    let (endless, asked) = (Reply::Endless("[{}", ",{}"), count.clone());
    let others = move |question: &str| {
        let turn = asked.fetch_add(1, Ordering::Relaxed);
        let more = format!(r#""State":"running","Image":"{turn}","#);
        question.starts_with(LIST).then(|| json(labelled(8, &more)))
    };
    let (sent, engines) = tokio::sync::oneshot::channel();
    elsewhere.begin(async move {
        let endless = move |question: &str| question.starts_with(LIST).then(|| endless.clone());
        let engines = [
            RogueEngine::start(endless).await,
            RogueEngine::start(others).await,
        ];
        let _ = sent.send(engines.each_ref().map(|engine| engine.address));
        std::future::pending::<()>().await;
        drop(engines);
    });
    for address in engines.await.unwrap() {
        let asked = serde_json::json!({"name": format!("rogue-{}", address.port()), "url": format!("tcp://{address}")});
        client
            .add_engine(&serde_json::from_value(asked).unwrap())
            .await
            .unwrap();
    }
}

/// Writes through each manager for a while, and gives how long each write took.
async fn write(cluster: &Cluster, within: Duration) -> Vec<Duration> {
    let mut writers = JoinSet::new();
    for at in 0..cluster.size() {
        let (client, end) = (cluster.patient_client(at), Instant::now() + within);
        writers.spawn(async move {
            let mut all = Vec::new();
            while Instant::now() < end {
                let (name, began) = (format!("w{at}"), Instant::now());
                let written = client.put_config(&name, "text/plain", "v", Condition::Any, None);
                written.await.unwrap();
                all.push(began.elapsed());
                sleep(PAUSE).await;
            }
            all
        });
    }
    writers.join_all().await.concat()
}

fn show_writes(what: &str, all: &[Duration]) -> Duration {
    for percent in [50, 99] {
        let name = format!("writes {what}, p{percent}");
        show_time(&name, percentile(all.to_vec(), percent));
    }
    percentile(all.to_vec(), 99)
}

/// Each of them alone has once stopped the managers, or made everybody wait.
#[tokio::test(flavor = "multi_thread")]
#[ignore = "make test-faults: floods"]
async fn all_who_attack_at_once_cost_no_leader_no_write_and_little_memory() {
    machine::raise_open_files().unwrap();
    let (within, mut setup) = (
        Duration::from_secs(if measuring() { 10 } else { 3 }),
        Cluster::of(3),
    );
    if !measuring() {
        // Elections that nobody has caused would be those of a busy machine.
        setup = setup
            .set("raft.election_min", "600ms")
            .set("raft.election_max", "1s");
    }
    let cluster = setup.start().await;
    let access = ManagerAccess::of(&cluster, 3);
    write(&cluster, Duration::from_secs(1)).await;
    let idle = show_writes("when nobody attacks", &write(&cluster, within).await);
    let memory: Vec<_> = (0..3).map(|at| Memory::of(cluster.pid(at))).collect();
    let status = cluster.client(0).cluster_status().await.unwrap();

    if measuring() {
        for rogue in ROGUES {
            let elsewhere = Elsewhere::new();
            let count = rogue.attack(&cluster, &access, &elsewhere).await;
            sleep(Duration::from_secs(1)).await;
            let all = write(&cluster, within).await;
            show_writes(&format!("beside {rogue:?}"), &all);
            show(
                &format!("what {rogue:?} did"),
                count.load(Ordering::Relaxed),
                "times",
            );
            drop(elsewhere);
            sleep(Duration::from_secs(2)).await;
        }
    }
    let elsewhere = Elsewhere::new();
    let mut counts = Vec::new();
    for rogue in ROGUES {
        counts.push((rogue, rogue.attack(&cluster, &access, &elsewhere).await));
    }
    cluster
        .eventually("all of them attack", async || {
            let lazy = counts
                .iter()
                .map(|(rogue, count)| (*rogue, count.load(Ordering::Relaxed)));
            let lazy: Vec<_> = lazy.filter(|(rogue, count)| *count < rogue.enough()).collect();
            if !lazy.is_empty() {
                eprintln!("too little so far: {lazy:?}");
                sleep(Duration::from_secs(1)).await;
            }
            lazy.is_empty()
        })
        .await;
    let beside = show_writes("beside all who attack", &write(&cluster, within).await);
    for (at, memory) in memory.iter().enumerate() {
        let (before, more) = memory.grown();
        show(&format!("manager {at} held before"), before, "MiB");
        show(
            &format!("more of it beside all who attack, manager {at}"),
            more,
            "MiB",
        );
        assert!(more <= HELD, "manager {at} held {more} MiB more");
    }
    let after = cluster.patient_client(0).cluster_status().await.unwrap();
    assert_eq!((after.term, after.leader), (status.term, status.leader));
    for (rogue, count) in counts {
        eprintln!("{rogue:?}: {} times", count.load(Ordering::Relaxed));
    }
    let slowdown = format!("{:.1}", beside.as_secs_f64() / idle.as_secs_f64());
    show("p99 of writes under attack, relative to idle", slowdown, "times");
}
