//! Resolving, pulling, loading and removing images, against a fake engine.

use std::{
    io::{self, Read as _},
    sync::Arc,
    time::Duration,
};

use bollard::errors::Error as Bollard;
use bytes::Bytes;
use futures::{StreamExt as _, TryStreamExt as _, stream};
use serde_json::{Value, json};
use tokio::sync::Mutex;

use super::{
    ImageFile, Mark,
    load::archive,
    pull::{follow, pull_error},
    resolve::own_digest,
};
use crate::{
    PoolEngine, PoolError, RegistryLogin,
    fake::{Answer, FakeEngine},
    model::BlobId,
};

fn digest(n: u8) -> String {
    format!("sha256:{}", BlobId([n; 32]))
}

fn answer(question: &'static str, body: &Value) -> Answer {
    (question, 200, body.to_string().leak())
}

async fn engine(answers: &[Answer]) -> (FakeEngine, PoolEngine) {
    let fake = FakeEngine::new(answers).await;
    let engine = PoolEngine::open(&fake.endpoint()).await.unwrap();
    (fake, engine.for_cluster("ours"))
}

fn file(content: &'static [u8]) -> ImageFile {
    ImageFile {
        bytes: content.len() as u64,
        content: stream::iter(content.chunks(100).map(|part| Ok(Bytes::from(part)))).boxed(),
    }
}

#[test]
fn a_failed_pull_reports_its_cause() {
    for (words, cause) in [
        ("write /var/lib/docker: no space left on device", "disk is full"),
        ("manifest for a:1 not found: manifest unknown", "missing"),
        ("pull access denied for a, repository does not exist", "missing"),
        (
            "toomanyrequests: You have reached your pull rate limit",
            "rate limit",
        ),
        ("no matching manifest for linux/amd64 in the list", "platform"),
        ("no match for platform in manifest: not found", "platform"),
        ("Head \"http://r/v2/a\": no basic auth credentials", "a login"),
        ("x509: certificate signed by unknown authority", "certificate"),
        ("dial tcp: lookup r.example: no such host", "cannot reach"),
        ("filesystem layer verification failed for digest", "damaged"),
        ("write /var/lib/docker: disk quota exceeded", "disk is full"),
        ("repository does not exist: no basic auth credentials", "a login"),
        ("unexpected status from HEAD request: 403 Forbidden", "a login"),
        (
            "unexpected status from HEAD request: 429 Too Many Requests",
            "rate limit",
        ),
        (
            "received unexpected HTTP status: 503 Service Unavailable",
            "server error",
        ),
        ("SECRET", "the leader's log"),
    ] {
        let (error, message) = (words.to_owned(), words.to_owned());
        let refused = Bollard::DockerResponseServerError {
            status_code: 500,
            message,
        };
        for error in [Bollard::DockerStreamError { error }, refused] {
            let told = pull_error("a:1", error).to_string();
            assert!(told.contains(cause) && !told.contains(words), "{words}: {told}");
        }
    }
    let err = io::ErrorKind::ConnectionReset.into();
    let broken = pull_error("a:1", Bollard::IOError { err });
    assert!(matches!(broken, PoolError::Engine(_)));
}

#[tokio::test]
async fn a_local_build_wins_over_the_registry_and_the_registry_over_an_earlier_pull() {
    let registry = json!({"Descriptor": {"digest": digest(3)}, "Platforms": []});
    let registry = answer("GET /distribution/app", &registry);
    let built = answer("GET /images/app/", &json!({"Id": digest(1)}));
    let pulled = json!({"Id": digest(1), "RepoDigests": [format!("app@{}", digest(2))]});
    let pulled = answer("GET /images/app/", &pulled);
    let mark = format!("app:{}", Mark::tag("ours", BlobId([4; 32])));
    let brought = answer("GET /images/app%40", &json!({"RepoTags": [mark]}));
    let untagged = answer("GET /images/sha256", &json!({"RepoTags": []}));
    for (answers, previous, expected) in [
        (vec![built, registry], Some(4), Some(1)),
        (vec![pulled, registry], Some(4), Some(3)),
        (vec![pulled], None, Some(2)),
        // An outage of the registry must not bring back an older image.
        (vec![pulled, brought], Some(4), None),
        // The containerd image store gives a rebuilt local tag a digest too.
        (vec![pulled, untagged], Some(4), Some(2)),
        (vec![], None, None),
    ] {
        let (_fake, engine) = engine(&answers).await;
        let previous = previous.map(digest);
        let found = engine.resolve("app", None, previous.as_deref()).await;
        assert_eq!(found.unwrap(), expected.map(digest), "{answers:?}");
    }
}

