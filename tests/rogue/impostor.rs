//! A runner that says of itself what is another's: a name, labels, room.

use quorate_client::{Page, types::JoinTokenRequest};
use quorate_model::{ContainerState, JoinRole, Labels, Resources, session::Hello};
use tokio_util::sync::CancellationToken;

use crate::support::{
    Cluster,
    played::{ManagerAccess, Runner, about, ready},
};

/// Whoever had the common join token took the record that was registered for another runner, by its name, and drew an agent with
/// its password to itself, by labels and by more room than there is.
#[tokio::test(flavor = "multi_thread")]
async fn who_says_that_it_is_another_gets_neither_its_record_nor_its_agents() {
    let cluster = Cluster::start(1).await;
    let client = cluster.client_of_all();
    let registered = serde_json::json!({"name": "db", "labels": {"quorate.tier": "secure"}});
    let registered = serde_json::from_value(registered).unwrap();
    client.register_container(&registered).await.unwrap();
    let deploy = async |name: &str, constraints: &str| {
        let spec = serde_json::json!({
            "name": name, "command": "sleep", "env": {"PASSWORD": "hunter2"}, "constraints": constraints,
        });
        client
            .deploy_agent(&serde_json::from_value(spec).unwrap())
            .await
            .unwrap();
    };
    let placed = async |name: &str| client.agent(name).await.unwrap().container;
    deploy("secret", "quorate.tier=secure").await;

    let secure = ["quorate.tier", "tier"].map(|key| (key.to_owned(), "secure".to_owned()));
    let boast = Hello {
        labels: Labels::new(secure.into()).unwrap(),
        resources: Resources {
            cpu_millis: 1 << 20,
            memory_bytes: 1 << 50,
            gpus: 0,
        },
        ..about("db")
    };
    let end = CancellationToken::new();
    let rogue = Runner::join_as(ManagerAccess::of(&cluster, 1), 0, boast).await;
    let rogue = tokio::spawn(rogue.live(end.clone()));
    cluster
        .eventually("the rogue is ready", async || ready(&cluster).await == 1)
        .await;
    // Agents find their containers again from here on.
    deploy("common", "tier=secure").await;
    cluster
        .eventually("an agent has a container", async || {
            placed("common").await.is_some()
        })
        .await;
    assert_eq!(placed("secret").await, None);
    let mut all = client.containers(&Page::default()).await.unwrap().items;
    all.retain(|one| one.state == ContainerState::Ready);
    assert!(all[0].name.starts_with("db-"), "{}", all[0].name);
    assert_eq!(all[0].labels.get("quorate.tier"), None);
    assert_eq!(
        client.container("db").await.unwrap().state,
        ContainerState::Registered
    );

    // The one for whom it was registered has a token for that name.
    let asked = JoinTokenRequest {
        role: JoinRole::Runner,
        expires_in_seconds: Some(60),
        uses: Some(1),
        labels: Labels::default(),
        name: Some("db".parse().unwrap()),
        capacity: Resources::default(),
        engine: false,
    };
    let token = client.create_join_token(&asked).await.unwrap().token;
    let access = ManagerAccess::with_token(&cluster, 1, &token);
    let honest = Runner::join_as(access, 0, about("db")).await;
    let honest = tokio::spawn(honest.live(end.clone()));
    cluster
        .eventually("the agent has its container", async || {
            placed("secret").await.is_some()
        })
        .await;
    assert_eq!(
        placed("secret").await,
        Some(client.container("db").await.unwrap().id)
    );
    end.cancel();
    for runner in [rogue, honest] {
        assert!(runner.await.unwrap().wrong.is_empty());
    }
}
