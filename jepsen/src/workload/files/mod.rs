//! Clients add rows and uploads, through the gateways, to an SQLite application that knows only its data directory and its port.
//!
//! Faults that strike only managers restore nothing. So each agent is moved at the end, which reads back the saves of the whole run.
//!
//! `files` turns `sync` off. `files-sync` has the default settings, and adds an agent that stores durable messages and one that
//! rewrites a JSON file in place. `files-link` has the default settings too, and its clients reach the agents only through the links
//! of a stateless one.

mod messages;
mod visitor;

use std::fs;
use std::path::Path;
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use anyhow::{Context, Result, ensure};
use async_trait::async_trait;
use futures::future::join_all;
use quorate_model::AgentSpec;
use serde_json::json;

use self::visitor::Visitor;
use super::client::{Manager, managers};
use super::{Workload, WorkloadContext};
use crate::checker::{self, Verdict};
use crate::history::History;

pub const NAME: &str = "files";
pub const SYNC_NAME: &str = "files-sync";
pub const LINK_NAME: &str = "files-link";

/// The agents that take requests are named after their journal mode.
const WAL: &str = "sqlite-wal";
const ROLLBACK: &str = "sqlite-delete";
const CONSUMER: &str = "sqlite-messages";

/// The agent that keeps its rows in one JSON file, which it rewrites in place.
const REWRITER: &str = "json-rewrite";

/// The agent with the links.
const FRONT: &str = "front";

/// The guestbooks of a workload. Other workloads have none.
pub(crate) fn agents_of(workload: &str) -> &'static [&'static str] {
    match workload {
        NAME | LINK_NAME => &[WAL, ROLLBACK],
        SYNC_NAME => &[WAL, ROLLBACK, CONSUMER, REWRITER],
        _ => &[],
    }
}

/// How long a client waits for a response.
const PATIENCE: Duration = Duration::from_secs(5);

pub struct Files {
    name: &'static str,
    access: OnceLock<Access>,
}

impl Files {
    pub fn named(name: &'static str) -> Self {
        Self {
            name,
            access: OnceLock::new(),
        }
    }
}

/// The connections and the credentials that all clients share.
struct Access {
    workload: &'static str,
    managers: Arc<Vec<Manager>>,
    http: reqwest::Client,
    token: String,
}

/// The agent may have its own user, which cannot run a Python in somebody's home.
const PYTHON: &str = "PATH=/usr/local/bin:/usr/bin:$PATH; exec python3";

/// This excludes an engine's containers. Runners do not report a Python that is in somebody's home.
const CONSTRAINT: &str = "interpreter/bash";

const PROGRAM: &str = include_str!("guestbook.py");

/// The program's arguments after its directory.
///
/// With `sync`, the program syncs nothing, so only Quorate can keep its files whole through a power cut.
/// EXTRA differs from FULL in syncing the removal of a rollback journal, which is the commit.
fn arguments(agent: &str, sync: bool) -> &'static str {
    match (agent, sync) {
        (CONSUMER, _) => "wal OFF consume",
        (REWRITER, _) => "json OFF",
        (WAL, true) => "wal OFF",
        (WAL, false) => "wal EXTRA",
        (_, true) => "delete OFF",
        (_, false) => "delete EXTRA",
    }
}

