//! Waits until a deployed agent is healthy. The replica states and the output of its first new process go to standard error if
//! the deployment fails or stalls, or with `--verbose`.
//!
//! A process can crash and be replaced by a revert between two polls. Its output is then read from the previous placement.

use std::{cell::Cell, pin::pin, time::Duration};

use tokio::time::{Instant, sleep, timeout};

use super::{DeployArgs, details::Details};
use crate::{
    CliError,
    agents::{goal::Goal, pace::Pace, submit::Submitted, wait},
    client::{
        AgentAction, Client, ClientError, ExecTarget, LogFilter,
        types::{AgentView, LogLine, ReplicaView},
    },
    model::{AgentKind, AgentState, ExecOutput, NoteKind, OutputSource, text::escaped_text},
};

const POLL: Duration = Duration::from_millis(100);

/// How long the rest of the output is waited for, once the outcome is known.
const LAST_OUTPUT: Duration = Duration::from_secs(3);

/// The most lines that are read afterwards from the log of a process that was not followed.
const TAIL_LINES: u64 = 200;

/// How long a process may stay unreachable after it has announced another port. It might open that one before its main port.
const WRONG_PORT_TIME: Duration = Duration::from_secs(30);

/// Waits for as long as `--wait` allows. It fails if the new generation does, even if the agent then reverts to a working one.
pub(super) async fn attend(client: &Client, change: &Submitted, args: &DeployArgs) -> Result<(), CliError> {
    let details = Details::new(args.verbose);
    // A job's output is its result, and `--watch` is used to see the effect of each edit.
    let shows_output = args.watch || change.spec.kind == AgentKind::Job;
    let output = |line: String| match shows_output {
        true => eprintln!("{line}"),
        false => details.add(line),
    };
    let outcome = until_healthy(client, change, args.wait, &details, &output).await;
    outcome.inspect_err(|_| details.reveal())
}

/// `output` receives the lines that the program prints.
async fn until_healthy(
    client: &Client,
    change: &Submitted,
    seconds: u64,
    details: &Details,
    output: &dyn Fn(String),
) -> Result<(), CliError> {
    let goal = Goal::of(AgentAction::Update(&change.spec), change.revision);
    let (started, announced, is_unreachable) = (Cell::new(None), Cell::new(None), Cell::new(false));
    let observe = |agent: &AgentView| {
        let is_new = |replica: &&ReplicaView| change.placed(replica) && change.runs_in(replica);
        started.set(
            started
                .get()
                .or(agent.replicas.iter().find(is_new).map(|replica| replica.ordinal)),
        );
        let followed = agent
            .replicas
            .iter()
            .filter(is_new)
            .find(|one| Some(one.ordinal) == started.get());
        is_unreachable.set(followed.is_some_and(wait::is_not_listening));
        let is_ready =
            |replica: &&ReplicaView| change.runs_in(replica) && replica.state == AgentState::Running;
        details.record_progress(agent.replicas.iter().filter(is_ready).count(), Instant::now());
    };
    let (goal, pace) = (goal.running().promptly(), Pace::new(POLL));
    let mut waiting = pin!(wait::observing(
        client,
        &change.spec.name,
        goal,
        seconds,
        &pace,
        observe,
        |line| details.add(line)
    ));
    let mut following = pin!(follow(client, change, &started, &announced, output));
    let (outcome, mut followed) = tokio::select! {
        outcome = &mut waiting => (outcome, None),
        followed = &mut following => (waiting.await, Some(followed)),
        error = wrong_port(client, change, &started, &announced, &is_unreachable) => return Err(error),
    };
    let outcome = outcome.map(drop);
    if outcome.is_ok() && change.spec.kind == AgentKind::Service {
        return outcome;
    }
    if followed.is_none() && started.get().is_some() {
        followed = timeout(LAST_OUTPUT, following).await.ok();
    }
    if outcome.is_err() {
        let shown = started
            .get()
            .filter(|_| matches!(followed, None | Some(Ok(true))));
        // The error is reported with or without the output.
        let _ = timeout(LAST_OUTPUT, show_failed(client, change, shown, output)).await;
    }
    outcome
}

/// The port in a line such as `Running on http://127.0.0.1:5000` or `listening on port 3000`.
fn announced_port(line: &str) -> Option<u16> {
    let line = line.to_ascii_lowercase();
    if ["metrics", "debug", "connect"]
        .iter()
        .any(|word| line.contains(word))
    {
        return None;
    }
    let (_, rest) = ["listening", "running", "serving", "started"]
        .iter()
        .find_map(|verb| line.split_once(verb))?;
    let number = |text: &str| text.split(|one: char| !one.is_ascii_digit()).next()?.parse().ok();
    let mut places = [
        " port ",
        " port: ",
        "localhost:",
        "127.0.0.1:",
        "0.0.0.0:",
        "]:",
        " :",
    ]
    .iter();
    places.find_map(|before| number(rest.split_once(before)?.1))
}

/// Whether nothing listens on a port in a replica's container, if that can be found out. Port forwarding needs a ready replica.
async fn is_closed(client: &Client, name: &str, ordinal: u32, port: u16) -> Option<bool> {
    let listening = format!(":{port:04X} 0*:0000 0A");
    let words = ["grep", "-qs", &listening, "/proc/net/tcp", "/proc/net/tcp6"];
    let command = Vec::from(words.map(str::to_owned));
    let (_input, mut output) = client
        .exec(ExecTarget::Replica(name, ordinal), command, None)
        .await
        .ok()?;
    loop {
        match output.next().await.ok()? {
            // It exits with 2 on a machine without IPv6.
            ExecOutput::Exit(code) => return Some(matches!(code, 1 | 2)),
            ExecOutput::Error(_) => return None,
            _ => {}
        }
    }
}

