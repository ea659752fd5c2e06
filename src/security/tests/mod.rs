//! Tests real TLS handshakes for every kind of connection, and for every client that must be rejected.

mod key_exchange;
mod papers;
mod replaced;

use std::collections::BTreeMap;
use std::error::Error as _;
use std::sync::Arc;
use std::time::{Duration, SystemTime};

use rustls::pki_types::ServerName;
use rustls::{AlertDescription, CertificateError, ClientConfig, ServerConfig};
use tokio::io::{AsyncReadExt, AsyncWriteExt, duplex};
use tokio_rustls::{TlsAcceptor, TlsConnector};

use super::*;
use crate::model::{KeyFingerprint, ManagerId, ManagerPin, ShutOut};

const DAY: Duration = Duration::from_secs(24 * 3600);

/// What is known of managers' keys.
#[derive(Debug)]
struct Pins(BTreeMap<ManagerId, ManagerPin>);

impl KeyPins for Pins {
    fn manager(&self, id: ManagerId) -> ManagerPin {
        self.0.get(&id).copied().unwrap_or_default()
    }
}

fn nobody() -> Arc<dyn KeyPins> {
    Arc::new(NoPins)
}

fn credentials(leaf: &Leaf, ca: &Ca) -> Arc<Credentials> {
    let leaf = Leaf::from_pem(&leaf.chain_pem(), &key_pem(leaf)).unwrap();
    Credentials::new(leaf, &[ca.trust().clone()]).unwrap()
}

fn peer_server(leaf: &Leaf, ca: &Ca) -> Arc<ServerConfig> {
    credentials(leaf, ca).peer_server(&nobody()).unwrap()
}

fn peer_client(leaf: &Leaf, ca: &Ca) -> Arc<ClientConfig> {
    credentials(leaf, ca).peer_client(&nobody()).unwrap()
}

fn session_server(leaf: &Leaf, ca: &Ca) -> Arc<ServerConfig> {
    credentials(leaf, ca).session_server(&nobody()).unwrap()
}

fn api_server(leaf: &Leaf) -> Arc<ServerConfig> {
    credentials(leaf, &ca()).api_server().unwrap()
}

type HandshakeResult = Result<Option<PeerIdentity>, rustls::Error>;

/// Connects, sends a byte each way, and says whom each side saw or why it gave up.
async fn shake(
    server: Arc<ServerConfig>,
    client: Arc<ClientConfig>,
    name: ServerName<'static>,
) -> (HandshakeResult, HandshakeResult) {
    let (near, far) = duplex(16 << 10);
    let accept = async move {
        let mut stream = TlsAcceptor::from(server).accept(far).await?;
        let seen = PeerIdentity::of(stream.get_ref().1).unwrap();
        stream.write_all(b"s").await?;
        stream.flush().await?;
        assert_eq!(stream.read_u8().await?, b'c');
        Ok(seen)
    };
    let connect = async move {
        let mut stream = TlsConnector::from(client).connect(name, near).await?;
        stream.write_all(b"c").await?;
        stream.flush().await?;
        // In TLS 1.3 a client learns only here that the server has refused its certificate.
        assert_eq!(stream.read_u8().await?, b's');
        Ok(PeerIdentity::of(stream.get_ref().1).unwrap())
    };
    let (server, client) = tokio::join!(accept, connect);
    (server.map_err(tls_error), client.map_err(tls_error))
}

fn tls_error(error: std::io::Error) -> rustls::Error {
    let inner = error
        .get_ref()
        .and_then(|inner| inner.downcast_ref::<rustls::Error>());
    inner
        .cloned()
        .unwrap_or_else(|| rustls::Error::General(error.to_string()))
}

fn ca() -> Ca {
    Ca::generate("test").unwrap()
}

fn manager(ca: &Ca) -> Leaf {
    ca.issue_manager(1, &["192.0.2.1".into()]).unwrap()
}

fn runner_at(ca: &Ca, now: SystemTime) -> Leaf {
    let request = KeyRequest::generate().unwrap();
    Leaf::from_pem(
        &ca.sign_runner_at(&request.csr_pem, "c-1", now).unwrap(),
        &request.key_pem,
    )
    .unwrap()
}

fn runner(ca: &Ca) -> Leaf {
    runner_at(ca, SystemTime::now())
}

fn invalid(seen: HandshakeResult) -> CertificateError {
    match seen {
        Err(rustls::Error::InvalidCertificate(error)) => error,
        other => panic!("expected a refused certificate, not {other:?}"),
    }
}

