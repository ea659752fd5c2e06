use super::*;
use crate::{
    destinations::Destinations,
    fake::{Answer, FakeEngine},
};

const INSPECT: &str = "GET /containers/ab12/json";
const ARCHIVE: &str = "GET /containers/ab12/archive";
const LIST: &str = "GET /containers/json";
/// That there is a directory at a path, and that there is a link.
const DIRECTORY: Answer = ("HEAD /containers/ab12/archive", 200, r#"{"mode":2147484141}"#);
const LINK: Answer = ("HEAD /containers/ab12/archive", 200, r#"{"mode":134218239}"#);

fn proof(dir: &str) -> EngineProof {
    EngineProof {
        dir: dir.into(),
        nonce: [7; 32],
    }
}

async fn proven(answers: &[Answer], dir: &str) -> Result<(), ProofError> {
    let engine = FakeEngine::new(answers).await;
    let access = EngineAccess::new("/nowhere".into(), Destinations::own());
    access.prove(&engine.endpoint(), "ab12", &proof(dir)).await
}

/// An archive with a file of this text, as text: the engine for tests answers nothing else.
fn archive(text: &str) -> &'static str {
    let mut header = tar::Header::new_gnu();
    header.set_size(text.len() as u64);
    let mut archive = tar::Builder::new(Vec::new());
    archive
        .append_data(&mut header, "engine-proof", text.as_bytes())
        .unwrap();
    String::from_utf8(archive.into_inner().unwrap()).unwrap().leak()
}

#[tokio::test]
async fn only_the_runner_s_own_file_in_that_very_container_proves_where_it_is() {
    let plain = (INSPECT, 200, r#"{"Id":"ab12"}"#);
    let there = (ARCHIVE, 200, archive(&proof("/data").text()));
    assert_eq!(proven(&[plain, there], "/data").await, Ok(()));
    let another = EngineProof {
        nonce: [8; 32],
        ..proof("/data")
    };
    for answer in [
        (ARCHIVE, 200, archive(&another.text())),
        // It begins like it.
        (ARCHIVE, 200, archive(&format!("{}x", proof("/data").text()))),
        (ARCHIVE, 404, r#"{"message":"no such file"}"#),
        (ARCHIVE, 200, "nonsense"),
    ] {
        let refuted = proven(&[plain, answer], "/data").await;
        assert!(
            matches!(refuted, Err(ProofError::Missing(_))),
            "{answer:?}: {refuted:?}"
        );
    }
    let long = format!("/{}", "d".repeat(LONGEST));
    for dir in [
        "data",
        "",
        "/",
        "/data/../data",
        "/data/",
        &"/d".repeat(99),
        &long,
    ] {
        let refuted = proven(&[plain, there], dir).await;
        assert!(
            matches!(refuted, Err(ProofError::Missing(_))),
            "{dir}: {refuted:?}"
        );
    }
}

#[tokio::test]
async fn an_engine_that_fails_proves_and_refutes_nothing() {
    let broken = r#"{"message":"busy"}"#;
    let plain = (INSPECT, 200, r#"{"Id":"ab12"}"#);
    for answers in [[(INSPECT, 500, broken), plain], [plain, (ARCHIVE, 500, broken)]] {
        let unknown = proven(&answers, "/data").await;
        assert!(matches!(unknown, Err(ProofError::Unknown(_))), "{unknown:?}");
    }
}

/// Whoever has the volume as well could put there what he likes, and so could who has a directory above it.
#[tokio::test]
async fn a_directory_that_another_container_has_too_proves_nothing() {
    const VOLUME: &str = r#"{"Id":"ab12","Mounts":[{"Type":"volume","Name":"v","Destination":"/data"}]}"#;
    const BOUND: &str = r#"{"Id":"ab12","Mounts":[{"Type":"bind","Source":"/srv/a","Destination":"/data"}]}"#;
    let there = (ARCHIVE, 200, archive(&proof("/data").text()));
    for (mounted, having, alone) in [
        (VOLUME, r#"[{"Id":"ab12"}]"#, true),
        (VOLUME, r#"[{"Id":"ab12"},{"Id":"cd34"}]"#, false),
        (
            BOUND,
            r#"[{"Id":"ab12","Mounts":[{"Source":"/srv/a"}]},{"Id":"cd34","Mounts":[{"Source":"/srv/ab"},{"Source":"/srv","RW":false}]}]"#,
            true,
        ),
        (
            BOUND,
            r#"[{"Id":"ab12","Mounts":[{"Source":"/srv/a"}]},{"Id":"cd34","Mounts":[{"Source":"/srv","RW":true}]}]"#,
            false,
        ),
        // It does not say who has what.
        (BOUND, r#"[{"Id":"ab12"},{"Id":"cd34"}]"#, false),
    ] {
        let answers = [(INSPECT, 200, mounted), (LIST, 200, having), there, DIRECTORY];
        let told = proven(&answers, "/data").await;
        assert_eq!(told.is_ok(), alone, "{having}: {told:?}");
    }
}

/// Many images have `/var/run` as a link to `/run`, where containers share sockets.
#[tokio::test]
async fn no_link_leads_to_a_directory_that_is_shared() {
    const MOUNTED: &str = r#"{"Id":"ab12","Mounts":[{"Type":"volume","Name":"v","Destination":"/run/x"}]}"#;
    let dir = "/var/run/x";
    let there = (ARCHIVE, 200, archive(&proof(dir).text()));
    for (above, proves) in [(DIRECTORY, true), (LINK, false)] {
        let told = proven(&[(INSPECT, 200, MOUNTED), there, above], dir).await;
        assert_eq!(told.is_ok(), proves, "{told:?}");
    }
}

#[test]
fn the_deepest_mount_is_where_a_file_is() {
    let found: Inspection = serde_json::from_value(serde_json::json!({
        "HostConfig": {"Tmpfs": {"/data/run": ""}},
        "Mounts": [
            {"Type": "volume", "Name": "v", "Source": "/var/lib/v", "Destination": "/data"},
            {"Type": "bind", "Source": "/srv/x", "Destination": "/data/x/"},
            {"Type": "tmpfs", "Destination": "/memory"},
        ],
    }))
    .unwrap();
    for (path, place) in [
        ("/data/f", "/var/lib/v/f"),
        ("/data/x/y/f", "/srv/x/y/f"),
        ("/data/run/f", "memory"),
        ("/memory/f", "memory"),
        ("/database/f", "its own"),
        ("/f", "its own"),
    ] {
        let told = match location_of(&found, path) {
            FileLocation::Own => "its own".into(),
            FileLocation::Memory => "memory".into(),
            FileLocation::Mounted(mount) => on_machine(mount, path).unwrap().display().to_string(),
        };
        assert_eq!(told, place, "{path}");
    }
}
