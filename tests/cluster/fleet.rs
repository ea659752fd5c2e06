//! Two hundred runners of one process, which speak the real protocol, at three real managers of which the
//! leader is killed: nobody is misjudged, and no agent notices.

use std::{
    collections::BTreeMap,
    time::{Duration, Instant},
};

use quorate_client::Page;
use quorate_model::{
    AgentState, ContainerId, Revision,
    session::{FromManager, FromRunner},
};
use quorate_security as security;
use tokio::{
    io::{AsyncReadExt, AsyncWriteExt},
    net::TcpStream,
    task::JoinSet,
    time::{sleep, sleep_until, timeout},
};
use tokio_util::sync::CancellationToken;

use crate::support::{
    Cluster,
    figures::{measuring, show_time},
    played::{ManagerAccess, PATIENCE, Runner, connect, invented, ready, runs},
};

const RUNNERS: usize = 200;

/// How long runners may be silent, by default and where the machine may be busy with other tests: until they are suspect,
/// lost, have stopped their exclusive agents, and are fenced.
const WINDOWS: [u64; 4] = [3, 6, 8, 10];
const PATIENT: [u64; 4] = [6, 12, 16, 20];

/// Agents with where they are, and under which epoch.
async fn places(cluster: &Cluster) -> BTreeMap<String, (Option<ContainerId>, Revision)> {
    let client = cluster.client_of_all();
    let (mut all, mut after) = (BTreeMap::new(), None);
    loop {
        let page = Page {
            after,
            limit: Some(100),
            ..Page::default()
        };
        let list = client.agents(&page).await.unwrap();
        let running = list
            .items
            .into_iter()
            .filter(|agent| agent.state == AgentState::Running);
        all.extend(running.map(|agent| (agent.name.to_string(), (agent.container, agent.epoch))));
        after = list.next;
        if after.is_none() {
            return all;
        }
    }
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "make test-faults: floods"]
async fn nobody_is_misjudged_and_no_agent_restarted_when_the_leader_of_two_hundred_is_killed() {
    let windows = if measuring() { WINDOWS } else { PATIENT };
    let mut setup = Cluster::of(3);
    for (name, seconds) in ["suspect", "lost", "self_stop", "fence"].iter().zip(windows) {
        setup = setup.set(&format!("liveness.{name}"), format!("{seconds}s"));
    }
    let mut cluster = setup.start().await;
    let access = ManagerAccess::of(&cluster, 3);
    let (end, mut fleet) = (CancellationToken::new(), JoinSet::new());
    for number in 0..RUNNERS {
        let runner = Runner::join(access.clone(), number).await;
        fleet.spawn(runner.live(end.clone()));
    }
    cluster
        .eventually("all are ready", async || ready(&cluster).await == RUNNERS)
        .await;
    let client = cluster.client_of_all();
    for number in 0..RUNNERS {
        let spec = serde_json::json!({"name": format!("a{number}"), "command": "sleep"});
        client
            .deploy_agent(&serde_json::from_value(spec).unwrap())
            .await
            .unwrap();
    }
    cluster
        .eventually("all agents run", async || places(&cluster).await.len() == RUNNERS)
        .await;
    let before = places(&cluster).await;
    let logs: Vec<_> = (0..3).map(|at| cluster.log(at).len()).collect();

    let leader = cluster.leader().await;
    let killed = Instant::now();
    cluster.kill(leader);
    let next = cluster.leader().await;
    show_time("leader killed: another leads", killed.elapsed());
    assert_ne!(next, leader);
    // Past the time after which whoever did not come back would have been given up.
    sleep_until((killed + Duration::from_secs(windows[3] + 3)).into()).await;
    end.cancel();
    let told = fleet.join_all().await;

    let wrong: Vec<_> = told.iter().flat_map(|one| &one.wrong).collect();
    assert!(wrong.is_empty(), "{wrong:?}");
    let moved = told.iter().filter(|one| one.sessions > 1).count();
    let longest = told.iter().map(|one| one.longest).max().unwrap();
    show_time("leader killed: the longest lease without a renewal", longest);
    assert!(moved >= RUNNERS / 3, "the killed one had sessions too");
    for (at, from) in logs.into_iter().enumerate() {
        let log = cluster.log(at).split_off(from);
        let judged: Vec<_> = log
            .lines()
            .filter(|line| {
                line.contains("proposed a liveness change for a container")
                    || line.contains("a liveness change was not confirmed")
            })
            .collect();
        assert!(judged.is_empty(), "manager {at}: {judged:?}");
    }
    assert_eq!(places(&cluster).await, before);
}

