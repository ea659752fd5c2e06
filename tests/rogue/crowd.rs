//! Strangers who connect and say nothing, and callers who take all that they can get.

use std::{
    collections::VecDeque,
    net::SocketAddr,
    sync::{
        Arc,
        atomic::{AtomicU64, Ordering},
    },
    time::{Duration, Instant},
};

use quorate_client::{Client, Condition, EventFilter, types::TokenRequest};
use quorate_model::Role;
use quorate_runtime::machine;
use quorate_security::{ApiToken, manager_name, pinned_client};
use tokio::{
    io::{AsyncWriteExt as _, copy, sink, split},
    net::{TcpSocket, TcpStream},
    task::{JoinHandle, JoinSet},
    time::sleep,
};
use tokio_rustls::{TlsConnector, client::TlsStream};
use tokio_util::sync::CancellationToken;

use crate::support::{
    Cluster, PATIENCE,
    figures::show_time,
    load::Load,
    played::{ManagerAccess, Runner},
};

/// Connections that stand at a port at a time, and the pause between two. Managers once held 256 of them for 5 s each.
const CROWD: u64 = 600;
const PAUSE: Duration = Duration::from_millis(15);

/// A socket of a host of its own; none while all of its ports are taken.
fn socket_of(host: u8) -> Option<TcpSocket> {
    let socket = TcpSocket::new_v4().unwrap();
    socket.bind(SocketAddr::from(([127, 0, 0, host], 0))).ok()?;
    Some(socket)
}

/// Comes to a port from a host of its own, again and again, and says nothing; counts how often.
pub async fn stand_about(port: u16, count: Arc<AtomicU64>) {
    let mut standing: VecDeque<JoinHandle<()>> = VecDeque::new();
    let address = SocketAddr::from(([127, 0, 0, 1], port));
    loop {
        let Some(socket) = socket_of(66) else {
            // Until some connections are forgotten.
            sleep(PAUSE).await;
            continue;
        };
        // What the system does not take at once it takes later; who waits for it makes no crowd.
        standing.push_back(tokio::spawn(async move {
            let stream = socket.connect(address).await;
            std::future::pending::<()>().await;
            drop(stream);
        }));
        if standing.len() as u64 > CROWD
            && let Some(oldest) = standing.pop_front()
        {
            oldest.abort();
        }
        if count.fetch_add(1, Ordering::Relaxed) > CROWD {
            sleep(PAUSE).await;
        }
    }
}

async fn greet(port: u16, host: u8, tls: &TlsConnector) -> std::io::Result<TlsStream<TcpStream>> {
    let Some(socket) = socket_of(host) else {
        sleep(PAUSE).await;
        return Err(std::io::ErrorKind::AddrInUse.into());
    };
    let stream = socket.connect(SocketAddr::from(([127, 0, 0, 1], port))).await?;
    tls.connect(manager_name(), stream).await
}

/// Shakes hands at a port again and again, without a certificate, and has nothing to say then.
pub async fn shake_hands(port: u16, access: Arc<ManagerAccess>, count: Arc<AtomicU64>) {
    let tls = pinned_client(access.token.ca()).unwrap().into();
    let mut standing = VecDeque::new();
    loop {
        if let Ok(stream) = greet(port, 67, &tls).await {
            standing.push_back(stream);
        }
        if standing.len() > 50 {
            standing.pop_front();
        }
        count.fetch_add(1, Ordering::Relaxed);
    }
}

/// Asks the API as fast as it can, with a token that somebody made up and without one.
pub async fn ask_for_all(port: u16, access: Arc<ManagerAccess>, count: Arc<AtomicU64>) {
    let tls = pinned_client(access.token.ca()).unwrap().into();
    let forged = ApiToken::generate().unwrap();
    let asked = format!(
        "GET /metrics HTTP/1.1\r\nhost: x\r\n\r\n\
         GET /api/v1/configs HTTP/1.1\r\nhost: x\r\nauthorization: Bearer {forged}\r\n\r\n"
    );
    let many = asked.repeat(50);
    loop {
        let Ok(stream) = greet(port, 68, &tls).await else {
            continue;
        };
        let ((mut answers, mut questions), mut nowhere) = (split(stream), sink());
        let asking = async {
            while questions.write_all(many.as_bytes()).await.is_ok() {
                count.fetch_add(100, Ordering::Relaxed);
            }
        };
        // Until it is cut off.
        tokio::select! {
            () = asking => {}
            _ = copy(&mut answers, &mut nowhere) => {}
        }
    }
}

