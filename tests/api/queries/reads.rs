//! Queries of a healthy cluster through a follower, and their parameters.

use serde_json::json;

use super::fleet::{change, column, items, read, read_as, runners, viewer};
use crate::{
    manager::{Http, Manager},
    support::Cluster,
};

#[tokio::test(flavor = "multi_thread")]
async fn a_follower_answers_queries_and_stale_ones_without_a_quorum() {
    let mut cluster = Cluster::start(3).await;
    let _runners = runners(
        &cluster,
        &[("box-a", "east"), ("box-b", "east"), ("box-c", "west")],
    )
    .await;
    let follower = (cluster.leader().await + 1) % 3;
    let http = Http::of(&cluster, follower);
    for spec in [
        json!({"name": "web", "command": "true", "replicas": 30, "constraints": "zone=west", "labels": {"team": "a"},
            "resources": {"cpu_millis": 10}}),
        json!({"name": "old-web", "command": "true", "replicas": 2, "constraints": "zone=east", "labels": {"team": "b"}}),
        json!({"name": "cobweb", "command": "true", "replicas": 3, "constraints": "zone=north", "labels": {"team": "a"}}),
    ] {
        change(&http, "POST", "agents", spec).await;
    }
    cluster
        .eventually("the replicas run", async || {
            read(&http, "cluster/summary").await["replicas"]["states"]["running"] == 32
        })
        .await;
    check_summary(&http).await;
    check_agents(&http).await;
    check_containers_and_replicas(&http).await;
    check_search(&http).await;
    check_groups(&cluster, &http).await;

    (0..3)
        .filter(|at| *at != follower)
        .for_each(|at| cluster.kill(at));
    cluster
        .eventually("the quorum is lost", async || {
            http.get("/api/v1/cluster/summary").await.code() == "no_quorum"
        })
        .await;
    for (path, pointer) in [
        ("cluster/summary?", "/agents/total"),
        ("tables/agents?", "/total"),
        ("tables/containers?", "/total"),
        ("tables/agents/cobweb/replicas?", "/total"),
        ("search?q=box&", "/total"),
        ("cluster/topology/groups?", "/total_containers"),
    ] {
        let response = read(&http, &format!("{path}consistency=stale")).await;
        assert_eq!(response.pointer(pointer), Some(&json!(3)), "{path}");
    }
}

async fn check_summary(http: &Http) {
    let summary = read(http, "cluster/summary").await;
    assert_eq!(summary["containers"]["total"], 3);
    assert_eq!(summary["containers"]["states"]["lost"], 0);
    assert_eq!(summary["agents"]["total"], 3);
    assert_eq!(summary["agents"]["states"]["running"], 2);
    assert_eq!(summary["replicas"]["total"], 35);
    assert_eq!(summary["capacity"]["cpu_millis"], 3000);
    assert_eq!(summary["allocated"]["cpu_millis"], 300);
    assert_eq!(summary["hub"], read(http, "hub/stats").await);
}

async fn check_agents(http: &Http) {
    let id = read(http, "agents/old-web").await["id"].clone();
    let by_id = format!("q={}", &id.as_str().unwrap()[..10]);
    for (query, expected) in [
        ("", json!(["cobweb", "old-web", "web"])),
        ("sort=-name", json!(["web", "old-web", "cobweb"])),
        ("sort=-replicas", json!(["web", "cobweb", "old-web"])),
        ("sort=-state", json!(["old-web", "web", "cobweb"])),
        ("sort=-ready&offset=1&limit=1", json!(["old-web"])),
        ("offset=3", json!([])),
        ("q=OLD", json!(["old-web"])),
        (&by_id, json!(["old-web"])),
        ("selector=team%3Da", json!(["cobweb", "web"])),
        ("state=pending,unschedulable", json!(["cobweb"])),
    ] {
        assert_eq!(
            items(http, &format!("tables/agents?{query}"), "name").await,
            expected,
            "{query}"
        );
    }
    let page = read(http, "tables/agents?selector=team%3Da&state=running").await;
    assert_eq!((&page["total"], &page["counts"]["total"]), (&json!(1), &json!(2)));
    for row in read(http, "tables/agents").await["items"].as_array().unwrap() {
        let agent = read(http, &format!("agents/{}", row["name"].as_str().unwrap())).await;
        for field in ["id", "state", "reason", "generation", "restarts", "rollout"] {
            assert_eq!(row[field], agent[field], "{field}");
        }
        assert_eq!(row["ready"], agent["counts"]["running"]);
        assert_eq!(row["replicas"], agent["spec"]["replicas"]);
        assert!(row.get("spec").is_none());
    }
}

