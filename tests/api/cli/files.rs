//! Files that the command line reads and writes.

use std::{
    fs::{self, File},
    io::Read,
    os::unix::fs::{FileTypeExt, symlink},
};

use nix::{sys::stat::Mode, unistd::mkfifo};
use serde_json::Value;

use super::everyday::Shell;
use crate::support::Cluster;

/// A public key whose secret key does not exist.
const RECIPIENT: &str = "age122j2pyu4slz6rrw470a52w6qx3h29uzqfqndajyu403hylwf9u5q6cc3qu";

#[tokio::test(flavor = "multi_thread")]
async fn saved_files_follow_links_and_pipes_and_a_dash_is_standard_output() {
    let cluster = Cluster::of(1).start().await;
    let (shell, dir) = (Shell::at(&cluster, 1), cluster.bundle());
    fs::write(dir.join("state"), "the state").unwrap();
    for line in [
        "agent deploy --name idle --keep-files=false -- true",
        "agent pause idle",
        "agent checkpoint put idle state",
    ] {
        shell.ends(line, 0).await;
    }
    let snapshot = format!("cluster snapshot save --recipient {RECIPIENT}");
    let verbs = [
        ("agent checkpoint get idle --out", "the state"),
        ("cluster ca save", "-----BEGIN"),
        (&snapshot, "age-encryption"),
        ("cluster init --keep --out other --join-token-to", "qjt_"),
    ];
    for (number, (verb, start)) in verbs.into_iter().enumerate() {
        let [link, target, pipe] = ["link", "target", "pipe"].map(|name| format!("{name}-{number}"));
        // The first save creates the target, and the second replaces it.
        symlink(&target, dir.join(&link)).unwrap();
        for _ in 0..2 {
            shell.ends(&format!("{verb} {link}"), 0).await;
            assert!(dir.join(&link).is_symlink(), "{verb}");
            assert!(
                fs::read(dir.join(&target)).unwrap().starts_with(start.as_bytes()),
                "{verb}"
            );
        }

        let path = dir.join(&pipe);
        mkfifo(&path, Mode::S_IRWXU).unwrap();
        let reader = std::thread::spawn(move || {
            let mut bytes = Vec::new();
            File::open(path).unwrap().read_to_end(&mut bytes).unwrap();
            bytes
        });
        shell.ends(&format!("{verb} {pipe}"), 0).await;
        assert!(
            fs::metadata(dir.join(&pipe)).unwrap().file_type().is_fifo(),
            "{verb}"
        );
        assert!(reader.join().unwrap().starts_with(start.as_bytes()), "{verb}");

        for stdout in ["-", "/dev/fd/1"] {
            let output = shell.command(&format!("{verb} {stdout}")).output().await.unwrap();
            assert!(
                output.status.success() && output.stdout.starts_with(start.as_bytes()),
                "{verb}: {output:?}"
            );
            let summary = String::from_utf8_lossy(&output.stdout);
            assert!(
                !summary.contains(" is in ") && !summary.contains("saved ") && !summary.contains("revision"),
                "{verb}: {summary}"
            );
        }
        assert!(!dir.join("-").exists(), "{verb}");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn spec_files_are_bounded_and_nothing_in_them_is_dropped_silently() {
    let cluster = Cluster::of(1).start().await;
    let (shell, dir) = (Shell::at(&cluster, 1), cluster.bundle());
    File::create(dir.join("large"))
        .unwrap()
        .set_len((32 << 20) + 1)
        .unwrap();
    for line in [
        "apply -f large",
        "agent deploy -f large",
        "agent ls --token-file large",
    ] {
        let said = shell.ends(line, 2).await;
        assert!(said.contains("larger than 32 MiB"), "{line}: {said}");
    }

    let spec = "configs:\nagents:\n- name: web\n  command: sleep 1000\n  env:\n    V: 1.10\n    B: no\n    NO_PROXY:\n";
    fs::write(dir.join("web.yaml"), spec).unwrap();
    let said = shell.ends("apply -f web.yaml", 0).await;
    assert!(said.contains("`env.NO_PROXY` has no value"), "{said}");

    // What `-o yaml` prints is read back as the same values.
    shell
        .ends("agent update web --set env.N=007 --env L=a\nb:#", 0)
        .await;
    let as_json: Value = serde_json::from_str(&shell.ends("agent get web -o json", 0).await).unwrap();
    let as_yaml: Value = serde_saphyr::from_str(&shell.ends("agent get web -o yaml", 0).await).unwrap();
    assert_eq!(as_yaml["spec"], as_json["spec"]);
    let env = serde_json::json!({"V": "1.10", "B": "no", "N": "007", "L": "a\nb:#"});
    assert_eq!(as_json["spec"]["env"], env);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_json_payload_is_printed_as_it_was_sent() {
    let cluster = Cluster::of(1).start().await;
    let shell = Shell::at(&cluster, 1);
    shell.ends("hub inbox put ledger", 0).await;
    for payload in [
        r#"{"units":1234567890123456789012,"price":1.000000000000000001}"#,
        "null",
    ] {
        shell
            .ends(&format!("hub send inbox:ledger --json {payload}"), 0)
            .await;
        let line = shell
            .ends("hub subscribe --inbox ledger --count 1 -o json", 0)
            .await;
        assert!(line.contains(&format!("\"json\":{payload}")), "{line}");
    }
    for verb in ["resend", "purge"] {
        let said = shell.ends(&format!("hub dead-letters {verb} 12345"), 3).await;
        assert!(said.contains("0 of 1"), "{said}");
    }
}
