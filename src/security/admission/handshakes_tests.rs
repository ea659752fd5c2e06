use std::{net::IpAddr, sync::Mutex, thread};

use futures::future::join_all;
use rustls::{
    ClientConfig, ClientConnection, RootCertStore, ServerConfig,
    server::{ClientHello, ResolvesServerCert},
    sign::CertifiedKey,
};
use tokio::{io::AsyncWriteExt, net::TcpListener};

use super::*;
use crate::admission::{Bounds, ConnectionLimits};

/// Has no certificate. It records each requested name, and the thread of the request.
#[derive(Debug, Default)]
struct Requests(Mutex<Vec<(String, String)>>);

impl ResolvesServerCert for Requests {
    fn resolve(&self, hello: ClientHello<'_>) -> Option<Arc<CertifiedKey>> {
        let thread = thread::current().name().unwrap_or_default().to_owned();
        let name = hello.server_name().unwrap().to_owned();
        self.0.lock().unwrap().push((name, thread));
        None
    }
}

/// Returns the server's end of a connection on which a client's hello has arrived, and the client's end.
async fn connect(listener: &TcpListener, name: &str) -> (TcpStream, TcpStream) {
    let config = ClientConfig::builder_with_provider(Arc::new(quorate_runtime::crypto::provider()))
        .with_safe_default_protocol_versions()
        .unwrap()
        .with_root_certificates(RootCertStore::empty())
        .with_no_client_auth();
    let mut tls = ClientConnection::new(Arc::new(config), name.to_owned().try_into().unwrap()).unwrap();
    let mut hello = Vec::new();
    tls.write_tls(&mut hello).unwrap();
    let mut client = TcpStream::connect(listener.local_addr().unwrap()).await.unwrap();
    client.write_all(&hello).await.unwrap();
    let (server, _) = listener.accept().await.unwrap();
    server.readable().await.unwrap();
    (server, client)
}

/// Queues a handshake from each source while the thread is busy. Returns the name and thread of those that began, in order.
async fn begun(handshakes: Handshakes, sources: &[IpAddr], busy: Duration) -> Vec<(String, String)> {
    let requests = Arc::new(Requests::default());
    let config = ServerConfig::builder_with_provider(Arc::new(quorate_runtime::crypto::provider()))
        .with_safe_default_protocol_versions()
        .unwrap()
        .with_no_client_auth()
        .with_cert_resolver(requests.clone());
    let acceptor = TlsAcceptor::from(Arc::new(config));
    let limits = ConnectionLimits::new(Bounds {
        connections: 100,
        strangers: 100,
        of_one_source: 100,
    });
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let (release, released) = std::sync::mpsc::channel::<()>();
    THREAD.as_ref().unwrap().spawn(async move { released.recv() });

    let (mut accepting, mut clients) = (Vec::new(), Vec::new());
    for source in sources {
        let (server, client) = connect(&listener, &format!("{source}.example")).await;
        clients.push(client);
        let (permit, handshakes, acceptor) = (limits.admit(*source).unwrap(), &handshakes, &acceptor);
        let mut accept = Box::pin(async move { handshakes.accept(&permit, acceptor, server).await });
        assert!(poll!(&mut accept).is_pending());
        accepting.push(accept);
    }
    tokio::time::sleep(busy).await;
    drop(release);
    assert!(join_all(accepting).await.iter().all(Result::is_err));
    requests.0.lock().unwrap().clone()
}

fn source(number: u8) -> IpAddr {
    [192, 0, 2, number].into()
}

#[tokio::test]
async fn nothing_else_waits_behind_handshakes() {
    let begun = begun(Handshakes::default(), &[source(1)], Duration::ZERO).await;
    assert_eq!(begun, [("192.0.2.1.example".to_owned(), "handshakes".to_owned())]);
}

#[tokio::test]
async fn a_source_does_not_wait_for_the_crowd_of_another() {
    let mut sources = vec![source(1); 40];
    sources.push(source(2));
    let begun = begun(Handshakes::default(), &sources, Duration::ZERO).await;
    let place = begun.iter().position(|(name, _)| name == "192.0.2.2.example");
    assert_eq!(begun.len(), sources.len());
    assert!(place.unwrap() < 20, "{place:?}");
}

#[tokio::test]
async fn a_handshake_that_has_waited_too_long_does_not_begin() {
    let busy = Duration::from_millis(20);
    for (longest_wait, expected) in [(busy, 0), (Duration::from_secs(3600), 1)] {
        let handshakes = Handshakes::with_longest_wait(longest_wait);
        assert_eq!(begun(handshakes, &[source(1)], busy).await.len(), expected);
    }
}