async fn check_containers_and_replicas(http: &Http) {
    let busiest = &read(http, "tables/containers?sort=-cpu&limit=1").await["items"][0];
    assert_eq!(busiest["name"], "box-c");
    assert_eq!(
        (&busiest["replicas"], &busiest["ready"]),
        (&json!(30), &json!(30))
    );
    assert_eq!(busiest["allocated"]["cpu_millis"], 300);
    let east = items(http, "tables/containers?selector=zone%3Deast", "name").await;
    assert_eq!(east, json!(["box-a", "box-b"]));

    let page = items(http, "tables/agents/web/replicas?offset=8&limit=3", "ordinal").await;
    assert_eq!(page, json!([9, 10, 11]));
    let found = items(
        http,
        "tables/containers/box-c/replicas?q=web/3&sort=-name",
        "ordinal",
    )
    .await;
    assert_eq!(found, json!([30, 3]));
    let waiting = &read(http, "tables/agents/cobweb/replicas").await["items"][2];
    assert!(
        waiting["reason"].as_str().unwrap().contains("zone=north"),
        "{waiting}"
    );
}

async fn check_search(http: &Http) {
    change(http, "PUT", "configs/web.settings", json!("only-in-the-value")).await;
    change(http, "PUT", "secrets/webhook-key", json!("only-in-the-value")).await;
    change(http, "PUT", "hub/inboxes/webmaster", json!({})).await;
    let found = read(http, "search?q=WEB").await;
    let names = json!([
        "web",
        "webmaster",
        "webhook-key",
        "web.settings",
        "old-web",
        "cobweb"
    ]);
    assert_eq!(column(&found["items"], "name"), names);
    let kinds = json!(["agent", "inbox", "secret", "config", "agent", "agent"]);
    assert_eq!(column(&found["items"], "kind"), kinds);
    assert_eq!(found["items"][0]["state"], "running");

    let first = read(http, "search?q=web&kind=agent,config&limit=1").await;
    assert_eq!(
        (&first["total"], column(&first["items"], "name")),
        (&json!(4), json!(["web"]))
    );
    let id = read(http, "containers/box-b").await["id"].clone();
    let by_id = format!("search?q={}", id.as_str().unwrap());
    assert_eq!(items(http, &by_id, "name").await, json!(["box-b"]));
    assert_eq!(
        items(http, "search?q=manager", "id").await,
        json!(["1", "2", "3"])
    );
    for nothing in ["search?q=only-in-the-value", "search?q="] {
        assert_eq!(read(http, nothing).await["total"], 0);
    }
    let token = viewer(http).await;
    assert_eq!(items(http, "search?q=watcher", "kind").await, json!(["token"]));
    assert_eq!(
        read_as(http, &token, "search?q=watcher&kind=token").await["total"],
        0
    );
}

async fn check_groups(cluster: &Cluster, http: &Http) {
    let map = read(http, "cluster/topology/groups?group_by=label:zone").await;
    assert_eq!(column(&map["groups"], "key"), json!(["east", "west"]));
    assert_eq!(
        column(&map["groups"][0]["members"], "name"),
        json!(["box-a", "box-b"])
    );
    assert_eq!(map["groups"][1]["replicas"]["states"]["running"], 30);
    let full = &map["groups"][1]["members"][0];
    assert_eq!(full["total_replicas"], 30);
    assert_eq!(full["replicas"].as_array().unwrap().len(), 24);

    let by_manager = read(http, "cluster/topology/groups?group_by=manager").await;
    assert_eq!(column(&by_manager["groups"], "key"), json!(["1", "2", "3"]));
    for group in by_manager["groups"].as_array().unwrap() {
        let sessions = &by_manager["sessions"][group["key"].as_str().unwrap()];
        assert_eq!(group["containers"]["total"], sessions.as_u64().unwrap_or(0));
    }
    cluster
        .eventually("round trips are measured", async || {
            let map = read(http, "cluster/topology/groups").await;
            let trips = column(&map["groups"][0]["members"], "round_trip_micros");
            let mut trips: Vec<_> = trips
                .as_array()
                .unwrap()
                .iter()
                .filter_map(|trip| trip.as_u64())
                .collect();
            trips.sort_unstable();
            trips.len() == 3
                && map["groups"][0]["round_trip_median_micros"] == trips[1]
                && map["groups"][0]["round_trip_max_micros"] == trips[2]
        })
        .await;

    // Simulated runners never stop a replica, so the migration stays in progress.
    let source = read(http, "agents/old-web").await["container_name"].clone();
    let target = if source == "box-a" { "box-b" } else { "box-a" };
    change(
        http,
        "POST",
        "agents/old-web/migrate",
        json!({"replica": 1, "to": target}),
    )
    .await;
    let moving = &read(http, "cluster/topology/groups?group_by=label:zone").await["migrations"][0];
    assert_eq!((&moving["from"], &moving["to"]), (&source, &json!(target)));
    assert_eq!(
        (&moving["from_group"], &moving["to_group"]),
        (&json!("east"), &json!("east"))
    );
    let row = &read(http, "tables/agents/old-web/replicas").await["items"][0];
    assert_eq!(row["migration"], moving["id"]);
    let summary = read(http, "cluster/summary").await;
    assert_eq!(summary["migrations"], json!({"total": 1, "names": ["old-web/1"]}));
    assert_eq!(
        items(http, "search?q=old-web", "kind").await,
        json!(["agent", "migration"])
    );
}

