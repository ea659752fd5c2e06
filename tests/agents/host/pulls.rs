//! How a pool gets its image from a real Docker Engine.

use std::future::IntoFuture;

use axum::{
    Router,
    http::{HeaderMap, StatusCode},
};
use data_encoding::BASE64;
use quorate::dev::docker::docker;
use quorate_engine::{Endpoint, PoolEngine, RegistryLogin};
use quorate_model::{Pool, PoolId, PoolSpec, Timestamp};
use tokio::{net::TcpListener, sync::watch};

use super::Cleanup;
use crate::{stage::Stage, support::Cluster};

/// An engine, and an empty registry that asks for a login.
struct Fixture {
    stage: Stage,
    engine: PoolEngine,
    repository: String,
    /// The last `Authorization` header that the registry received.
    authorization: watch::Receiver<String>,
}

async fn fixture() -> Fixture {
    let stage = Stage::of(Cluster::of(1)).await;
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let repository = format!("{}/app", listener.local_addr().unwrap());
    let (sender, authorization) = watch::channel(String::new());
    let registry = Router::new().fallback(move |headers: HeaderMap| async move {
        if let Some(value) = headers.get("authorization") {
            sender.send_replace(value.to_str().unwrap().to_owned());
        }
        (
            StatusCode::UNAUTHORIZED,
            [("www-authenticate", "Basic realm=\"test\"")],
        )
    });
    tokio::spawn(axum::serve(listener, registry).into_future());
    let endpoint = Endpoint::new("unix:///var/run/docker.sock".parse().unwrap(), "/nowhere".into());
    let engine = PoolEngine::open(&endpoint).await.unwrap();
    Fixture {
        stage,
        engine,
        repository,
        authorization,
    }
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "make test-system: needs Docker"]
async fn any_password_reaches_the_registry() {
    let fixture = fixture().await;
    for login in ["ann:plain", "ann:???>>>~~~:ü"] {
        let secret = RegistryLogin::new(login.to_owned());
        fixture
            .engine
            .digest(&fixture.repository, Some(&secret))
            .await
            .unwrap_err();
        assert_eq!(
            *fixture.authorization.borrow(),
            format!("Basic {}", BASE64.encode(login.as_bytes()))
        );
    }
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "make test-system: needs Docker"]
async fn a_pinned_image_that_lost_its_name_is_found_by_id() {
    let fixture = fixture().await;
    let mut spec = PoolSpec::named("pinned".parse().unwrap());
    spec.command = vec!["/bin/busybox".into(), "true".into()];
    let pool = Pool {
        id: PoolId(rand::random()),
        spec: spec.into(),
        members: Default::default(),
        next: 2,
        digest: None,
        found: None,
        reason: String::new(),
        trouble: None,
        deleted: false,
        version: 1,
        created_at: Timestamp(0),
        successor: None,
        container: None,
        has_image_volumes: false,
        left_unsaved: Default::default(),
    };
    let id = docker(&["inspect", "--format={{.Id}}", fixture.stage.image()]).unwrap();
    // The containerd image store reports this digest for a local image.
    let (pinned, name) = (format!("{}@{id}", fixture.repository), pool.member_name(1));
    let _container = Cleanup(format!("rm --force {name}"));
    fixture.engine.make(&pool, 1, &pinned, None).await.unwrap();
    assert_eq!(docker(&["inspect", "--format={{.Image}}", &name]).unwrap(), id);
}