/// How long the flood lasts, and the crowd at least.
const CROWD: Duration = Duration::from_secs(5);

/// Connects and says nothing, again and again: nobody is asked who they are for ever.
async fn stand_about(address: String) {
    loop {
        if let Ok(mut stream) = TcpStream::connect(&address).await {
            let _ = stream.read(&mut [0]).await;
        }
        sleep(Duration::from_millis(100)).await;
    }
}

/// Says what it may say, as fast as it is taken.
async fn flood(mut runner: Runner) {
    let (mut reader, mut writer) = runner.open().await.expect("it is let in");
    let answers = tokio::spawn(async move { while let Ok(Some(_)) = reader.read::<FromManager>().await {} });
    let flooding = async {
        for seq in 1.. {
            let beat = FromRunner::Heartbeat { seq, applied: 0 };
            let report = FromRunner::Report(runs(&invented(seq)));
            if writer.send(&beat).await.is_err() || writer.send(&report).await.is_err() {
                return;
            }
        }
    };
    // Being cut off for it would be fair too.
    let _ = timeout(CROWD, flooding).await;
    answers.abort();
}

/// Announces ten megabytes, labels say, and sends them.
async fn too_much(runner: &Runner) {
    let tls = security::session_client(&runner.access.trust, Some(&runner.leaf)).unwrap();
    let mut stream = connect(&runner.access.managers[0], tls).await.unwrap();
    let size = 10 << 20;
    let sent = async {
        stream.write_all(&u32::to_be_bytes(size)).await?;
        stream.write_all(&vec![b'x'; size as usize]).await?;
        stream.flush().await?;
        let mut answer = [0_u8; 1];
        stream.read(&mut answer).await
    };
    let answer = timeout(PATIENCE, sent).await.expect("it is cut off");
    assert!(matches!(answer, Ok(0) | Err(_)), "{answer:?}");
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "make test-faults: floods"]
async fn a_crowd_a_flood_and_too_much_at_once_disturb_nobody_else() {
    let cluster = Cluster::start(1).await;
    let access = ManagerAccess::of(&cluster, 1);
    let quiet = Runner::join(access.clone(), 1).await;
    let (loud, large) = (
        Runner::join(access.clone(), 2).await,
        Runner::join(access.clone(), 3).await,
    );
    let end = CancellationToken::new();
    let quiet = tokio::spawn(quiet.live(end.clone()));
    cluster
        .eventually("the first is ready", async || ready(&cluster).await == 1)
        .await;

    let began = Instant::now();
    let mut crowd = JoinSet::new();
    for _ in 0..1000 {
        crowd.spawn(stand_about(access.managers[0].clone()));
    }
    let loud = tokio::spawn(flood(loud));
    too_much(&large).await;
    // While all that goes on, somebody new comes.
    let comes = Instant::now();
    let new = timeout(PATIENCE, Runner::join(access.clone(), 4))
        .await
        .expect("it gets in");
    let new = tokio::spawn(new.live(end.clone()));
    show_time(
        "a runner joins beside a crowd of a thousand and a flood",
        comes.elapsed(),
    );
    loud.await.unwrap();
    sleep_until((began + CROWD + PATIENCE).into()).await;
    end.cancel();
    for (who, told) in [("quiet", quiet.await.unwrap()), ("new", new.await.unwrap())] {
        let what = format!("beside the crowd: the longest lease without a renewal, {who}");
        show_time(&what, told.longest);
        assert!(told.wrong.is_empty() && told.sessions == 1, "{who}: {told:?}");
    }
    let log = cluster.log(0);
    for line in [
        "closed a connection to the session port",
        "rejected a client on the session port",
    ] {
        // All come from one address, and the test takes less than a minute or little more.
        assert!(log.matches(line).count() <= 2, "{line}: {log}");
    }
    drop(crowd);
}
