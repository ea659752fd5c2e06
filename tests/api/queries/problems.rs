//! Problems in the summary and the tables, and the output that viewers may not see.

use serde_json::json;

use super::fleet::{change, column, items, read, read_as, viewer};
use crate::{
    manager::{Http, Manager},
    support::{Cluster, runner::Runner},
};

#[tokio::test(flavor = "multi_thread")]
async fn a_failed_agent_comes_first_and_viewers_do_not_see_its_output() {
    let cluster = Cluster::start(1).await;
    let _runner = Runner::start(&cluster, "box");
    let http = Http::of(&cluster, 0);
    let socket = format!("unix://{}/absent.sock", cluster.dir.path().display());
    change(&http, "POST", "engines", json!({"name": "gone", "url": socket})).await;
    let spec = json!({"name": "broken", "command": "/bin/sh", "args": ["-c", "echo $KEY >&2; exit 3"],
        "env": {"KEY": "hunter2"}, "restart": "never"});
    change(&http, "POST", "agents", spec).await;
    cluster
        .eventually("both problems are listed, worst first", async || {
            let attention = &read(&http, "cluster/summary").await["attention"];
            column(&attention["items"], "problem") == json!(["agent_failed", "engine_unreachable"])
        })
        .await;
    let attention = &read(&http, "cluster/summary").await["attention"];
    assert_eq!(column(&attention["items"], "name"), json!(["broken", "gone"]));
    assert_eq!(
        column(&attention["items"], "severity"),
        json!(["critical", "warning"])
    );
    let counted = &read(&http, "cluster/summary?per_problem=0").await["attention"];
    assert_eq!((&counted["total"], &counted["items"]), (&json!(2), &json!([])));

    let token = viewer(&http).await;
    for path in [
        "cluster/summary",
        "tables/agents",
        "tables/agents/broken/replicas",
    ] {
        let for_admin = read(&http, path).await.to_string();
        assert!(for_admin.contains("hunter2"), "{path}: {for_admin}");
        let for_viewer = read_as(&http, &token, path).await.to_string();
        assert!(
            for_viewer.contains("(hidden)") && !for_viewer.contains("hunter2"),
            "{path}: {for_viewer}"
        );
    }
    assert_eq!(
        read_as(&http, &token, "events?q=hunter2").await["items"],
        json!([])
    );

    assert_eq!(read(&http, "tables/containers?engine=gone").await["total"], 0);
    let map = read(&http, "cluster/topology/groups").await;
    assert_eq!(column(&map["groups"], "key"), json!(["", "gone"]));
    assert_eq!(column(&map["engines"], "state"), json!(["unreachable"]));

    let stop = json!({"all": true, "reason": "drill"});
    change(&http, "POST", "emergency-stops", stop).await;
    let attention = &read(&http, "cluster/summary").await["attention"];
    assert_eq!(attention["problems"]["emergency_stop"], 1);
}

#[tokio::test(flavor = "multi_thread")]
async fn mailboxes_are_ranked_by_depth_age_and_dead_letters() {
    let manager = Manager::start().await;
    let http = manager.http();
    for (name, max_messages, messages) in [
        ("dead", 100, 1),
        ("full", 2, 2),
        ("deep", 100, 3),
        ("idle", 100, 0),
    ] {
        let settings = json!({"mailbox": {"max_messages": max_messages, "ack_seconds": 3600}});
        change(&http, "PUT", &format!("hub/inboxes/{name}"), settings).await;
        for _ in 0..messages {
            let message = json!({"to": format!("inbox:{name}"), "text": "hello"});
            change(&http, "POST", "hub/send", message).await;
        }
    }
    let received = change(
        &http,
        "POST",
        "hub/inboxes/dead/receive",
        json!({"wait_seconds": 20}),
    )
    .await;
    let rejection = json!({"numbers": column(&received["messages"], "number"), "dead": true});
    change(&http, "POST", "hub/inboxes/dead/nack", rejection).await;

    for (query, expected) in [
        (
            "sort=state",
            json!(["inbox:full", "inbox:dead", "inbox:deep", "inbox:idle"]),
        ),
        ("sort=-waiting&limit=2", json!(["inbox:deep", "inbox:full"])),
        ("sort=-dead_letters&limit=1", json!(["inbox:dead"])),
        ("q=inbox:de&state=waiting,empty", json!(["inbox:deep"])),
    ] {
        let found = items(&http, &format!("tables/mailboxes?{query}"), "address").await;
        assert_eq!(found, expected, "{query}");
    }
    let times = items(&http, "tables/mailboxes?sort=-age", "oldest_at").await;
    assert!(
        times[0].as_u64().unwrap() <= times[1].as_u64().unwrap() && times[2].is_null(),
        "{times}"
    );
    let attention = &read(&http, "cluster/summary").await["attention"];
    assert_eq!(
        column(&attention["items"], "problem"),
        json!(["mailbox_full", "dead_letters"])
    );
    assert_eq!(
        column(&attention["items"], "name"),
        json!(["inbox:full", "inbox:dead"])
    );
}