#[tokio::test]
async fn managers_meet_on_the_peer_port() {
    let ca = ca();
    let other = ca.issue_manager(2, &[]).unwrap();
    let server = peer_server(&manager(&ca), &ca);
    let client = peer_client(&other, &ca);
    let (seen, by_client) = shake(server, client, manager_name()).await;
    let (seen, by_client) = (seen.unwrap().unwrap(), by_client.unwrap().unwrap());
    assert_eq!((seen.role, seen.manager_id()), (PeerRole::Manager, Some(2)));
    assert_eq!(by_client.manager_id(), Some(1));
    let left = seen.not_after.duration_since(SystemTime::now()).unwrap();
    assert!((364 * DAY..=365 * DAY).contains(&left), "{left:?}");
}

#[tokio::test]
async fn the_peer_port_takes_managers_only() {
    let ca = ca();
    let server = peer_server(&manager(&ca), &ca);
    let connect = |client| shake(Arc::clone(&server), client, manager_name());

    let (seen, by_client) = connect(session_client(ca.trust(), Some(&runner(&ca))).unwrap()).await;
    assert_eq!(invalid(seen), CertificateError::ApplicationVerificationFailure);
    assert_eq!(
        by_client,
        Err(rustls::Error::AlertReceived(AlertDescription::AccessDenied))
    );

    let (seen, _) = connect(session_client(ca.trust(), None).unwrap()).await;
    assert_eq!(seen, Err(rustls::Error::NoCertificatesPresented));

    let other = Ca::generate("other").unwrap();
    let (seen, by_client) = connect(peer_client(&manager(&other), &ca)).await;
    assert!(seen.is_err() && by_client.is_err(), "{seen:?} {by_client:?}");

    let past = SystemTime::now() - 400 * DAY;
    let expired = ca.issue_manager_at(2, &[], past).unwrap();
    let (seen, _) = connect(peer_client(&expired, &ca)).await;
    assert!(matches!(invalid(seen), CertificateError::ExpiredContext { .. }));
}

#[tokio::test]
async fn a_client_refuses_who_is_not_a_manager_of_its_cluster() {
    let (ca, other) = (ca(), Ca::generate("other").unwrap());
    let mine = manager(&ca);
    let past = SystemTime::now() - 400 * DAY;
    let connect = async |server: Leaf| {
        let server = session_server(&server, &ca);
        invalid(
            shake(
                server,
                session_client(ca.trust(), Some(&mine)).unwrap(),
                manager_name(),
            )
            .await
            .1,
        )
    };
    assert_eq!(connect(manager(&other)).await, CertificateError::UnknownIssuer);
    let error = connect(ca.issue_manager_at(2, &[], past).unwrap()).await;
    assert!(
        matches!(error, CertificateError::ExpiredContext { .. }),
        "{error:?}"
    );
    // A runner that poses as a manager has neither the name nor the use.
    let error = connect(runner(&ca)).await;
    let told = matches!(
        error,
        CertificateError::NotValidForNameContext { .. } | CertificateError::InvalidPurposeContext { .. }
    );
    assert!(told, "{error:?}");
}

#[tokio::test]
async fn the_session_port_takes_runners_managers_and_strangers() {
    let ca = ca();
    let server = session_server(&manager(&ca), &ca);
    let connect = |client| shake(Arc::clone(&server), client, manager_name());

    let (seen, by_client) = connect(session_client(ca.trust(), Some(&runner(&ca))).unwrap()).await;
    let seen = seen.unwrap().unwrap();
    assert_eq!(
        (seen.role, seen.name.as_str(), seen.manager_id()),
        (PeerRole::Runner, "c-1", None)
    );
    let left = seen.not_after.duration_since(SystemTime::now()).unwrap();
    assert!(left <= DAY && left > DAY - Duration::from_secs(600), "{left:?}");
    assert_eq!(by_client.unwrap().unwrap().role, PeerRole::Manager);

    let (seen, by_client) = connect(session_client(ca.trust(), None).unwrap()).await;
    assert_eq!(seen, Ok(None));
    assert!(by_client.is_ok());

    let (seen, _) = connect(peer_client(&manager(&ca), &ca)).await;
    assert_eq!(seen.unwrap().unwrap().role, PeerRole::Manager);
}

