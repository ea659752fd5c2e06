//! Messages to keys, from the send to the handler's commit. The keys get them in turn.

use std::{
    sync::{
        Arc,
        atomic::{AtomicUsize, Ordering},
    },
    time::Duration,
};

use anyhow::Result;
use tokio::time::sleep;

use super::{
    Options,
    handlers::{Event, Handlers},
    report::Report,
    stage::{Keyed, States, key, share},
};
use crate::{
    figure::Figure,
    hub::{
        Connection, Containers, Figures, RECEIVER, SENDING,
        flow::{self, Flow, Shape, Sink, Source},
    },
    spread::grouped,
};

const GOAL_PER_SECOND: f64 = 5000.0;
const GOAL_P99_MS: f64 = 20.0;

/// The most messages that are sent and not yet committed.
const WINDOW: usize = 2048;

/// The most concurrent sends. Older runners accept only 64 connections from one process.
const SENDERS: usize = 60;

/// The warm-up, as a share of the measured time.
const WARMUP: f64 = 0.1;

pub async fn throughput(containers: &Containers, options: &Options, report: &mut Report) -> Result<()> {
    let name = format!(
        "message → handler → commit, {} keys",
        grouped(options.keys as f64)
    );
    // A smaller run also has a smaller window, so that it ends soon.
    let window = WINDOW.min(options.keys).max(options.batch);
    let shape = Shape {
        senders: SENDERS.min(window / options.batch),
        window,
        batch: options.batch,
    };
    let figures = measure(containers, options, &name, shape, report).await?;
    let figure = Figure::at_least(name, "/s", GOAL_PER_SECOND);
    report
        .figures
        .push(figure.with(figures.per_second.unwrap_or_default()));
    Ok(())
}

pub async fn latency(containers: &Containers, options: &Options, report: &mut Report) -> Result<()> {
    let name = "message to an idle key → its handler starts";
    let shape = Shape {
        senders: 1,
        window: 1,
        batch: 1,
    };
    let figures = measure(containers, options, name, shape, report).await?;
    report.add_times(name, figures.times, GOAL_P99_MS);
    Ok(())
}

/// Creates the keys, runs the flow, and checks that each key has counted each of its messages once.
async fn measure(
    containers: &Containers,
    options: &Options,
    name: &str,
    shape: Shape,
    report: &mut Report,
) -> Result<Figures> {
    let (agent, keys) = (Keyed::deploy(containers, options).await?, options.keys);
    let states = States::new(options.state_bytes);
    agent.create(keys, &states, &report.progress).await?;

    let sender = containers.deploy("bench-sender", SENDING).await?;
    let (sent, mut sources) = (Arc::new(AtomicUsize::new(0)), Vec::new());
    for _ in 0..shape.senders {
        sources.push(KeySender {
            connection: sender.connect().await?,
            keys,
            sent: sent.clone(),
        });
    }
    let handlers = Handlers::start(&agent).await?;
    let warmup = Duration::from_secs_f64(options.seconds * WARMUP);
    let during = async {
        sleep(options.duration()).await;
        Ok(())
    };
    let (figures, ()) = report
        .phase(containers, name, async |_| {
            flow::run(sources, handlers, shape, warmup, during).await
        })
        .await?;

    let sent = sent.load(Ordering::Relaxed);
    let expected = |number| states.of(number, share(sent, keys, number));
    agent.read_back(keys, expected).await?;
    Ok(figures)
}

struct KeySender {
    connection: Connection,
    keys: usize,
    /// The number of messages of all senders.
    sent: Arc<AtomicUsize>,
}

impl Source for KeySender {
    async fn send(&mut self, ids: Vec<String>, text: String) -> Result<()> {
        let first = self.sent.fetch_add(ids.len(), Ordering::Relaxed);
        let addresses: Vec<_> = (first..first + ids.len())
            .map(|number| format!("{RECEIVER}@{}", key(number % self.keys)))
            .collect();
        self.connection.send_all(&addresses, &ids, &text, false).await
    }
}

impl Sink for Handlers {
    async fn drain(mut self, flow: Arc<Flow>) -> Result<()> {
        while !flow.is_over() {
            match self.next().await? {
                Event::Started { text, .. } => flow.received([text.as_bytes()].into_iter())?,
                Event::Committed => flow.count(1),
            }
        }
        Ok(())
    }
}