/// The spec of an agent with a state directory. Its saves have the default settings.
fn spec(agent: &str, program: &Path, sync: bool) -> Result<AgentSpec, serde_json::Error> {
    let script = format!(r#"{PYTHON} "$0" "$QUORATE_STATE_DIR" {}"#, arguments(agent, sync));
    let mut spec = json!({
        "name": agent, "command": "sh", "args": ["-c", script, program],
        "expose": {"protocol": "http"}, "checkpoint": {"directory": true}, "constraints": CONSTRAINT,
    });
    if !sync {
        spec["sync"] = json!(false);
    }
    if agent == CONSUMER {
        spec["local_api"] = json!("loopback");
        // No fault lasts for so many deadlines.
        spec["mailbox"] = json!({"ack_seconds": 3, "max_attempts": 1000});
    }
    serde_json::from_value(spec)
}

/// It has two replicas, so that one of them outlives the machine of an agent with files.
fn front_spec() -> Result<AgentSpec, serde_json::Error> {
    serde_json::from_value(json!({
        "name": FRONT, "command": "sh", "args": ["-c", format!(r#"{PYTHON} -c "$0""#), include_str!("front.py")],
        "replicas": 2, "expose": {"protocol": "http"}, "constraints": CONSTRAINT,
        "links": [{"agent": WAL}, {"agent": ROLLBACK}],
    }))
}

/// Deploys an agent that writes beside its code, with `quorate deploy` and no setting for its files.
async fn deploy_project(ctx: &WorkloadContext, agent: &str, sync: bool) -> Result<()> {
    let (home, endpoint) = (
        tempfile::tempdir()?,
        ctx.endpoints.first().context("there is no manager")?,
    );
    let script = format!("{PYTHON} guestbook.py . {}", arguments(agent, sync));
    fs::create_dir(home.path().join(agent))?;
    for (name, text) in [
        (&*format!("{agent}/guestbook.py"), PROGRAM),
        ("ca.pem", &endpoint.ca),
        ("token", &endpoint.token),
    ] {
        fs::write(home.path().join(name), text)?;
    }
    let urls = Vec::from_iter(ctx.endpoints.iter().map(|one| one.url.as_str())).join(",");
    let output = tokio::process::Command::new(fs::canonicalize(&ctx.product)?)
        .args(["deploy", agent, "--no-wait", "--expose", "http"])
        .args((!sync).then_some("--sync=false"))
        .args(["--constraints", CONSTRAINT, "--", "sh", "-c", &script])
        .current_dir(&home)
        .env_clear()
        .env("HOME", home.path())
        .envs([
            ("QUORATE_ENDPOINT", &*urls),
            ("QUORATE_CA", "ca.pem"),
            ("QUORATE_TOKEN_FILE", "token"),
        ])
        .kill_on_drop(true)
        .output()
        .await?;
    ensure!(
        output.status.success(),
        "{}",
        String::from_utf8_lossy(&output.stderr)
    );
    Ok(())
}

async fn deploy(ctx: &WorkloadContext, workload: &'static str) -> Result<Access> {
    let sync = workload != NAME;
    quorate_security::install_crypto();
    let program = ctx.agent_files.lives.join("guestbook.py");
    fs::write(&program, PROGRAM)?;
    let managers = Arc::new(managers(&ctx.endpoints)?);
    let api = &managers.first().context("there is no manager")?.api;
    // The seed decides which journal mode is tested in which place.
    let [in_project, in_directory] = [0, 1].map(|at| [WAL, ROLLBACK][((ctx.seed ^ at) & 1) as usize]);
    deploy_project(ctx, in_project, sync).await?;
    api.deploy_agent(&spec(in_directory, &program, sync)?).await?;
    if workload == SYNC_NAME {
        api.deploy_agent(&spec(CONSUMER, &program, sync)?).await?;
        deploy_project(ctx, REWRITER, sync).await?;
    }
    let called = if workload == LINK_NAME {
        api.deploy_agent(&front_spec()?).await?;
        &[FRONT]
    } else {
        agents_of(workload)
    };
    let request = serde_json::from_value(json!({"name": "visitors", "agents": called}))?;
    Ok(Access {
        workload,
        token: api.create_caller_token(&request).await?.token.to_string(),
        http: reqwest::Client::builder().no_proxy().timeout(PATIENCE).build()?,
        managers,
    })
}

#[async_trait]
impl Workload for Files {
    fn name(&self) -> &'static str {
        self.name
    }

    async fn run(&self, ctx: WorkloadContext) {
        match deploy(&ctx, self.name()).await {
            Ok(access) => {
                let access = self.access.get_or_init(|| access);
                join_all(Visitor::all(&ctx, access).map(Visitor::keep_writing)).await;
            }
            Err(error) => eprintln!(
                "error: the workload `{}` cannot be set up: {error:#}",
                self.name()
            ),
        }
    }

    async fn final_reads(&self, ctx: WorkloadContext) {
        if let Some(access) = self.access.get() {
            let moves = join_all(Visitor::all(&ctx, access).map(Visitor::move_and_audit));
            ctx.stop.run_until_cancelled(moves).await;
        }
    }

    fn check(&self, history: &History) -> Vec<Verdict> {
        let (name, mut needed) = (self.name(), vec!["add", "audit", "status"]);
        let mut verdicts = Vec::from(checker::files::check(history, name));
        let [rows, messages] = checker::sync::check(history, name, CONSUMER);
        verdicts.extend((name != NAME).then_some(rows));
        if name == SYNC_NAME {
            verdicts.push(messages);
            needed.extend(["send", "drain"]);
        }
        verdicts.push(checker::enough::check(history, name, &needed));
        verdicts
    }
}