#[tokio::test]
async fn a_login_is_not_sent_over_plain_tcp() {
    let (fake, engine) = engine(&[]).await;
    let login = RegistryLogin::new("ann:secret".to_owned());
    let refused = engine.digest("app", Some(&login)).await;
    assert!(matches!(refused, Err(PoolError::Exposed)), "{refused:?}");
    assert!(fake.asked().iter().all(|one| !one.contains("distribution")));
}

#[tokio::test]
async fn only_the_marks_of_this_cluster_are_found() {
    let id = BlobId([1; 32]);
    let (ours, theirs) = (Mark::tag("ours", id), Mark::tag("theirs", id));
    let tags = [
        "app:1".to_owned(),
        "app:quorate-ours-1".to_owned(),
        format!("app:{theirs}"),
        format!("../containers/x?a=:{ours}"),
        format!("r:5000/app:{ours}"),
    ];
    let images = json!([{"RepoTags": tags}, {"RepoTags": null}]);
    let (_fake, engine) = engine(&[answer("GET /images/json", &images)]).await;
    assert_eq!(engine.marks().await.unwrap(), [Mark::parse(&tags[4]).unwrap()]);
}

#[tokio::test]
async fn the_archive_has_the_files_and_one_tag() {
    let files = vec![file(b"{}"), file(&[1; 512]), file(&[2; 700])];
    let parts: Vec<_> = archive("a:b", files).try_collect().await.unwrap();
    let (bytes, mut found) = (parts.concat(), Vec::new());
    for entry in tar::Archive::new(&bytes[..]).entries().unwrap() {
        let (mut entry, mut content) = (entry.unwrap(), Vec::new());
        entry.read_to_end(&mut content).unwrap();
        found.push((entry.path().unwrap().display().to_string(), content));
    }
    let manifest = json!([{"Config": "config.json", "RepoTags": ["a:b"], "Layers": ["1.tar", "2.tar"]}]);
    let expected = [
        ("manifest.json", manifest.to_string().into_bytes()),
        ("config.json", b"{}".to_vec()),
        ("1.tar", vec![1; 512]),
        ("2.tar", vec![2; 700]),
    ];
    assert_eq!(found, expected.map(|(name, bytes)| (name.to_owned(), bytes)));
}

#[tokio::test]
async fn a_failed_load_tells_a_lost_file_from_a_rejected_one() {
    let rejection = ("POST /images/load", 200, "{\"error\":\"invalid diffID\"}\n");
    let (_fake, engine) = engine(&[rejection]).await;
    let (id, turn) = (BlobId([1; 32]), Mutex::new(()));
    let rejected = engine.load(id, Some(vec![file(b"{}")]), &turn).await;
    assert!(matches!(rejected, Err(PoolError::UploadDamaged)), "{rejected:?}");
    let unreadable = ImageFile {
        bytes: 1,
        content: stream::iter([Err(io::Error::other("gone"))]).boxed(),
    };
    for files in [None, Some(vec![unreadable])] {
        let lost = engine.load(id, files, &turn).await;
        assert!(matches!(lost, Err(PoolError::UploadLost)), "{lost:?}");
    }
}

#[tokio::test]
async fn a_load_succeeds_if_a_concurrent_one_has_created_the_image() {
    let conflict = "{\"error\":\"AlreadyExists: image \\\"a:b\\\": already exists\"}\n";
    let (fake, engine) = engine(&[("POST /images/load", 200, conflict)]).await;
    let fake = Arc::new(fake);
    let other = fake.clone();
    let ImageFile { bytes, content } = file(b"{}");
    let appears = move |_: &_| other.respond(answer("GET /images/", &json!({"Id": digest(1)})));
    let content = content.inspect(appears).boxed();
    let (files, turn) = (vec![ImageFile { bytes, content }], Mutex::new(()));
    engine.load(BlobId([1; 32]), Some(files), &turn).await.unwrap();
    assert!(fake.asked().iter().all(|one| !one.starts_with("DELETE")));
}

#[test]
fn an_engine_cannot_name_another_repository() {
    let digest = format!("sha256:{}", "ab".repeat(32));
    let (own, other) = (format!("app@{digest}"), format!("other.example/x@{digest}"));
    let pick =
        |listed: &str, id: &str| own_digest("docker.io/library/app:1", vec![listed.into()], Some(id.into()));
    assert_eq!(pick(&own, &digest).as_ref(), Some(&own));
    assert_eq!(pick(&other, &digest).as_ref(), Some(&digest));
    assert_eq!(pick(&other, &other), None);
    assert_eq!(pick(&format!("app@{other}"), "sha256:"), None);
}

