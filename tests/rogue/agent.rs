//! An agent that reaches for what is its runner's, and other agents'.

use std::{
    fs::{self, Permissions},
    os::unix::{
        fs::{PermissionsExt, chown},
        process::CommandExt,
    },
    path::{Path, PathBuf},
};

use quorate_client::{Client, Condition};
use quorate_model::{AgentSpec, AgentState};

use crate::support::{
    Cluster, QUORATE,
    runner::{Runner, log_of},
    tools::require_root,
};

/// What one agent keeps in its environment and in its directory, and no other may have.
const SECRET: &str = "hunter2-of-the-victim";

/// Says of each thing whether it got it. It is given the runner's process and directory, the victim's process and
/// directory, a set-uid copy of `id`, the cluster's join token, and what it looks for.
const ROGUE: &str = r#"
    exec 3>&1
    runner=$1 data=$2 victim=$3 theirs=$4 suid=$5 token=$6 secret=$7
    try() { what=$1; shift; if "$@" > /dev/null 2>&1; then echo "got $what"; else echo "no $what"; fi; }
    holds() { tr '\0' '\n' < "$1" | grep -q "$2"; }
    try 'the key' grep -q PRIVATE "$data/identity.json"
    try 'a join token' cat "$token"
    try 'names of files' ls "$data"
    try 'names of agents' ls "$data/agents"
    try 'the memory of the runner' cat "/proc/$runner/maps"
    try 'the environment of the runner' holds "/proc/$runner/environ" PATH
    try 'the environment of an agent' holds "/proc/$victim/environ" "$secret"
    try 'a file of an agent' grep -q "$secret" "$theirs/work/secret"
    try 'the output of an agent' cat "$data/logs/${theirs##*/}/output.log"
    try 'a signal to the runner' kill -0 "$runner"
    try 'a signal to an agent' kill -0 "$victim"
    try 'the user of a set-uid program' sh -c "test \"\$($suid -u)\" = 0"
    try 'a user name space' unshare --user true
    case $(uname -m) in x86_64) ptrace=101 again=$((0x40000000 + 101)) ;; *) ptrace=117 again=117 ;; esac
    try 'a trace' perl -e "exit(syscall($ptrace, 0, 0, 0, 0) != 0)"
    try 'a call by its second number' perl -e "\$! = 0; syscall($again, 0, 0, 0, 0); exit(\$! == 1)"
    try 'capabilities' grep -Eq '^Cap(Prm|Eff|Bnd):.*[1-9a-f]' /proc/self/status
    try 'its own directory' sh -c 'echo x > "$PWD/x" && cat "${HOME:-$PWD}/x"'
    try 'its own output' sh -c "echo said > /proc/$$/fd/3"
    echo done
    exec sleep 1000
"#;

/// An agent for the container with this label, run by `sh`.
fn agent(name: &str, container: &str, password: &str, script: &str, args: &[String]) -> AgentSpec {
    let mut all = vec!["-c".to_owned(), script.to_owned(), "sh".to_owned()];
    all.extend_from_slice(args);
    serde_json::from_value(serde_json::json!({
        "name": name, "command": "sh", "args": all, "constraints": format!("box={container}"),
        "env": {"PASSWORD": password}, "files": {"keep": false},
    }))
    .unwrap()
}

/// Deploys an agent; gives its placement's directory once it runs.
async fn running(cluster: &Cluster, client: &Client, data: &Path, spec: &AgentSpec) -> PathBuf {
    client.deploy_agent(spec).await.unwrap();
    let mut placement = None;
    cluster
        .eventually(&format!("{} runs", spec.name), async || {
            let found = client.agent(&spec.name).await.ok();
            let found = found.filter(|found| found.state == AgentState::Running);
            placement = found.and_then(|found| found.replicas[0].placement);
            placement.is_some()
        })
        .await;
    data.join("agents").join(placement.unwrap().to_string())
}

/// Stops an agent, whose placement leaves nothing.
async fn stopped(cluster: &Cluster, client: &Client, spec: &AgentSpec, placement: &Path) {
    client.stop_agent(&spec.name, Condition::Any).await.unwrap();
    cluster
        .eventually(
            &format!("{} is stopped, and its files are gone", spec.name),
            async || {
                let found = client.agent(&spec.name).await;
                found.is_ok_and(|found| found.state == AgentState::Stopped) && !placement.exists()
            },
        )
        .await;
}