#[tokio::test]
async fn the_session_port_refuses_bad_certificates() {
    let (ca, other) = (ca(), Ca::generate("other").unwrap());
    let server = session_server(&manager(&ca), &ca);
    let connect = async |leaf: Leaf| {
        let client = session_client(ca.trust(), Some(&leaf)).unwrap();
        shake(Arc::clone(&server), client, manager_name()).await.0
    };
    let expired = connect(runner_at(&ca, SystemTime::now() - 2 * DAY)).await;
    assert!(matches!(
        invalid(expired),
        CertificateError::ExpiredContext { .. }
    ));
    let early = connect(runner_at(&ca, SystemTime::now() + 2 * DAY)).await;
    assert!(matches!(
        invalid(early),
        CertificateError::NotValidYetContext { .. }
    ));
    // A client of another cluster finds itself not named in the server's request and shows nothing.
    let foreign = connect(runner(&other)).await;
    assert!(!matches!(foreign, Ok(Some(_))), "{foreign:?}");
}

#[tokio::test]
async fn strict_ports_never_resume() {
    let ca = ca();
    let server = session_server(&manager(&ca), &ca);
    let client = session_client(ca.trust(), Some(&runner(&ca))).unwrap();
    // A client that would resume if the server let it.
    let mut eager = (*client).clone();
    eager.resumption = rustls::client::Resumption::in_memory_sessions(8);
    let eager = Arc::new(eager);
    for _ in 0..2 {
        let (near, far) = duplex(16 << 10);
        let (accepted, connected) = tokio::join!(
            async {
                let mut stream = TlsAcceptor::from(Arc::clone(&server)).accept(far).await.unwrap();
                stream.write_all(b"s").await.unwrap();
                stream
            },
            async {
                let connector = TlsConnector::from(Arc::clone(&eager));
                let mut stream = connector.connect(manager_name(), near).await.unwrap();
                stream.read_u8().await.unwrap();
                stream
            }
        );
        assert_eq!(
            accepted.get_ref().1.handshake_kind(),
            Some(rustls::HandshakeKind::Full)
        );
        assert_eq!(
            connected.get_ref().1.handshake_kind(),
            Some(rustls::HandshakeKind::Full)
        );
    }
}

#[tokio::test]
async fn a_pin_meets_its_cluster_under_any_address() {
    let ca = ca();
    let server = session_server(&manager(&ca), &ca);
    let client = pinned_client(ca.fingerprint()).unwrap();
    let (near, far) = duplex(16 << 10);
    let name = ServerName::try_from("198.51.100.7").unwrap();
    let (accepted, connected) = tokio::join!(
        TlsAcceptor::from(server).accept(far),
        TlsConnector::from(client).connect(name, near)
    );
    accepted.unwrap();
    connected.unwrap();
}

#[tokio::test]
async fn a_pin_refuses_every_other_chain() {
    let (ca, other) = (ca(), Ca::generate("other").unwrap());
    let connect = async |chain: Leaf, pin| {
        let server = api_server(&chain);
        invalid(shake(server, pinned_client(pin).unwrap(), manager_name()).await.1)
    };
    assert_eq!(
        connect(manager(&ca), other.fingerprint()).await,
        CertificateError::UnknownIssuer
    );

    // Another cluster's manager that shows the pinned CA certificate as well, or instead.
    let forged = other.issue_manager(1, &[]).unwrap();
    for extra in [
        vec![forged.chain_pem(), ca.trust().pem().into()],
        vec![
            super::certificates::trust::pem_of(&forged.chain()[0]),
            ca.trust().pem().into(),
        ],
    ] {
        let leaf = Leaf::from_pem(&extra.concat(), &key_pem(&forged)).unwrap();
        let error = connect(leaf, ca.fingerprint()).await;
        assert!(
            matches!(
                error,
                CertificateError::UnknownIssuer | CertificateError::BadSignature
            ),
            "{error:?}"
        );
    }
    // The right CA without the CA certificate in the chain, a runner, and an expired manager.
    let bare = manager(&ca);
    let bare = Leaf::from_pem(
        &super::certificates::trust::pem_of(&bare.chain()[0]),
        &key_pem(&bare),
    )
    .unwrap();
    assert_eq!(
        connect(bare, ca.fingerprint()).await,
        CertificateError::UnknownIssuer
    );
    connect(runner(&ca), ca.fingerprint()).await;
    let expired = ca
        .issue_manager_at(1, &[], SystemTime::now() - 400 * DAY)
        .unwrap();
    let error = connect(expired, ca.fingerprint()).await;
    assert!(
        matches!(error, CertificateError::ExpiredContext { .. }),
        "{error:?}"
    );
}