/// After the leader's death no other manager got through to the next one for as long as strangers stood at the peer port:
/// writes failed for 10 to 14 s.
#[tokio::test(flavor = "multi_thread")]
#[ignore = "make test-faults: floods"]
async fn a_crowd_at_all_ports_delays_no_manager_no_runner_and_no_client() {
    machine::raise_open_files().unwrap();
    // Elections that nobody has caused would be those of a busy machine.
    let mut setup = Cluster::of(3)
        .set("raft.election_min", "600ms")
        .set("raft.election_max", "1s");
    for (window, seconds) in [("suspect", 6), ("lost", 12), ("self_stop", 16), ("fence", 20)] {
        setup = setup.set(&format!("liveness.{window}"), format!("{seconds}s"));
    }
    let mut cluster = setup.start().await;
    let access = ManagerAccess::of(&cluster, 3);
    let (end, first) = (CancellationToken::new(), Runner::join(access.clone(), 1).await);
    let first = tokio::spawn(first.live(end.clone()));
    let load = Load::start(&cluster, 3);

    let (mut crowd, mut counts) = (JoinSet::new(), Vec::new());
    for at in 0..3 {
        for port in [
            cluster.peer_port(at),
            cluster.session_port(at),
            cluster.api_port(at),
        ] {
            let count = Arc::new(AtomicU64::new(0));
            counts.push(count.clone());
            crowd.spawn(stand_about(port, count));
        }
    }
    cluster
        .eventually("the crowd stands at all ports", async || {
            counts
                .iter()
                .all(|count| count.load(Ordering::Relaxed) > CROWD + 100)
        })
        .await;

    let leader = cluster.leader().await;
    let killed = Instant::now();
    cluster.kill(leader);
    let client = cluster.client_from(leader + 1);
    let written = client
        .put_config("after", "text/plain", "v", Condition::Any, None)
        .await;
    written.unwrap();
    show_time("leader killed beside a crowd: the next write", killed.elapsed());
    let next = cluster.leader().await;
    let term = cluster.client(next).cluster_status().await.unwrap().term;
    load.more(&cluster, 200).await;

    // Somebody new comes, and whoever is there goes on.
    let comes = Instant::now();
    // Its number says which manager it comes to first.
    let mut new = Runner::join(access.clone(), 3 + (leader + 1) % 3).await;
    assert!(new.open().await.is_some(), "it has a session");
    show_time("beside a crowd: a new runner has a session", comes.elapsed());
    let status = cluster.client(next).cluster_status().await.unwrap();
    assert_eq!(status.term, term, "no other election took place");
    load.finish().await;
    end.cancel();
    let told = first.await.unwrap();
    assert!(told.wrong.is_empty(), "{told:?}");
    for at in 0..3 {
        let log = cluster.log(at);
        let lines = log.lines().filter(|line| line.contains("127.0.0.66"));
        // One a port and minute.
        let most = 2 * (2 + killed.elapsed().as_secs() / 60);
        assert!(lines.count() as u64 <= most, "{log}");
    }
    drop(crowd);
}

/// One viewer had all thousand watches, and the admin who wanted to see what was wrong got 429.
#[tokio::test(flavor = "multi_thread")]
#[ignore = "make test-faults: floods"]
async fn one_viewer_does_not_take_all_watches() {
    let cluster = Cluster::start(1).await;
    let admin = cluster.client(0);
    let asked = TokenRequest {
        name: "eye".parse().unwrap(),
        role: Role::Viewer,
        expires_in_seconds: None,
    };
    let viewer = admin.create_token(&asked).await.unwrap().token;
    let ca = std::fs::read_to_string(cluster.bundle().join("ca.pem")).unwrap();
    let connect = || {
        Client::builder()
            .endpoints([format!("https://127.0.0.1:{}", cluster.api_port(0))])
            .token(viewer.clone())
            .ca_pem(ca.clone())
            .retry_for(Duration::ZERO)
            .build()
            .unwrap()
    };
    let mut taken = Vec::new();
    let refused = 'all: loop {
        // As many connections as a program would have.
        let client = connect();
        for _ in 0..100 {
            match client.watch_events(&EventFilter::default()).await {
                Ok(watch) => taken.push(watch),
                Err(error) => break 'all error,
            }
        }
    };
    assert_eq!(refused.code(), Some("overloaded"), "{refused}");
    assert_eq!(taken.len(), 500, "half of them");
    let mut watch = admin.watch_config("a").await.unwrap();
    tokio::time::timeout(PATIENCE, watch.next())
        .await
        .unwrap()
        .unwrap();
}
