//! Filters events and audit records, and pages them backwards.

use serde_json::json;

use super::fleet::{change, column, items, read};
use crate::manager::Manager;

#[tokio::test(flavor = "multi_thread")]
async fn events_and_audit_records_are_filtered_and_paged_backwards() {
    let manager = Manager::start().await;
    let http = manager.http();
    for n in 1..=5 {
        change(&http, "POST", "containers", json!({"name": format!("box-{n}")})).await;
    }
    change(
        &http,
        "POST",
        "containers/box-2/cordon",
        json!({"reason": "Disk Swap"}),
    )
    .await;

    let (mut pages, mut before) = (Vec::new(), String::new());
    for _ in 0..3 {
        let page = read(
            &http,
            &format!("events?event=registered&newest=true&limit=2{before}"),
        )
        .await;
        before = format!("&before={}", page["items"][0]["id"].as_str().unwrap());
        pages.push(column(&page["items"], "name"));
    }
    assert_eq!(
        json!(pages),
        json!([["box-4", "box-5"], ["box-2", "box-3"], ["box-1"]])
    );
    assert_eq!(
        items(&http, "events?q=disk+swap", "event").await,
        json!(["cordoned"])
    );
    let both = items(&http, "events?q=X-2&event=cordoned,registered", "event").await;
    assert_eq!(both, json!(["registered", "cordoned"]));

    let first = read(&http, "audit?q=BOX-2&limit=1").await;
    assert_eq!(column(&first["items"], "operation"), json!(["containers.cordon"]));
    let older = format!("audit?q=BOX-2&continue={}", first["continue"].as_str().unwrap());
    assert_eq!(
        items(&http, &older, "operation").await,
        json!(["containers.register"])
    );
    assert_eq!(items(&http, "audit?q=cordon", "name").await, json!(["box-2"]));
}
