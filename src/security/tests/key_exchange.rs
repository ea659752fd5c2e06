//! Tests which key exchange a handshake uses, because a change of rustls's defaults can make it many times slower.

use rustls::{
    HandshakeKind, NamedGroup,
    crypto::{CryptoProvider, SupportedKxGroup, aws_lc_rs::kx_group},
};

use super::*;

/// Returns the group of a handshake, after checking that it took no extra round trip.
async fn negotiated(server: Arc<ServerConfig>, client: Arc<ClientConfig>) -> NamedGroup {
    let (near, far) = duplex(16 << 10);
    let (accepted, connected) = tokio::join!(
        TlsAcceptor::from(server).accept(far),
        TlsConnector::from(client).connect(manager_name(), near)
    );
    let (accepted, _connected) = (accepted.unwrap(), connected.unwrap());
    let connection = accepted.get_ref().1;
    assert_eq!(connection.handshake_kind(), Some(HandshakeKind::Full));
    connection.negotiated_key_exchange_group().unwrap().name()
}

fn client_with_only(group: &'static dyn SupportedKxGroup, ca: &Ca) -> Arc<ClientConfig> {
    let provider = CryptoProvider {
        kx_groups: vec![group],
        ..quorate_runtime::crypto::provider()
    };
    let mut roots = rustls::RootCertStore::empty();
    roots.add(ca.trust().certificate().clone()).unwrap();
    let config = ClientConfig::builder_with_provider(Arc::new(provider))
        .with_safe_default_protocol_versions()
        .unwrap()
        .with_root_certificates(roots)
        .with_no_client_auth();
    Arc::new(config)
}

#[tokio::test]
async fn every_port_agrees_on_a_post_quantum_key_in_one_round_trip() {
    let ca = ca();
    let leaf = manager(&ca);
    let of_a_runner = session_client(ca.trust(), Some(&runner(&ca))).unwrap();
    for (server, client) in [
        (peer_server(&leaf, &ca), peer_client(&leaf, &ca)),
        (session_server(&leaf, &ca), of_a_runner),
        (api_server(&leaf), session_client(ca.trust(), None).unwrap()),
    ] {
        assert_eq!(negotiated(server, client).await, NamedGroup::X25519MLKEM768);
    }
}

#[tokio::test]
async fn a_client_without_post_quantum_key_exchange_is_accepted() {
    let ca = ca();
    for group in [kx_group::X25519, kx_group::SECP256R1, kx_group::SECP384R1] {
        let client = client_with_only(group, &ca);
        assert_eq!(negotiated(api_server(&manager(&ca)), client).await, group.name());
    }
}

/// `.cargo/config.toml` turns this source of entropy off. The name is reversed here so that the search does not find itself.
#[test]
fn no_process_waits_for_cpu_jitter_before_its_first_handshake() {
    let symbol: String = "yportne_daer_tnej".chars().rev().collect();
    let program = std::fs::read(std::env::current_exe().unwrap()).unwrap();
    assert!(!String::from_utf8_lossy(&program).contains(&symbol));
}
