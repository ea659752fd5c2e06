//! The hub through the local API. The agents only sleep, and the test makes their calls.

use serde_json::{Value, json};
use tokio::{
    io::{AsyncBufReadExt, AsyncWriteExt, BufReader},
    net::TcpStream,
};

use crate::{
    processes::local_api::LocalApi,
    stage::{IDLE, Stage},
    support::Cluster,
};

const TRACE: &str = "00-4bf92f3577b34da6a3ce929d0e0e4736-00f067aa0ba902b7-01";

/// `shop-web` in container `a` and `shop-db` in `b`, each with these fields more.
async fn two_agents(web: Value, db: Value) -> (Stage, LocalApi, LocalApi) {
    let mut stage = Stage::without_docker(Cluster::of(3)).await;
    let mut apis = Vec::new();
    for (name, container, mut fields) in [("shop-web", "a", web), ("shop-db", "b", db)] {
        stage.add_process(container).await;
        stage
            .ok(&format!("container label {container} --label box={container}"))
            .await;
        (fields["local_api"], fields["constraints"]) = (json!("loopback"), json!(format!("box={container}")));
        fields["labels"] = json!({"quorate.deployment": "shop"});
        stage.deploy(name, IDLE, fields).await;
        stage.running(name).await;
        apis.push(LocalApi::of(&stage, name).await);
    }
    let (db, web) = (apis.pop().unwrap(), apis.pop().unwrap());
    (stage, web, db)
}

impl LocalApi {
    /// Waits for the next message.
    async fn next(&self) -> Value {
        let received = self.ok("receive", json!({"wait_seconds": 30})).await;
        let messages = received["messages"].as_array().unwrap();
        assert_eq!(messages.len(), 1, "{received}");
        messages[0].clone()
    }

    /// The same, and acknowledges it.
    async fn handle(&self) -> Value {
        let message = self.next().await;
        let settled = self.ok("ack", json!({"numbers": [message["number"]]})).await;
        assert_eq!(settled["unknown"], json!([]));
        message
    }

    async fn has_nothing(&self) {
        assert_eq!(self.ok("receive", json!({})).await["messages"], json!([]));
    }

    /// Answers the next request.
    async fn reply(&self, text: &str) -> Value {
        let request = self.next().await;
        assert_eq!(request["kind"], "request");
        self.ok(
            "send",
            json!({"to": format!("reply:{}", request["number"]), "text": text}),
        )
        .await;
        request
    }

