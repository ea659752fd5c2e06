//! The environment that an agent's program sees, and how Quorate uses Docker and the host.

mod memory;
mod names;
mod pulls;
mod same_place;
mod users;

use std::collections::{BTreeMap, BTreeSet};

use quorate::dev::docker::docker;

use crate::stage::Stage;

/// Runs a `docker` command when it is dropped.
struct Cleanup(String);

impl Drop for Cleanup {
    fn drop(&mut self) {
        let _ = docker(&self.0.split(' ').collect::<Vec<_>>());
    }
}

/// Runs `docker` with these words and then a script for `sh`.
fn docker_sh(words: &str, script: &str) -> String {
    let args: Vec<_> = words.split_whitespace().chain(["sh", "-c", script]).collect();
    docker(&args).unwrap()
}

/// Each of these is explained under "Differences from Docker" in docs/reference/isolation.md.
const INTENDED: [&str; 10] = [
    "$LOGNAME",
    "$TMPDIR",
    "$USER",
    "CapBnd",
    "Max core file size",
    "Max open files",
    "Max processes",
    "NoNewPrivs",
    "is init",
    "oom_score_adj",
];

#[tokio::test(flavor = "multi_thread")]
#[ignore = "make test-system: needs Docker"]
async fn a_program_sees_what_it_sees_under_docker_run() {
    let mut stage = Stage::with(&[]).await;
    let options = "--hostname box --workdir /srv --group-add 777 -e LANG=C.UTF-8 --ulimit stack=4194304";
    // The full name is Latin-1.
    let setup = r"mkdir -p /home/app; chown 1234 /home/app /srv
        printf 'root:x:0:0::/root:/bin/sh\napp:x:1234:50:Ren\351:/home/app:/bin/sh\n' >/etc/passwd
        printf 'root:x:0:\nstaff:x:50:\nmedia:x:60:other,app\nothers:x:61:apple\n' >/etc/group
        exec quorate runner";
    stage.add_running("a", options, setup).await;
    let image = stage.on_engine("image");
    let _image = Cleanup(format!("rmi --force {image}"));
    docker(&["commit", "--pause=false", &stage.on_engine("a"), &image]).unwrap();

    let probe = include_str!("probe.sh");
    let theirs = docker_sh(
        &format!("run --rm --network host --user app {options} {image}"),
        probe,
    );
    let ours = stage.ok(&format!("agent run --rm --user app -- {probe}")).await;
    let [theirs, ours]: [BTreeMap<_, _>; 2] =
        [&theirs, &ours].map(|text| text.lines().map(|line| line.split_once('=').unwrap()).collect());
    let differences: BTreeSet<_> = theirs
        .keys()
        .chain(ours.keys())
        .map(|key| (key, theirs.get(key), ours.get(key)))
        .filter(|(key, theirs, ours)| theirs != ours && !INTENDED.contains(*key))
        .collect();
    assert!(differences.is_empty(), "key, Docker, Quorate: {differences:?}");
    assert_eq!(
        [ours["Groups"], ours["$HOME"], ours["$USER"]],
        ["50 60 777", "/home/app", "app"]
    );
    assert_eq!(ours["long line"].len(), 100_000);
}
