//! A runner that has joined properly, and lies to the hub and to the proxy about who calls.

use std::time::Duration;

use quorate_client::{Condition, Page};
use quorate_model::{
    MAX_PROXY_FRAME_BYTES, PlacementId, ProxyCall, ProxyChoice, ProxyError, ProxyPeer, RunnerCall,
    hub::{
        Disposition, Fetch, HubCall, HubError, HubErrorKind, HubFrame, HubResponse, MAX_HUB_FRAME_BYTES,
        MessageKind, OutgoingMessage, ProcessIdentity,
    },
    session::{FromManager, FromRunner},
};
use quorate_runtime::wire::{self, streams::Stream};
use serde_json::json;
use tokio_util::sync::CancellationToken;

use crate::support::{
    Cluster,
    played::{ManagerAccess, Runner, ready},
};

async fn call(stream: &mut Stream, stamp: ProcessIdentity, call: HubCall) -> Result<HubResponse, HubError> {
    wire::write_frame(stream, &HubFrame::Call(1, stamp, call), MAX_HUB_FRAME_BYTES)
        .await
        .unwrap();
    let answer: Option<(u64, _)> = wire::read_frame(stream, MAX_HUB_FRAME_BYTES).await.unwrap();
    answer.unwrap().1
}

/// Why the manager refuses a call through the proxy.
async fn refusal(mut stream: Stream, stamp: ProcessIdentity, agent: &str) -> HubErrorKind {
    let call = ProxyCall {
        stamp,
        agent: agent.parse().unwrap(),
        choice: ProxyChoice::default(),
    };
    wire::write_frame(&mut stream, &call, MAX_PROXY_FRAME_BYTES)
        .await
        .unwrap();
    let answer: Option<Result<ProxyPeer, ProxyError>> = wire::read_frame(&mut stream, MAX_PROXY_FRAME_BYTES)
        .await
        .unwrap();
    match answer {
        Some(Err(ProxyError::Refused(why))) => why.kind,
        other => panic!("{other:?}"),
    }
}

/// Deploys an agent, and gives what its runner would stamp on its calls. Placements are numbered, so that a rogue can guess.
async fn deploy(cluster: &Cluster, name: &str, placement: u64) -> ProcessIdentity {
    let client = cluster.client_of_all();
    let spec = serde_json::from_value(json!({"name": name, "command": "sleep"})).unwrap();
    client.deploy_agent(&spec).await.unwrap();
    let epoch = async || client.agent(name).await.unwrap().epoch;
    cluster
        .eventually("it is placed", async || epoch().await > 0)
        .await;
    ProcessIdentity {
        placement: PlacementId(placement),
        epoch: epoch().await,
        started: 1,
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_runner_speaks_only_for_its_own_placements() {
    let cluster = Cluster::start(3).await;
    let (access, end) = (ManagerAccess::of(&cluster, 3), CancellationToken::new());
    tokio::spawn(Runner::join(access.clone(), 1).await.live(end.clone()));
    cluster
        .eventually("the first is ready", async || ready(&cluster).await == 1)
        .await;
    let theirs = deploy(&cluster, "bank", 1).await;

    let mut rogue = Runner::join(access, 2).await;
    let mut session = rogue.open().await.expect("a session");
    let mux = rogue.streams(&mut session).await;
    let (mut reader, mut writer) = session;
    tokio::spawn(async move { while let Ok(Some(_)) = reader.read::<FromManager>().await {} });
    tokio::spawn(async move {
        for seq in 1.. {
            writer
                .send(&FromRunner::Heartbeat { seq, applied: 0 })
                .await
                .ok()?;
            tokio::time::sleep(Duration::from_millis(500)).await;
        }
        Some(())
    });
    let client = cluster.client_of_all();
    client
        .cordon_container("box-1", &Default::default(), Condition::Any)
        .await
        .unwrap();
    let own = deploy(&cluster, "shop", 2).await;

    let post = |to: &str, transient| OutgoingMessage {
        transient,
        ..OutgoingMessage::new("1", to.parse().unwrap(), "pay")
    };
    let stream = &mut mux.open(&RunnerCall::Hub).await.unwrap();
    let stale = ProcessIdentity {
        epoch: own.epoch - 1,
        ..own
    };
    for (stamp, to) in [(theirs, "bank"), (stale, "shop")] {
        for lie in [
            HubCall::Send(vec![post(to, false)]),
            HubCall::Send(vec![post(to, true)]),
            HubCall::Receive(
                Fetch {
                    ack: Vec::new(),
                    max: 1,
                    after: None,
                },
                Duration::ZERO,
            ),
            HubCall::Settle(vec![1], Disposition::Ack),
        ] {
            assert_eq!(
                call(stream, stamp, lie).await.unwrap_err().kind,
                HubErrorKind::Fenced
            );
        }
    }
    for (stamp, to, kind) in [
        (theirs, "bank", HubErrorKind::Fenced),
        (stale, "shop", HubErrorKind::Fenced),
        (own, "bank", HubErrorKind::Forbidden),
    ] {
        let proxied = mux.open(&RunnerCall::Proxy).await.unwrap();
        assert_eq!(refusal(proxied, stamp, to).await, kind);
    }
    let as_event = OutgoingMessage {
        kind: MessageKind::Event,
        ..post("shop", false)
    };
    for (post, kind) in [
        (post("bank", false), HubErrorKind::Forbidden),
        (as_event, HubErrorKind::Invalid),
    ] {
        assert_eq!(
            call(stream, own, HubCall::Send(vec![post]))
                .await
                .unwrap_err()
                .kind,
            kind
        );
    }
    call(stream, own, HubCall::Send(vec![post("shop", false)]))
        .await
        .unwrap();
    assert_eq!(
        client.hub_stats(&Page::default()).await.unwrap().counts.accepted,
        1
    );

    let audit = client
        .audit(&Default::default(), &Page::default())
        .await
        .unwrap()
        .items;
    for (offence, agent) in [
        ("forged_sender", "bank"),
        ("stale_epoch", "shop"),
        ("outside_policy", "shop"),
    ] {
        let is_noted = audit.iter().any(|one| {
            one.operation == format!("hub.refused.{offence}") && one.name.as_deref() == Some(agent)
        });
        assert!(is_noted, "{offence}: {audit:#?}");
    }
    end.cancel();
}
