//! The application of the `availability` workload: its agents' specs, and the HTTP server that they run.

pub mod chat;
pub(crate) mod files;

use std::io::{self, BufRead, BufReader, Read, Write};
use std::net::TcpStream;
use std::os::unix::net::{UnixListener, UnixStream};
use std::path::{Path, PathBuf};
use std::sync::{Mutex, PoisonError};
use std::time::{Duration, Instant};
use std::{fs, process, thread};

use anyhow::{Context, Result};
use quorate_model::AgentSpec;
use serde_json::json;

use crate::beat;
use crate::job::{self, JobLedger};
use crate::workload::AgentFiles;

/// A stateless website, which needs a database.
pub const SITE: &str = "site";
/// A stateless service whose responses take three seconds.
pub const STREAM: &str = "stream";
/// An exclusive agent that saves a counter in its checkpoint before it responds.
pub const COUNTER: &str = "counter";
pub const AGENTS: [&str; 3] = [SITE, STREAM, COUNTER];

/// A scheduled job, and its interval.
pub(crate) const REPORT: &str = "report";
pub(crate) const REPORT_SECONDS: u64 = 5;

/// While a file of this name is in the shared directory, the website exits, and its new processes hang before they listen.
pub(crate) const DATABASE_HANGS: &str = "database-hangs";

/// A keyed agent with slow handlers.
pub(crate) const CHAT: &str = "chat";
/// An agent with a state directory. The cluster knows before a change that its saves fail.
pub(crate) const NOTES: &str = "notes";
/// The same, but the first save that fails is the one after its process has exited.
pub(crate) const DRAFTS: &str = "drafts";
pub(crate) const FILE_AGENTS: [&str; 2] = [NOTES, DRAFTS];

/// The agents that are deployed only for the `slow` faults, and the replicas of each.
pub(crate) const SLOW_AGENTS: [&str; 3] = [CHAT, NOTES, DRAFTS];
pub(crate) const SLOW_REPLICAS: u32 = 2;

/// The version that crashes a few seconds after its start.
pub const BROKEN: &str = "broken";
const CRASHES_AFTER: Duration = Duration::from_secs(6);

const PARTS: u32 = 10;
const PART: Duration = Duration::from_millis(300);

/// While this file exists, the website's database is down.
pub fn database_outage(lives: &Path) -> PathBuf {
    lives.join("database-is-down")
}

/// The spec of an agent. Everything that it does not set has its default.
///
/// # Errors
/// The name is invalid.
pub fn spec(files: &AgentFiles, name: &str, version: &str) -> Result<AgentSpec, serde_json::Error> {
    let (replicas, policy) = match name {
        SITE => (3, "at_least_once"),
        STREAM => (2, "at_least_once"),
        CHAT | NOTES | DRAFTS => (SLOW_REPLICAS, "exclusive"),
        _ => (1, "exclusive"),
    };
    let mut spec = json!({
        "name": name, "command": files.program, "args": ["serve", files.lives, version], "replicas": replicas,
        "on_disconnect": policy, "expose": {"protocol": "http"}, "local_api": "loopback",
    });
    match name {
        CHAT => (spec["keyed"], spec["expose"]) = (json!(true), json!({"protocol": "keys"})),
        NOTES | DRAFTS => {
            spec["checkpoint"] = json!({"directory": true, "every_seconds": 3});
            // With `sync`, these could not acknowledge a file while their saves fail, so a stop would have none to lose.
            spec["sync"] = json!(false);
        }
        _ => {}
    }
    // The `files` workloads cover kept files.
    spec["files"] = json!({"keep": false});
    serde_json::from_value(spec)
}

/// Creates the ledger of the scheduled job, and returns its spec.
pub(crate) fn prepare_report(files: &AgentFiles) -> Result<AgentSpec> {
    JobLedger::of(&files.lives, REPORT).create()?;
    let mut spec = job::spec(files, REPORT, 0, 0);
    spec["schedule"] = json!({"cron": format!("*/{REPORT_SECONDS} * * * * *")});
    Ok(serde_json::from_value(spec)?)
}

/// Serves until the process is stopped or crashes.
///
/// # Errors
/// The process is not an agent, or cannot listen.
pub fn act(lives: &Path, version: &str) -> Result<()> {
    let (name, began) = (beat::own("QUORATE_AGENT")?, Instant::now());
    match name.as_str() {
        CHAT => return chat::act(lives),
        NOTES | DRAFTS => return files::act(lives, &name),
        _ => {}
    }
    let database_hangs = || name == SITE && lives.join(DATABASE_HANGS).exists();
    while database_hangs() {
        thread::sleep(Duration::from_millis(100));
    }
    let must_crash = || {
        database_hangs()
            || name == SITE && database_outage(lives).exists()
            || version == BROKEN && began.elapsed() > CRASHES_AFTER
    };
    let saved = fs::read_to_string(beat::own("QUORATE_CHECKPOINT")?);
    let count = Mutex::new(
        saved
            .map_or(Ok(0), |text| text.parse())
            .context("the checkpoint is not a number")?,
    );
    let listener = UnixListener::bind(beat::own("QUORATE_LISTEN_SOCKET")?)?;
    thread::scope(|scope| {
        scope.spawn(|| {
            while !must_crash() {
                thread::sleep(Duration::from_millis(100));
            }
            process::exit(1);
        });
        for stream in listener.incoming().flatten() {
            // The client records a failed call.
            scope.spawn(|| drop(respond(stream, &name, version, &count)));
        }
    });
    Ok(())
}

/// Reads the head of a request, and returns its first line.
fn read_request(stream: &UnixStream) -> Option<String> {
    let mut head = BufReader::new(stream).lines().map_while(Result::ok);
    let first = head.next()?;
    head.any(|line| line.is_empty()).then_some(first)
}

fn write_head(stream: &mut UnixStream, status: u16, length: usize) -> io::Result<()> {
    write!(
        stream,
        "HTTP/1.1 {status} -\r\nContent-Length: {length}\r\nConnection: close\r\n\r\n"
    )
}

fn respond(mut stream: UnixStream, name: &str, version: &str, count: &Mutex<u64>) -> io::Result<()> {
    if read_request(&stream).is_none() {
        return Ok(());
    }
    let (status, body) = match name {
        COUNTER => {
            let mut count = count.lock().unwrap_or_else(PoisonError::into_inner);
            *count += 1;
            (if save(*count).is_ok() { 200 } else { 500 }, count.to_string())
        }
        STREAM => (200, ".".repeat(PARTS as usize)),
        _ => (200, version.to_owned()),
    };
    write_head(&mut stream, status, body.len())?;
    if name != STREAM {
        return stream.write_all(body.as_bytes());
    }
    body.bytes().try_for_each(|part| {
        thread::sleep(PART);
        stream.write_all(&[part])
    })
}

fn save(count: u64) -> Result<()> {
    let (url, token, body) = (
        beat::own("QUORATE_API_URL")?,
        beat::own("QUORATE_API_TOKEN")?,
        count.to_string(),
    );
    let mut api = TcpStream::connect(url.trim_start_matches("http://"))?;
    let request = format!(
        "PUT /v1/checkpoint HTTP/1.1\r\nHost: localhost\r\nAuthorization: Bearer {token}\r\nContent-Length: {}\r\n\
         Connection: close\r\n\r\n{body}",
        body.len()
    );
    api.write_all(request.as_bytes())?;
    let mut response = String::new();
    api.read_to_string(&mut response)?;
    anyhow::ensure!(response.starts_with("HTTP/1.1 200"), "{response}");
    Ok(())
}
