//! Whether an agent is well, and whether it gets on.

use std::{future::pending, io, path::PathBuf, time::Duration};

use tokio::{
    io::{AsyncRead, AsyncReadExt, AsyncWriteExt, copy, sink},
    sync::watch,
    time::{Instant, sleep, timeout},
};
use tokio_util::either::Either;

use super::{lifecycle::Lifecycle, readiness::GatewayProbe};
use crate::{
    blocking,
    liveness::boot_instant::BootInstant,
    model::{
        CheckKind, HealthCheck,
        text::{quote_output, sanitize},
    },
    process::{
        handle::{Launch, Spawner, Wiring},
        output::last_written,
        status::ending,
    },
    streams::proxy::{Endpoint, Source, to_port},
};

/// Between two checks of an agent that has just started.
const EAGER: Duration = Duration::from_millis(500);

/// The exit code of a process that ran for too long, as `timeout(1)` has it.
const TIMED_OUT: u8 = 124;

/// The status that an agent has reported through its local API.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub(crate) struct AgentReports {
    pub ready: bool,
    pub heartbeats: u64,
    pub checkpoints: u64,
    /// The number of times that the agent has settled messages.
    pub settled: u64,
    /// Whether the agent has asked to be notified of the cutover.
    pub stands_by: bool,
    pub busy_until: Option<Instant>,
}

impl AgentReports {
    fn is_busy(self) -> bool {
        self.busy_until.is_some_and(|until| Instant::now() < until)
    }
}

impl Lifecycle<'_> {
    /// Waits until the process fails its check, is stuck or has run for too long; gives its exit code and the reason.
    pub(super) fn unwell<'e>(
        &self,
        signs: watch::Receiver<AgentReports>,
        healthy: watch::Sender<bool>,
        check_failing: watch::Sender<bool>,
        endpoint: &'e Endpoint,
    ) -> impl Future<Output = (u8, String)> + use<'e> {
        let (spec, launch) = (self.order.spec.clone(), self.setup.launch.clone());
        let facilities = self.actor.context.facilities.clone();
        let stuck = stuck(
            spec.progress_seconds,
            facilities.dirs.log(self.actor.id),
            signs.clone(),
        );
        let ends = BootInstant(self.setup.record.started) + seconds(spec.timeout_seconds);
        async move {
            let checked = async {
                let gateway = GatewayProbe {
                    proxy: &facilities.proxy,
                    endpoint,
                    spec: &spec,
                };
                let (launch, spawner) = (&launch, &facilities.spawner);
                match &spec.health {
                    Some(check) => {
                        Checker {
                            check,
                            launch,
                            spawner,
                            signs,
                            gateway,
                        }
                        .failed(&healthy, &check_failing)
                        .await
                    }
                    None if spec.must_listen() => match gateway.watch(&healthy).await {},
                    None => pending().await,
                }
            };
            tokio::select! {
                words = checked => (1, words),
                words = stuck => (1, words),
                () = sleep(ends.left()), if spec.timeout_seconds > 0 => {
                    (TIMED_OUT, format!("timed out after {} s", spec.timeout_seconds))
                }
            }
        }
    }
}

/// Runs the health check of one process.
pub(crate) struct Checker<'a> {
    pub check: &'a HealthCheck,
    pub launch: &'a Launch,
    pub spawner: &'a Spawner,
    pub signs: watch::Receiver<AgentReports>,
    pub gateway: GatewayProbe<'a>,
}