#[tokio::test(flavor = "multi_thread")]
async fn a_large_cluster_lists_containers_only_in_the_opened_group() {
    let manager = Manager::start().await;
    let http = manager.http();
    for n in 0..101 {
        let labels = if n == 100 {
            json!({})
        } else {
            json!({"rack": format!("r{}", n % 4)})
        };
        let container = json!({"name": format!("box-{n:03}"), "labels": labels});
        change(&http, "POST", "containers", container).await;
    }
    let path = "cluster/topology/groups?group_by=label:rack";
    let map = read(&http, &format!("{path}&limit=3")).await;
    assert_eq!(
        (&map["total_groups"], &map["total_containers"]),
        (&json!(5), &json!(101))
    );
    assert_eq!(column(&map["groups"], "key"), json!(["", "r0", "r1"]));
    assert_eq!(column(&map["groups"], "members"), json!([null, null, null]));
    for (query, expected) in [
        ("group=r1&offset=23&limit=5", json!(["box-093", "box-097"])),
        ("group=", json!(["box-100"])),
    ] {
        let opened = read(&http, &format!("{path}&{query}")).await;
        assert_eq!(column(&opened["groups"][0]["members"], "name"), expected);
    }
    assert_eq!(
        read(&http, &format!("{path}&group=r9")).await["groups"],
        json!([])
    );
}

#[tokio::test(flavor = "multi_thread")]
async fn bad_parameters_are_rejected_with_the_valid_values() {
    let manager = Manager::start().await;
    let http = manager.http();
    let long = format!("tables/agents?q={}", "x".repeat(129));
    for (path, status, hint) in [
        ("cluster/summary?per_problem=101", 400, "from 0 to 100"),
        ("tables/agents?state=ready", 400, "`crash_loop`"),
        ("tables/containers?state=ready,", 400, "`suspect`"),
        ("tables/agents?sort=cpu", 400, "restarts"),
        ("tables/agents?sort=--name", 400, "descending"),
        ("tables/agents?offset=-1", 400, "from 0 to"),
        ("tables/agents?limit=1001", 400, "from 1 to 1000"),
        ("tables/agents?selector=a%3D%3D%3D(,", 400, "selector"),
        ("tables/agents?engine=x", 400, "unknown query parameter"),
        (&long, 400, "at most 128"),
        ("tables/mailboxes?state=running", 400, "`dead_letters`"),
        ("tables/containers?engine=none", 404, "engine"),
        ("tables/containers?pool=none", 404, "pool"),
        ("tables/agents/none/replicas", 404, "agent"),
        ("tables/containers/none/replicas", 404, "container"),
        ("search", 400, "`q` is missing"),
        ("search?q=a&kind=scan", 400, "`inbox`"),
        ("search?q=a&limit=0", 400, "from 1 to 100"),
        ("cluster/topology/groups?group_by=label:", 400, "label key"),
        ("cluster/topology/groups?limit=101", 400, "from 1 to 100"),
        ("events?event=exploded", 400, "`fenced`"),
        ("events?before=x", 400, "an event's id"),
        ("events?before=1&watch=true", 400, "`watch`"),
    ] {
        let response = http.get(&format!("/api/v1/{path}")).await;
        let detail = response.json()["detail"].to_string();
        assert_eq!(response.status, status, "{path}: {detail}");
        assert!(detail.contains(hint), "{path}: {detail}");
    }
}