/// Returns once a process has stayed unreachable for long, although it listens on a port that it has announced and its spec lacks.
async fn wrong_port(
    client: &Client,
    change: &Submitted,
    started: &Cell<Option<u32>>,
    announced: &Cell<Option<u16>>,
    is_unreachable: &Cell<bool>,
) -> CliError {
    let mut since = Instant::now();
    loop {
        sleep(POLL).await;
        match announced
            .get()
            .filter(|port| is_unreachable.get() && change.spec.ports.first() != Some(port))
        {
            None => since = Instant::now(),
            Some(_) if since.elapsed() < WRONG_PORT_TIME => {}
            Some(port) => {
                let name = &change.spec.name;
                // It may have announced the free port in its $PORT, and still be starting.
                let checked = Box::pin(is_closed(client, name, started.get().unwrap_or(1), port));
                if timeout(WRONG_PORT_TIME, checked).await == Ok(Some(true)) {
                    since = Instant::now();
                    continue;
                }
                return CliError::local(
                    format!(
                        "agent {name} says that it listens on port {port}, where the gateway does not look for it"
                    ),
                    format!(
                        "deploy it with `--port {port}`, or make it listen on $PORT; until then it keeps waiting to become ready"
                    ),
                );
            }
        }
    }
}

impl Submitted {
    /// Whether a replica was placed after this change.
    fn placed(&self, replica: &ReplicaView) -> bool {
        self.changed() && replica.epoch >= self.revision
    }

    fn runs_in(&self, replica: &ReplicaView) -> bool {
        replica.generation == Some(self.generation)
    }

    fn show(&self, ordinal: u32, line: &LogLine, output: &dyn Fn(String)) {
        if line.source != OutputSource::Note {
            output(format!(
                "{}/{ordinal} | {}",
                self.spec.name,
                escaped_text(&line.text)
            ));
        }
    }
}

/// Shows the output of the first process of the replica that `started` names. Returns whether it was shown to its end.
/// `announced` receives the last port that it says it listens on.
async fn follow(
    client: &Client,
    change: &Submitted,
    started: &Cell<Option<u32>>,
    announced: &Cell<Option<u16>>,
    output: &dyn Fn(String),
) -> Result<bool, ClientError> {
    while started.get().is_none() {
        sleep(POLL / 10).await;
    }
    let filter = LogFilter {
        replica: started.get(),
        follow: true,
        ..LogFilter::default()
    };
    let mut log = client.agent_logs(&change.spec.name, filter).await?;
    while let Some(line) = log.next().await? {
        if line.kind == Some(NoteKind::Ended) {
            return Ok(true);
        }
        announced.set(announced_port(&line.text).or(announced.get()));
        change.show(filter.replica.unwrap_or(1), &line, output);
    }
    Ok(false)
}

/// Shows the last output of the replica that has failed, unless that is the one which was `shown` already.
async fn show_failed(
    client: &Client,
    change: &Submitted,
    shown: Option<u32>,
    output: &dyn Fn(String),
) -> Result<(), ClientError> {
    let name = &change.spec.name;
    loop {
        let agent = client.agent(name).await?;
        let has_crashed = |replica: &&ReplicaView| {
            let is_down = matches!(replica.state, AgentState::Failed | AgentState::CrashLoop);
            change.runs_in(replica) && (is_down || replica.restarts > 0)
        };
        // A rollout replaces replicas in ascending order, and stops at the one that fails.
        let last_placed = agent.replicas.iter().rfind(|replica| change.placed(replica));
        let failed = agent.replicas.iter().find(has_crashed).or(last_placed);
        let Some(failed) = failed.filter(|replica| Some(replica.ordinal) != shown) else {
            return Ok(());
        };
        let filter = LogFilter {
            replica: Some(failed.ordinal),
            previous: !change.runs_in(failed),
            tail: Some(TAIL_LINES),
            ..LogFilter::default()
        };
        let (mut log, mut lines) = (client.agent_logs(name, filter).await?, Vec::new());
        while let Some(line) = log.next().await? {
            lines.push(line);
        }
        let is_same = |now: &ReplicaView| (now.ordinal, now.epoch) == (failed.ordinal, failed.epoch);
        if client.agent(name).await?.replicas.iter().any(is_same) {
            longest_run(&lines)
                .iter()
                .for_each(|line| change.show(failed.ordinal, line, output));
            return Ok(());
        }
    }
}

/// The lines of the process that got furthest. A crashing program runs several times, and a revert may cut the last run short.
fn longest_run(lines: &[LogLine]) -> &[LogLine] {
    let processes = lines.split(|line| line.kind == Some(NoteKind::Started));
    processes.max_by_key(|lines| lines.len()).unwrap_or_default()
}

#[cfg(test)]
mod tests {
    use super::announced_port;

    #[test]
    fn only_a_servers_own_port_counts_as_announced() {
        for (line, port) in [
            (" * Running on http://127.0.0.1:5000", Some(5000)),
            ("12:30:01 Server listening on port 3000!", Some(3000)),
            (
                "Serving HTTP on 0.0.0.0 port 8000 (http://0.0.0.0:8000/)",
                Some(8000),
            ),
            ("started at 12:30:01", None),
            ("started to connect to localhost:5432", None),
            ("serving metrics on :9090", None),
        ] {
            assert_eq!(announced_port(line), port, "{line}");
        }
    }
}