impl Checker<'_> {
    /// Checks until the agent has failed too often, and says how. `healthy` is set when the check first passes, and
    /// `failing` from a failed check until the next one that passes.
    pub(crate) async fn failed(self, healthy: &watch::Sender<bool>, failing: &watch::Sender<bool>) -> String {
        let HealthCheck {
            interval_seconds,
            timeout_seconds,
            grace_seconds,
            failures,
            ..
        } = *self.check;
        let (began, mut failed, mut heartbeats) = (Instant::now(), 0, 0);
        loop {
            let starting = !*healthy.borrow() && began.elapsed() < seconds(grace_seconds);
            sleep(if starting {
                EAGER
            } else {
                seconds(interval_seconds)
            })
            .await;
            // A command that hangs is killed by being dropped.
            let checked = timeout(seconds(timeout_seconds), self.once(&mut heartbeats)).await;
            match checked.unwrap_or_else(|_| Err(format!("no response within {timeout_seconds} s"))) {
                Ok(()) => {
                    failed = 0;
                    healthy.send_if_modified(|healthy| !std::mem::replace(healthy, true));
                }
                Err(_) if starting => {}
                Err(why) if failed + 1 >= failures => {
                    return format!("unhealthy: health check failed: {why}");
                }
                Err(_) => failed += 1,
            }
            let is_failing = failed > 0;
            failing.send_if_modified(|failing| std::mem::replace(failing, is_failing) != is_failing);
        }
    }

    async fn once(&self, heartbeats: &mut u64) -> Result<(), String> {
        let (signs, port) = (*self.signs.borrow(), self.check.port);
        let beats = std::mem::replace(heartbeats, signs.heartbeats) < signs.heartbeats;
        match self.check.kind {
            CheckKind::Exec => self.exec().await,
            CheckKind::Http | CheckKind::Tcp if port == 0 => {
                self.dial().await.map_err(|error| error.to_string())
            }
            CheckKind::Http | CheckKind::Tcp => {
                self.dial().await.map_err(|error| format!("port {port}: {error}"))
            }
            CheckKind::Heartbeat if beats || signs.is_busy() => Ok(()),
            CheckKind::Heartbeat => Err("the agent has sent no heartbeat".into()),
            CheckKind::Ready if signs.ready => Ok(()),
            CheckKind::Ready => Err("the agent has not reported that it is ready".into()),
        }
    }

    async fn exec(&self) -> Result<(), String> {
        let mut process = self
            .launch
            .beside(self.spawner, self.check.command.clone(), Wiring::Pipes)
            .await?;
        let (_, out, err) = process.take_pipes().ok_or("cannot read the command's output")?;
        let (out, err, status) = tokio::join!(first_words(out), first_words(err), process.wait());
        let status = status.map_err(|error| error.to_string())?;
        status
            .success()
            .then_some(())
            .ok_or_else(|| ending(status, err.or(out).as_deref()))
    }

    async fn dial(&self) -> io::Result<()> {
        let GatewayProbe {
            proxy,
            endpoint,
            spec,
        } = self.gateway;
        let port = Some(self.check.port).filter(|port| *port != 0);
        let connected = match port {
            // Such a check may be meant for another agent in the container.
            Some(port) if !spec.needs_own_listener() && !spec.ports.contains(&port) => {
                to_port(port).await.map(Either::Left)
            }
            _ => {
                let port = port.or(spec.ports.first().copied());
                proxy.dial(endpoint, port, Source::Loopback).await
            }
        };
        let mut stream = connected.map_err(io::Error::other)?;
        if self.check.kind == CheckKind::Tcp {
            return Ok(());
        }
        let path = self.check.path.as_deref().unwrap_or("/");
        // A site may accept only its own name, as Django does.
        let host = spec.hosts().first().filter(|_| spec.serves_gateway_at(port));
        let host = host.map_or("localhost", |host| host.as_str());
        let request = format!("GET {path} HTTP/1.1\r\nHost: {host}\r\nConnection: close\r\n\r\n");
        stream.write_all(request.as_bytes()).await?;
        let mut status = *b"HTTP/1.1 200";
        stream.read_exact(&mut status).await?;
        // A server whose answer is not read complains of a broken pipe. Only the status counts.
        let _ = timeout(EAGER, copy(&mut stream.take(64 << 10), &mut sink())).await;
        if status.starts_with(b"HTTP/1.") && matches!(status[9], b'2' | b'3') {
            return Ok(());
        }
        let answer = status.escape_ascii();
        Err(io::Error::other(if status.starts_with(b"HTTP/") {
            format!("the response was `{answer}`")
        } else {
            quote_output("the response is not HTTP", &answer.to_string())
        }))
    }
}

/// Reads to the end, and gives the beginning.
async fn first_words(mut from: impl AsyncRead + Unpin) -> Option<String> {
    let mut words = Vec::new();
    (&mut from).take(200).read_to_end(&mut words).await.ok()?;
    copy(&mut from, &mut sink()).await.ok()?;
    Some(sanitize(String::from_utf8_lossy(&words).trim(), 200)).filter(|words| !words.is_empty())
}

/// Waits until an agent has shown no progress for so many seconds, and says so; with zero for ever.
async fn stuck(deadline: u32, log: PathBuf, signs: watch::Receiver<AgentReports>) -> String {
    if deadline == 0 {
        return pending().await;
    }
    let (mut seen, mut progressed) = (None, Instant::now());
    while progressed.elapsed() < seconds(deadline) {
        sleep(seconds(deadline) / 8).await;
        let log = log.clone();
        let written = blocking(move || last_written(&log)).await;
        let now = (written, *signs.borrow());
        if seen.replace(now) != Some(now) || now.1.is_busy() {
            progressed = Instant::now();
        }
    }
    format!("stuck: no output, heartbeat or busy report for {deadline} s")
}

pub(super) fn seconds(count: u32) -> Duration {
    Duration::from_secs(count.into())
}