/// A leaf's key, by way of the file it is kept in.
fn key_pem(leaf: &Leaf) -> String {
    let dir = tempfile::tempdir().unwrap();
    let path = dir.path().join("key");
    leaf.save(&dir.path().join("chain"), &path).unwrap();
    files::read(&path).unwrap()
}

#[tokio::test]
async fn the_api_serves_under_its_advertised_hosts() {
    let ca = ca();
    let leaf = ca
        .issue_manager(
            1,
            &["192.0.2.1".into(), "[fd00::1]".into(), "M1.example.org".into()],
        )
        .unwrap();
    let server = api_server(&leaf);
    let client = session_client(ca.trust(), None).unwrap();
    for name in [
        "192.0.2.1",
        "fd00::1",
        "m1.example.org",
        "localhost",
        "127.0.0.1",
        "::1",
    ] {
        let name = ServerName::try_from(name).unwrap();
        let (seen, by_client) = shake(Arc::clone(&server), Arc::clone(&client), name.clone()).await;
        assert_eq!(seen, Ok(None), "{name:?}");
        assert!(by_client.is_ok(), "{name:?} {by_client:?}");
    }
    let (_, by_client) = shake(server, client, ServerName::try_from("m2.example.org").unwrap()).await;
    assert!(matches!(
        invalid(by_client),
        CertificateError::NotValidForNameContext { .. }
    ));
}

#[tokio::test]
async fn the_api_offers_both_http_versions() {
    let ca = ca();
    let server = api_server(&manager(&ca));
    for offered in [&b"h2"[..], b"http/1.1"] {
        let mut client = (*session_client(ca.trust(), None).unwrap()).clone();
        client.alpn_protocols = vec![offered.to_vec()];
        let (near, far) = duplex(16 << 10);
        let (accepted, connected) = tokio::join!(
            TlsAcceptor::from(Arc::clone(&server)).accept(far),
            TlsConnector::from(Arc::new(client)).connect(manager_name(), near)
        );
        assert!(connected.is_ok());
        assert_eq!(accepted.unwrap().get_ref().1.alpn_protocol(), Some(offered));
    }
}

#[tokio::test]
async fn garbage_on_a_port_is_a_clean_error() {
    let ca = ca();
    for server in [
        peer_server(&manager(&ca), &ca),
        session_server(&manager(&ca), &ca),
        api_server(&manager(&ca)),
    ] {
        for garbage in [
            &b"GET / HTTP/1.1\r\nHost: x\r\n\r\n"[..],
            &[0; 64],
            &[0x16, 3, 1, 0xff, 0xff, 1],
            b"\x16",
        ] {
            let (mut near, far) = duplex(16 << 10);
            near.write_all(garbage).await.unwrap();
            near.shutdown().await.unwrap();
            let result = TlsAcceptor::from(Arc::clone(&server)).accept(far).await;
            assert!(result.is_err());
        }
    }
}

/// A cluster slept for two years; one manager's key is known and another's was; somebody has the CA's key.
#[tokio::test]
async fn managers_know_each_other_by_their_keys_whatever_a_ca_says() {
    let (ca, other) = (ca(), Ca::generate("other").unwrap());
    let past = SystemTime::now() - 730 * DAY;
    let [first, second, removed] = [1, 2, 3].map(|id| ca.issue_manager_at(id, &[], past).unwrap());
    let key = |leaf: &Leaf| Some(leaf.identity().unwrap().key);
    let pin = |leaf, retired| ManagerPin {
        key: key(leaf),
        retired,
    };
    let known = [
        (1, pin(&first, false)),
        (2, pin(&second, false)),
        (3, pin(&removed, true)),
    ];
    let pins: Arc<dyn KeyPins> = Arc::new(Pins(known.into()));
    // The two trust other CAs by now, and have certificates that have ended.
    let server = credentials(&first, &other).peer_server(&pins).unwrap();
    let connect = async |leaf: &Leaf| {
        let client = credentials(leaf, &ca).peer_client(&pins).unwrap();
        shake(Arc::clone(&server), client, manager_name()).await
    };
    let (seen, by_client) = connect(&second).await;
    assert_eq!(seen.unwrap().unwrap().manager_id(), Some(2));
    assert_eq!(by_client.unwrap().unwrap().manager_id(), Some(1));

    let told = |error: rustls::Error| shut_out(&std::io::Error::other(error));
    let (seen, by_client) = connect(&removed).await;
    assert_eq!(invalid(seen), CertificateError::Revoked);
    assert_eq!(told(by_client.unwrap_err()), Some(ShutOut::Removed));
    let forged = ca.issue_manager(2, &[]).unwrap();
    let (seen, by_client) = connect(&forged).await;
    assert_eq!(invalid(seen), CertificateError::ApplicationVerificationFailure);
    assert_eq!(told(by_client.unwrap_err()), Some(ShutOut::OtherKey));

    // And the other way round: who answers has to be who it says.
    let forged = credentials(&forged, &ca).peer_server(&pins).unwrap();
    let client = credentials(&first, &ca).peer_client(&pins).unwrap();
    let (_, by_client) = shake(forged, client, manager_name()).await;
    assert_eq!(
        invalid(by_client),
        CertificateError::ApplicationVerificationFailure
    );
}

