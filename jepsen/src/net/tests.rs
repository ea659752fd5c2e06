//! Against the kernel: real namespaces, as root.

use std::io::{Read, Write};
use std::net::{Ipv4Addr, SocketAddr, TcpListener, TcpStream};
use std::sync::Arc;
use std::time::{Duration, Instant};

use nix::sched::{CloneFlags, setns};

use super::{Bridge, Filter, Host, LinkEnd, Links, Shape, permitted};
use crate::cluster::ledger::Ledger;

const PORT: u16 = 5000;
/// A link is silent if nothing arrives for this long, which includes one retransmission.
const SILENT: Duration = Duration::from_millis(1500);
/// The timeout of steps that must succeed. A lost ARP request or SYN is sent again only after a second.
const PATIENCE: Duration = Duration::from_secs(20);

async fn net(nodes: u64) -> Arc<Bridge> {
    permitted().await.expect("this test needs network namespaces");
    let ledger = Arc::new(Ledger::open().unwrap());
    Arc::new(Bridge::make(ledger, nodes).await.unwrap())
}

/// Runs `work` on a thread inside a namespace.
fn inside<T: Send + 'static>(host: &Host, work: impl FnOnce() -> T + Send + 'static) -> T {
    let space = format!("/run/netns/{}", host.namespace);
    let thread = std::thread::spawn(move || {
        setns(std::fs::File::open(space).unwrap(), CloneFlags::CLONE_NEWNET).unwrap();
        work()
    });
    thread.join().unwrap()
}

/// Answers every byte with itself.
fn echo(host: &Host) {
    let at = SocketAddr::from((host.address, PORT));
    let listener = inside(host, move || TcpListener::bind(at).unwrap());
    std::thread::spawn(move || {
        for mut stream in listener.incoming().flatten() {
            std::thread::spawn(move || {
                let mut byte = [0];
                while stream.read_exact(&mut byte).is_ok() && stream.write_all(&byte).is_ok() {}
            });
        }
    });
}

fn dial(to: Ipv4Addr) -> std::io::Result<TcpStream> {
    let stream = TcpStream::connect_timeout(&(to, PORT).into(), PATIENCE)?;
    stream.set_nodelay(true)?;
    stream.set_read_timeout(Some(PATIENCE))?;
    Ok(stream)
}

/// A byte there and back.
fn ask(stream: &mut TcpStream) -> std::io::Result<Duration> {
    let begin = Instant::now();
    stream.write_all(b"x")?;
    stream.read_exact(&mut [0])?;
    Ok(begin.elapsed())
}

/// Whether a byte gets no answer.
fn is_silent(stream: &mut TcpStream) -> bool {
    stream.set_read_timeout(Some(SILENT)).unwrap();
    let answer = ask(stream);
    stream.set_read_timeout(Some(PATIENCE)).unwrap();
    answer.is_err()
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "make test-system: needs root, iptables"]
async fn a_cut_link_is_silent_in_the_directions_that_were_cut_and_counts() {
    let net = net(2).await;
    let (one, two) = (net.hosts[0].clone(), net.hosts[1].clone());
    echo(&two);
    let filter = Filter::new(Arc::clone(&net));
    let (to, from_clients) = (two.address, LinkEnd::Clients);
    let mut stream = inside(&one, move || dial(to).unwrap());
    ask(&mut stream).unwrap();
    filter.cut(&[(LinkEnd::Node(1), LinkEnd::Node(2))]).await.unwrap();
    assert!(is_silent(&mut stream));
    let blocked = filter.blocked().await.unwrap();
    assert!(blocked[0].count > 0, "{blocked:?}");
    // Others, and clients, are not concerned.
    ask(&mut dial(to).unwrap()).unwrap();
    filter.mend_all().await.unwrap();
    let mut fresh = inside(&one, move || dial(to).unwrap());
    ask(&mut fresh).unwrap();
    filter.cut(&[(LinkEnd::Node(2), from_clients)]).await.unwrap();
    assert!(TcpStream::connect_timeout(&(to, PORT).into(), SILENT).is_err());
    filter.mend(&[(LinkEnd::Node(2), from_clients)]).await.unwrap();
    ask(&mut dial(to).unwrap()).unwrap();
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "make test-system: needs root, iptables"]
async fn a_connection_is_made_although_its_first_packet_was_dropped() {
    let net = net(2).await;
    let (one, two) = (net.hosts[0].clone(), net.hosts[1].clone());
    echo(&two);
    let filter = Filter::new(Arc::clone(&net));
    filter.cut(&[(LinkEnd::Node(1), LinkEnd::Node(2))]).await.unwrap();
    let dialing = tokio::task::spawn_blocking(move || inside(&one, move || dial(two.address)));
    while filter.blocked().await.unwrap()[0].count == 0 {
        assert!(!dialing.is_finished(), "no packet was dropped");
    }
    filter.mend_all().await.unwrap();
    ask(&mut dialing.await.unwrap().unwrap()).unwrap();
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "make test-system: needs root, iptables"]
async fn a_bad_link_delays_and_loses_packets_of_connections_that_exist() {
    let net = net(2).await;
    let (one, two) = (net.hosts[0].clone(), net.hosts[1].clone());
    echo(&two);
    let links = Links::open(Arc::clone(&net)).await.unwrap();
    let to = two.address;
    let mut stream = inside(&one, move || dial(to).unwrap());
    ask(&mut stream).unwrap();
    let slow = Shape {
        delay: Duration::from_millis(60),
        twice: 0.5,
        ..Shape::default()
    };
    links.shape(&[(1, 2), (2, 1)], slow).await.unwrap();
    let mut stream = tokio::task::spawn_blocking(move || {
        for _ in 0..10 {
            assert!(ask(&mut stream).unwrap() >= Duration::from_millis(120));
        }
        stream
    })
    .await
    .unwrap();
    let counts = links.counts();
    assert!(counts.delayed >= 20 && counts.doubled > 0, "{counts:?}");
    let lossy = Shape {
        loss: 1.0,
        ..Shape::default()
    };
    links.shape(&[(1, 2)], lossy).await.unwrap();
    let mut stream = tokio::task::spawn_blocking(move || {
        assert!(is_silent(&mut stream));
        stream
    })
    .await
    .unwrap();
    assert!(links.counts().lost > 0);
    links.mend_all().await.unwrap();
    // What TCP sends again arrives now.
    stream.read_exact(&mut [0]).unwrap();
    ask(&mut stream).unwrap();
}
