//! Uploads whose parts arrive out of order.

use std::{
    collections::BTreeMap,
    sync::{
        Arc,
        atomic::{AtomicU64, Ordering::SeqCst},
    },
    time::Duration,
};

use axum::{Json, Router, extract::Query, http::StatusCode, routing::post};
use bytes::Bytes;
use quorate_client::Client;
use quorate_model::{BundleId, digest};
use serde_json::json;
use tempfile::NamedTempFile;
use tokio::net::TcpListener;

use crate::manager::{Answer, Http, Manager};

const PART: usize = 1000;

/// Sends one part of `content`, as a part of the bundle that has the SHA-256 of `declared`.
async fn send(http: &Http, (declared, content): (&[u8], &[u8]), number: usize) -> Answer {
    let (id, offset) = (digest::of(declared).unwrap().id, number * PART);
    let path = format!("/api/v1/bundles/{id}?size={}&offset={offset}", content.len());
    let part = content[offset..offset + PART].to_vec();
    http.send("POST", &path, &[], part).await
}

fn parts(count: u8) -> Vec<u8> {
    (0..count).flat_map(|byte| [byte; PART]).collect()
}

#[tokio::test(flavor = "multi_thread")]
async fn early_parts_wait_for_the_one_before_them() {
    let manager = Manager::start().await;
    let (http, content) = (manager.http(), parts(4));
    let upload = (&content[..], &content[..]);
    assert_eq!(send(&http, upload, 0).await.status, 202);

    // Without the part before it, it is ignored.
    let ignored = send(&http, upload, 2).await;
    assert_eq!(
        (ignored.status, ignored.json()["received"].clone()),
        (202, PART.into())
    );

    let late = async {
        tokio::time::sleep(Duration::from_millis(100)).await;
        send(&http, upload, 1).await
    };
    let (last, ..) = tokio::join!(send(&http, upload, 3), send(&http, upload, 2), late);
    assert_eq!(last.status, 200, "{}", last.json());
    let id = BundleId(digest::of(&*content).unwrap().id);
    let (mut download, mut stored) = (manager.client().download_bundle(id).await.unwrap(), Vec::new());
    while let Some(bytes) = download.next().await.unwrap() {
        stored.extend(bytes);
    }
    assert!(stored == content);
    manager.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn an_upload_that_starts_over_is_verified_from_its_first_byte() {
    let manager = Manager::start().await;
    let (http, content) = (manager.http(), parts(4));
    let mut wrong = content.clone();
    wrong[0] ^= 1;
    for (sent, expected) in [(&wrong, 400), (&content, 200)] {
        for number in 0..3 {
            assert_eq!(send(&http, (&content, sent), number).await.status, 202);
        }
        let last = send(&http, (&content, sent), 3).await;
        assert_eq!(last.status, expected, "{}", last.json());
    }
    manager.stop().await;
}

/// Older managers ignore an early part, and parts that share a slow link time out.
#[tokio::test(flavor = "multi_thread")]
async fn the_client_sends_one_part_at_a_time_after_an_early_one_fails() {
    let content = parts(12);
    let (file, blob) = (NamedTempFile::new().unwrap(), digest::of(&*content).unwrap());
    std::fs::write(&file, content).unwrap();
    for times_out in [false, true] {
        let (received, early) = (Arc::<AtomicU64>::default(), Arc::<AtomicU64>::default());
        let counted = early.clone();
        let mock = move |Query(query): Query<BTreeMap<String, u64>>, part: Bytes| async move {
            let (offset, length) = (query["offset"], part.len() as u64);
            let expected = received.load(SeqCst);
            counted.fetch_add((offset > expected).into(), SeqCst);
            if offset == expected {
                tokio::time::sleep(Duration::from_millis(50)).await;
                received.fetch_max(offset + length, SeqCst);
            } else if offset > expected && times_out {
                let problem = json!({"status": 408, "code": "body_timeout", "detail": "too slow"});
                return (StatusCode::REQUEST_TIMEOUT, Json(problem));
            }
            let received = received.load(SeqCst);
            let view = json!({"sha256": BundleId(blob.id), "bytes": blob.bytes, "received": received, "complete": received == blob.bytes,
                "in_use": false, "max_part": PART});
            (StatusCode::ACCEPTED, Json(view))
        };
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let client = Client::builder().endpoint(format!("http://{}", listener.local_addr().unwrap()));
        let routes = Router::new().route("/api/v1/bundles/{id}", post(mock));
        let server = tokio::spawn(axum::serve(listener, routes).into_future());
        let client = client.token("any").build().unwrap();
        client.upload_bundle(file.path(), blob, |_| {}).await.unwrap();
        // Only the parts of one window were sent in vain.
        assert!((1..=4).contains(&early.load(SeqCst)), "{early:?}");
        server.abort();
    }
}