    async fn refuses(&self, verb: &str, body: Value, code: &str) {
        let (status, problem) = self.hub(verb, body.clone()).await;
        assert!(
            (400..500).contains(&status) && problem["code"] == code,
            "{body:.200}: {problem}"
        );
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn agents_reach_each_other_by_every_kind_of_address() {
    let allow = json!({"allow": {"send": ["all", "container:b"]}});
    let (stage, web, db) = two_agents(
        allow,
        json!({"subscribe": ["shop.sold.*", "cluster.container.*"]}),
    )
    .await;
    for transient in [false, true] {
        for to in ["shop-db", "shop-db/1", "container:b", "topic:shop.sold.eu", "all"] {
            let sent = json!({"to": to, "json": {"n": 1}, "headers": {"a": "b"}, "traceparent": TRACE, "transient": transient});
            web.ok("send", sent.clone()).await;
            let got = db.handle().await;
            for field in ["to", "json", "headers", "traceparent", "transient"] {
                assert_eq!(got[field], sent[field], "{got}");
            }
            assert_eq!(
                (&got["from"], &got["duplicate"]),
                (&json!("shop-web/1"), &json!(false))
            );
        }
        assert_eq!(web.handle().await["to"], "all");
        let asked = json!({"to": "shop-db", "text": "price?", "traceparent": TRACE, "transient": transient});
        let (reply, _) = tokio::join!(web.ok("request", asked), db.reply("17"));
        let told = ["text", "from", "traceparent"].map(|field| reply[field].clone());
        assert_eq!(told, ["17", "shop-db/1", TRACE]);
    }
    let (status, problem) = web
        .hub("request?timeout=1", json!({"to": "shop-db", "transient": true}))
        .await;
    assert_eq!((status, &problem["code"]), (504, &json!("no_reply")));
    db.ok("receive", json!({})).await;

    let large = "x".repeat(3 << 20);
    let first = web
        .ok(
            "send",
            json!({"to": "shop-db", "id": "large", "text": large, "receipts": true}),
        )
        .await;
    let again = web.ok("send", json!({"to": "shop-db", "id": "large"})).await;
    assert_eq!(
        (&again["number"], &again["repeated"]),
        (&first["number"], &json!(true))
    );
    assert!(db.handle().await["text"] == large);
    for status in ["delivered", "acknowledged"] {
        assert_eq!(web.handle().await["json"]["status"], status);
    }

    web.ok(
        "send",
        json!({"to": "shop-db", "text": "later", "delay_seconds": 1}),
    )
    .await;
    let later = db.next().await;
    db.ok("nack", json!({"numbers": [later["number"]], "delay_seconds": 1}))
        .await;
    let again = db.handle().await;
    assert_eq!(
        [&again["text"], &again["attempt"], &again["duplicate"]],
        [&json!("later"), &json!(2), &json!(true)]
    );
    db.has_nothing().await;

    web.ok("subscribe", json!({"topics": ["shop.>"]})).await;
    stage.ok("container cordon a").await;
    let event = db.handle().await;
    assert_eq!(
        [&event["to"], &event["json"]["name"]],
        ["topic:cluster.container.cordoned", "a"]
    );

    let mut stream = TcpStream::connect(&web.address).await.unwrap();
    let head = format!(
        "GET /v1/hub/stream HTTP/1.1\r\nHost: localhost\r\nAuthorization: Bearer {}\r\n\r\n",
        web.token
    );
    stream.write_all(head.as_bytes()).await.unwrap();
    db.ok("send", json!({"to": "topic:shop.news", "text": "streamed"}))
        .await;
    let mut lines = BufReader::new(stream).lines();
    while !lines
        .next_line()
        .await
        .unwrap()
        .unwrap()
        .contains(r#""text":"streamed""#)
    {}
}

#[tokio::test(flavor = "multi_thread")]
async fn bad_calls_are_refused_clearly_and_lies_are_audited() {
    let small = json!({"mailbox": {"max_messages": 3, "max_attempts": 2, "ack_seconds": 1}});
    let (stage, web, db) = two_agents(json!({}), small).await;
    let many: Vec<_> = (0..10_000).map(|n| format!("shop.{n}")).collect();
    for (verb, body, code) in [
        (
            "send",
            json!({"to": "shop-db", "text": "x".repeat((8 << 20) + 1)}),
            "too_large",
        ),
        (
            "send",
            json!({"to": "shop-db", "ttl_seconds": 0}),
            "invalid_request",
        ),
        (
            "send",
            json!({"to": "shop-db", "ttl_seconds": 1_000_000_000_000_u64}),
            "invalid_request",
        ),
        (
            "send",
            json!({"to": "shop-db", "headers": {"a": "\r\nb"}}),
            "invalid_request",
        ),
        (
            "send",
            json!({"to": "shop-db", "from": "operator:admin"}),
            "unknown_field",
        ),
        ("send", json!({"to": "topic:shop.*"}), "invalid_field"),
        ("send", json!({"to": "shop-none"}), "not_found"),
        ("send", json!({"to": "shop-db/2"}), "not_found"),
        ("send", json!({"to": "reply:1"}), "not_found"),
        ("send", json!({"to": "bank"}), "forbidden"),
        ("send", json!({"to": "all", "transient": true}), "forbidden"),
        ("send", json!({"to": "topic:cluster.container.lost"}), "forbidden"),
        ("request", json!({"to": "topic:shop.nobody"}), "not_listening"),
        ("batch", json!({"messages": []}), "invalid_request"),
        ("receive", json!({"max": 0}), "invalid_request"),
        ("subscribe", json!({"topics": [">"]}), "forbidden"),
        ("subscribe", json!({"topics": many}), "quota_exceeded"),
    ] {
        web.refuses(verb, body, code).await;
    }

    let four: Vec<_> = (1..=4).map(|n| json!({"to": "shop-db", "json": n})).collect();
    let sent = web.ok("batch", json!({"messages": four})).await;
    assert_eq!(sent["refusal"]["code"], "mailbox_full", "{sent}");
    let first = json!([sent["accepted"][0]["number"]]);
    for never_got in [&web, &db] {
        assert_eq!(
            never_got.ok("ack", json!({"numbers": first})).await["unknown"],
            first
        );
    }
    // A receiver that never acknowledges gets each one twice, in order.
    for expected in [[1, 1], [1, 2], [2, 1], [2, 2]] {
        let got = db.next().await;
        assert_eq!(json!([got["json"], got["attempt"]]), json!(expected));
    }
    let last = json!([db.handle().await["number"]]);
    assert_eq!(db.ok("ack", json!({"numbers": last})).await["unknown"], last);
    let dead = stage.ok("hub dead-letters ls").await;
    assert_eq!(dead.matches("attempts").count(), 2, "{dead}");

    let thief = LocalApi {
        token: db.token.clone(),
        ..web.clone()
    };
    thief
        .refuses("send", json!({"to": "shop-db"}), "unauthenticated")
        .await;
    let is_audited = async || {
        let audit = stage.ok("cluster audit -o json").await;
        ["hub.refused.foreign_token", "hub.refused.outside_policy", "bank"]
            .iter()
            .all(|word| audit.contains(word))
    };
    stage
        .cluster
        .eventually("the refusals are audited", is_audited)
        .await;

    stage.ok("agent stop shop-db --wait").await;
    web.refuses("send", json!({"to": "shop-db"}), "not_listening")
        .await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_request_its_reply_and_a_subscription_outlive_every_manager() {
    let (mut stage, web, db) = two_agents(json!({}), json!({})).await;
    db.ok("subscribe", json!({"topics": ["shop.price"]})).await;
    let asking = tokio::spawn(async move {
        web.ok("request?timeout=60", json!({"to": "topic:shop.price", "id": "q"}))
            .await
    });
    let request = db.next().await;
    for at in 0..3 {
        stage.cluster.kill(at);
        stage.cluster.restart(at);
        stage.cluster.serving().await;
    }
    db.ok(
        "send",
        json!({"to": format!("reply:{}", request["number"]), "text": "17"}),
    )
    .await;
    assert_eq!(asking.await.unwrap()["text"], "17");
    db.has_nothing().await;
    let (_, topics) = db.call("GET /v1/hub/subscriptions", "", b"").await;
    assert_eq!(topics, r#"{"topics":["shop.price"]}"#);
}

#[tokio::test(flavor = "multi_thread")]
async fn traffic_names_the_agents_that_send_requests_and_replies() {
    let (stage, web, db) = two_agents(json!({}), json!({})).await;
    for transient in [false, true] {
        let request = json!({"to": "shop-db/1", "text": "price?", "transient": transient});
        tokio::join!(web.ok("request", request), db.reply("7"));
    }
    let table = stage.ok("hub traffic --search shop").await;
    let rows = table.lines().skip(1);
    let rows = rows.map(|row| Vec::from_iter(row.split_whitespace().take(3)).join(" "));
    assert_eq!(
        Vec::from_iter(rows),
        ["agent:shop-db reply 2", "agent:shop-web agent:shop-db 2"]
    );
}
