//! Resolving, pulling, loading and removing images, against a fake engine.

use std::io::{self, Read as _};

use bollard::errors::Error as Bollard;
use bytes::Bytes;
use futures::{StreamExt as _, TryStreamExt as _, stream};
use serde_json::{Value, json};
use tokio::sync::Mutex;

use super::{ImageFile, Mark, load::archive, pull::pull_error};
use crate::{
    engine::{
        PoolEngine, PoolError, RegistryLogin,
        fake::{Answer, FakeEngine},
    },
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