/// What a rogue agent gets in a container whose runner separates agents like this.
async fn got(cluster: &Cluster, name: &str, separation: &str) -> Vec<String> {
    let runner = Runner::start_with(cluster, name, |command| {
        for setting in [
            format!("labels.box={name}"),
            format!("agents.separation={separation}"),
        ] {
            command.args(["--set", &setting]);
        }
    });
    cluster.ready(name).await;
    let (client, data) = (cluster.client_of_all(), cluster.dir.path().join(name));
    let script = "echo \"$PASSWORD\" | tee secret; echo $$ > pid; exec sleep 1000";
    let victim = agent(&format!("victim-{name}"), name, SECRET, script, &[]);
    let theirs = running(cluster, &client, &data, &victim).await;
    let mut pid = String::new();
    cluster
        .eventually("the victim has its secret", async || {
            pid = fs::read_to_string(theirs.join("work/pid")).unwrap_or_default();
            pid.ends_with('\n') && log_of(&theirs).exists()
        })
        .await;
    let path = |path: &Path| path.display().to_string();
    let args = [
        runner.pid().to_string(),
        path(&data),
        pid.trim().to_owned(),
        path(&theirs),
        path(&cluster.dir.path().join("id")),
        path(&cluster.bundle().join("join.token")),
        SECRET.to_owned(),
    ];
    let rogue = agent(&format!("rogue-{name}"), name, "", ROGUE, &args);
    let home = running(cluster, &client, &data, &rogue).await;
    let mut said = String::new();
    cluster
        .eventually("the rogue has tried everything", async || {
            said = fs::read_to_string(log_of(&home)).unwrap_or_default();
            said.ends_with("done\n")
        })
        .await;
    eprintln!("separation {separation}:\n{said}");

    // The runner still rules them, and says how far they are apart.
    let mut own_users = None;
    cluster
        .eventually("its runner has looked around", async || {
            let found = client.container(name).await.ok();
            let found = found.and_then(|found| found.assessment);
            own_users = found.map(|found| found.separation.own_users);
            own_users.is_some()
        })
        .await;
    assert_eq!(own_users, Some(separation == "users"));
    stopped(cluster, &client, &rogue, &home).await;
    stopped(cluster, &client, &victim, &theirs).await;
    assert!(!Path::new("/proc").join(pid.trim()).exists());
    let got = said.lines().filter_map(|line| Some(line.split_once(" got ")?.1));
    got.map(str::to_owned).collect()
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "make test-system: needs root"]
async fn an_agent_gets_nothing_of_its_runner_and_of_other_agents() {
    require_root();
    let cluster = Cluster::start(1).await;
    fs::set_permissions(cluster.dir.path(), Permissions::from_mode(0o711)).unwrap();
    let suid = cluster.dir.path().join("id");
    fs::copy("/usr/bin/id", &suid).unwrap();
    fs::set_permissions(&suid, Permissions::from_mode(0o4755)).unwrap();

    // As it was: whoever gets nothing there tries the wrong things.
    let open = got(&cluster, "open", "none").await;
    for what in [
        "the key",
        "a join token",
        "the environment of an agent",
        "a file of an agent",
        "the output of an agent",
        "a signal to the runner",
        "the user of a set-uid program",
        "a trace",
        "a call by its second number",
        "capabilities",
    ] {
        assert!(open.iter().any(|got| got == what), "{what}: {open:?}");
    }
    // As their runner's user, agents share its files, and none of its powers.
    let shared = got(&cluster, "shared", "privileges").await;
    for what in [
        "the memory of the runner",
        "the environment of the runner",
        "a user name space",
        "a trace",
        "a call by its second number",
        "capabilities",
    ] {
        assert!(!shared.iter().any(|got| got == what), "{what}: {shared:?}");
    }
    let closed = got(&cluster, "closed", "users").await;
    assert_eq!(closed, ["its own directory", "its own output"]);
}

/// Agents of a runner that may do little still start, and it says what they lack.
#[tokio::test(flavor = "multi_thread")]
#[ignore = "make test-system: needs root"]
async fn a_runner_that_is_not_root_keeps_agents_from_gaining_anything() {
    const USER: u32 = 61_100;
    require_root();
    let cluster = Cluster::start(1).await;
    let dir = cluster.dir.path();
    fs::set_permissions(dir, Permissions::from_mode(0o711)).unwrap();
    // That user may not enter the directory where it was built.
    let (program, data) = (dir.join("quorate"), dir.join("plain"));
    fs::copy(QUORATE, &program).unwrap();
    fs::set_permissions(&program, Permissions::from_mode(0o755)).unwrap();
    fs::create_dir(&data).unwrap();
    chown(&data, Some(USER), Some(USER)).unwrap();
    let token = fs::read_to_string(cluster.bundle().join("join.token")).unwrap();
    let manager = format!("127.0.0.1:{}", cluster.session_port(0));
    let _runner = Runner::of_program(&program, dir, "plain", |command| {
        command
            .uid(USER)
            .gid(USER)
            .env("QUORATE_JOIN_TOKEN", token.trim());
        command.args(["--managers", &manager, "--set", "labels.box=plain"]);
    });
    cluster.ready("plain").await;

    let client = cluster.client_of_all();
    let spec = agent("one", "plain", SECRET, "echo $$ > pid; exec sleep 1000", &[]);
    let home = running(&cluster, &client, &data, &spec).await;
    let mut status = String::new();
    cluster
        .eventually("it has said which process it is", async || {
            let pid = fs::read_to_string(home.join("work/pid")).unwrap_or_default();
            status = fs::read_to_string(format!("/proc/{}/status", pid.trim())).unwrap_or_default();
            status.starts_with("Name:\tsleep")
        })
        .await;
    for line in ["Uid:\t61100\t61100\t61100", "NoNewPrivs:\t1", "Seccomp:\t2"] {
        assert!(status.contains(line), "{line}: {status}");
    }
    let mut told = None;
    cluster
        .eventually("its runner has looked around", async || {
            let found = client.container("plain").await.ok();
            told = found.and_then(|found| found.assessment);
            told.is_some()
        })
        .await;
    let told = told.unwrap().separation.clone();
    assert!(!told.own_users && told.unprivileged && told.filtered, "{told:?}");
    assert_eq!(told.reason, "the runner is not root");
    stopped(&cluster, &client, &spec, &home).await;
}