/// A removed manager has the keys of the CA before.
#[tokio::test]
async fn only_the_last_ca_introduces_managers() {
    let (ca, next) = (ca(), Ca::generate("next").unwrap());
    let server = credentials(&manager(&next), &next);
    server.trust(&[ca.trust().clone(), next.trust().clone()]).unwrap();
    let config = server.peer_server(&nobody()).unwrap();
    for (signs, is_let_in) in [(&ca, false), (&next, true)] {
        let leaf = signs.issue_manager(7, &[]).unwrap();
        let client = credentials(&leaf, &next).peer_client(&nobody()).unwrap();
        let (seen, _) = shake(Arc::clone(&config), client, manager_name()).await;
        assert_eq!(seen.is_ok(), is_let_in, "{seen:?}");
    }
}

#[tokio::test]
async fn what_is_shown_and_trusted_changes_with_the_next_connection() {
    let (ca, other) = (ca(), Ca::generate("other").unwrap());
    let server = credentials(&manager(&ca), &ca);
    let config = server.session_server(&nobody()).unwrap();
    let connect = async |ca: &Ca, leaf| {
        let client = session_client(ca.trust(), Some(leaf)).unwrap();
        let (seen, by_client) = shake(Arc::clone(&config), client, manager_name()).await;
        seen.is_ok() && by_client.is_ok()
    };
    let (old, new) = (runner(&ca), runner(&other));
    assert!(connect(&ca, &old).await && !connect(&other, &new).await);
    server.show(manager(&other)).unwrap();
    server
        .trust(&[ca.trust().clone(), other.trust().clone()])
        .unwrap();
    assert!(connect(&other, &old).await && connect(&other, &new).await);
    server.trust(&[other.trust().clone()]).unwrap();
    assert!(!connect(&other, &old).await && connect(&other, &new).await);
}

/// Who had the CA's key made itself a certificate of any runner's.
#[tokio::test]
async fn a_runner_that_is_known_is_let_in_by_its_own_key_alone() {
    #[derive(Debug)]
    struct Known(KeyFingerprint);
    impl KeyPins for Known {
        fn runner(&self, name: &str) -> Option<KeyFingerprint> {
            (name == "c-1").then_some(self.0)
        }
    }
    let ca = ca();
    let known = runner_at(&ca, SystemTime::now() - 3 * DAY);
    let pins: Arc<dyn KeyPins> = Arc::new(Known(known.identity().unwrap().key));
    let server = credentials(&manager(&ca), &ca).session_server(&pins).unwrap();
    let connect = async |leaf: &Leaf| {
        let client = session_client(ca.trust(), Some(leaf)).unwrap();
        shake(Arc::clone(&server), client, manager_name()).await.0
    };
    assert_eq!(
        invalid(connect(&runner(&ca)).await),
        CertificateError::ApplicationVerificationFailure
    );
    // It is let in to ask for another one.
    let seen = connect(&known).await.unwrap().unwrap();
    assert!(seen.not_after < SystemTime::now());
    // Whoever has its key alone could say that the certificate lasts.
    let request = known.renewal().unwrap();
    let other = Ca::generate("other").unwrap();
    let forged = other.sign_runner(&request.csr_pem, "c-1").unwrap();
    let forged = Leaf::from_pem(&forged, &request.key_pem).unwrap();
    assert_eq!(invalid(connect(&forged).await), CertificateError::UnknownIssuer);
}