/// The image with the tag `app` in the containerd image store.
fn tagged(identity: &Value) -> Answer {
    let pinned = format!("app@{}", digest(1));
    let image = json!({"Id": digest(1), "RepoDigests": [pinned], "Identity": identity, "Created": "2025"});
    answer("GET /images/app/", &image)
}

fn mark(repository: &str) -> String {
    format!("{repository}:{}", Mark::tag("ours", BlobId([4; 32])))
}

/// The image that the agent runs.
fn current(tags: &[String]) -> Answer {
    answer(
        "GET /images/app%40",
        &json!({"RepoTags": tags, "Created": "2026"}),
    )
}

#[tokio::test]
async fn a_failing_registry_does_not_make_a_pulled_image_a_local_build() {
    let unknown = tagged(&Value::Null);
    let built = tagged(&json!({"Build": [{}]}));
    let pulled = tagged(&json!({"Pull": [{"Repository": "docker.io/library/app"}]}));
    let brought = current(&[mark("app")]);
    let replaced = current(&[mark("kept.invalid/app-latest")]);
    let other_tag = current(&["app:2".to_owned(), mark("kept.invalid/app-2")]);
    let refusal = |status: u16| ("GET /distribution/", status, r#"{"message":"no"}"#);
    let newest = json!({"Descriptor": {"digest": digest(3)}, "Platforms": []});
    let newest = answer("GET /distribution/app/", &newest);
    let mut cases = vec![
        (vec![unknown, refusal(429)], None),
        (vec![unknown, other_tag, refusal(500)], None),
        (vec![unknown, brought, newest, refusal(429)], None),
        // The registry has deleted the old image.
        (vec![unknown, brought, newest, refusal(404)], Some(3)),
        (vec![unknown, replaced, newest, refusal(404)], Some(1)),
        // Docker Hub has no such repository.
        (vec![unknown, refusal(403)], Some(1)),
    ];
    for refusal in [401, 403, 404, 429, 500, 503].map(refusal) {
        cases.extend([
            (vec![unknown, brought, refusal], None),
            (vec![pulled, refusal], None),
            (vec![built, brought, refusal], Some(1)),
            (vec![unknown, replaced, refusal], Some(1)),
        ]);
    }
    for (answers, expected) in cases {
        let (_fake, engine) = engine(&answers).await;
        let found = engine.resolve("app", None, Some(&digest(4))).await;
        assert_eq!(found.unwrap(), expected.map(digest), "{answers:?}");
    }
}

#[tokio::test]
async fn a_used_image_is_marked_once_unless_it_has_no_name() {
    let latest = "app:latest".to_owned();
    for (tags, expected) in [
        (vec![latest.clone()], Some("kept.invalid%2Fapp-latest&")),
        (vec!["app:2".to_owned()], Some("kept.invalid%2Fimage&")),
        (vec![latest, mark("kept.invalid/app-latest")], None),
        (vec![mark("app")], None),
        (vec![], None),
    ] {
        let list = json!([{"Id": digest(4), "Created": 1}, {"Id": digest(5)}]);
        let (fake, engine) = engine(&[answer("GET /images/json", &list), current(&tags)]).await;
        engine
            .keep_images(&[(BlobId([4; 32]), "app".to_owned())].into())
            .await
            .unwrap();
        let mut posts = fake.asked();
        posts.retain(|request| request.starts_with("POST"));
        assert_eq!(posts.len(), usize::from(expected.is_some()), "{tags:?}");
        assert!(expected.is_none_or(|name| posts[0].contains(name)), "{posts:?}");
    }
}

#[tokio::test(start_paused = true)]
async fn a_pull_continues_only_while_it_makes_progress() {
    for (bytes_per_minute, finishes) in [(1, true), (0, false)] {
        let lines = stream::iter(0..30).then(move |minute: i64| async move {
            tokio::time::sleep(Duration::from_secs(60)).await;
            let line = json!({"id": "a", "progressDetail": {"current": minute * bytes_per_minute}});
            Ok(serde_json::from_value(line).unwrap())
        });
        assert_eq!(follow(lines.boxed()).await.unwrap(), finishes);
    }
}

#[tokio::test]
async fn an_engines_refusal_names_its_cause_and_whether_to_retry() {
    for (status, body, cause, is_transient) in [
        (400, "invalid mount", "check the pool's", false),
        (
            403,
            "authorization denied by plugin",
            "authorization plugin",
            false,
        ),
        (500, "no space left on device", "disk is full", false),
        (503, "no server is available", "returned an error", true),
    ] {
        let (_fake, engine) = engine(&[("POST /containers/", status, body)]).await;
        let error = engine.start("web").await.unwrap_err().to_string();
        assert!(error.contains(cause), "{status}: {error}");
        assert_eq!(engine.was_interrupted(), is_transient, "{status}");
    }
}
