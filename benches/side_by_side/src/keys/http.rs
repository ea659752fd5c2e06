//! Keys over HTTP: the time until the first partial output, and the managers' memory with many open streams.
//!
//! Each request has a key and a TLS connection of its own. All use the gateway of the manager that neither leads nor has the agent's
//! session, which is the longest path.

use std::time::{Duration, Instant};

use anyhow::{Context, Result, ensure};
use http_body_util::BodyExt;
use hyper::{Request, body::Incoming, header::ACCEPT};
use serde::{Deserialize, de::IgnoredAny};
use serde_json::json;
use tokio::time::{sleep, timeout};

use super::{
    Options,
    report::Report,
    stage::{Keyed, States, key},
};
use crate::{
    caller::Gateways,
    cluster::MEMBERS,
    connect::Http1,
    figure::Figure,
    hub::{Connection, Containers, PATIENCE, RECEIVER},
    scale::{Times, make_room},
    spread::grouped,
};

const GOAL_P99_MS: f64 = 20.0;
const GOAL_MIB: f64 = 100.0;

/// The pause before a request, in which the handler begins to wait for it.
const IDLE: Duration = Duration::from_millis(2);

/// The managers, counted from the leader.
const ROLES: [&str; MEMBERS] = ["the leader", "the callers' manager", "the agent's manager"];

#[derive(Deserialize)]
struct Delivery {
    number: u64,
    attempt: u32,
    version: u64,
}

/// A request whose handler is running.
struct Stream {
    key: usize,
    delivery: Delivery,
    body: Incoming,
    _connection: Http1,
}

/// Both ends of the requests: the callers, and the agent's only replica.
struct Chat<'a> {
    agent: Keyed<'a>,
    states: States,
    handler: Connection,
    gateways: Gateways,
    member: usize,
}

/// The text of a chunk. No such text contains another.
fn chunk(key: usize, index: usize) -> String {
    format!("chunk {index} for key {key}.")
}

/// Reads a stream until `expected` has arrived.
async fn expect(body: &mut Incoming, expected: &str) -> Result<()> {
    let mut text = String::new();
    while !text.contains(expected) {
        let frame = timeout(PATIENCE, body.frame()).await.ok().flatten();
        let frame = frame.with_context(|| format!("a stream has {text:?} instead of {expected:?}"))??;
        text.push_str(&String::from_utf8_lossy(&frame.into_data().unwrap_or_default()));
    }
    Ok(())
}

async fn write(handler: &mut Connection, delivery: &Delivery, key: usize, index: usize) -> Result<()> {
    let output = json!({"number": delivery.number, "attempt": delivery.attempt, "index": index, "chunks": [chunk(key, index)]});
    handler.call::<IgnoredAny>("output", &output).await.map(drop)
}

impl<'a> Chat<'a> {
    async fn start(containers: &'a Containers, options: &Options) -> Result<Self> {
        let gateways = Gateways::of(&containers.cluster.target).await?;
        let fields = json!({"expose": {"protocol": "keys", "timeout_seconds": 600}});
        let agent = Keyed::deploy_with(containers, 1, fields).await?;
        Ok(Self {
            handler: agent.replicas[0].connect().await?,
            agent,
            states: States::new(options.state_bytes),
            gateways,
            member: (containers.leader + 1) % MEMBERS,
        })
    }

    /// Makes a request whose handler writes a chunk immediately. Returns the time from the `POST` until that chunk has arrived.
    async fn open(&mut self, number: usize) -> Result<(Stream, Duration)> {
        #[derive(Deserialize)]
        struct Received {
            messages: Vec<Delivery>,
        }
        let mut connection = self.gateways.endpoints[self.member].open_http1().await?;
        let call = async {
            let request =
                Request::post(format!("/{RECEIVER}/{}", key(number))).header(ACCEPT, "text/event-stream");
            sleep(IDLE).await;
            let began = Instant::now();
            let mut body = self.gateways.send(&mut connection, request, "hello").await?;
            expect(&mut body, &chunk(number, 0)).await?;
            anyhow::Ok((body, began.elapsed()))
        };
        let handle = async {
            let mut received: Received = self
                .handler
                .call("receive", &json!({"max": 1, "wait_seconds": 30}))
                .await?;
            let delivery = received
                .messages
                .pop()
                .context("a request did not reach its handler")?;
            write(&mut self.handler, &delivery, number, 0).await?;
            anyhow::Ok(delivery)
        };
        let ((body, took), delivery) = tokio::try_join!(call, handle)?;
        Ok((
            Stream {
                key: number,
                delivery,
                body,
                _connection: connection,
            },
            took,
        ))
    }

    /// Commits a state and a reply, and checks that the reply arrives.
    async fn finish(&mut self, mut stream: Stream) -> Result<()> {
        let reply = format!("reply for key {}.", stream.key);
        let commit = json!({
            "key": key(stream.key), "if_version": stream.delivery.version, "state": self.states.of(stream.key, 1),
            "send": [{"to": format!("reply:{}", stream.delivery.number), "text": reply}],
        });
        self.handler.commit(commit).await?;
        expect(&mut stream.body, &reply).await
    }

    async fn read_back(&self, keys: usize) -> Result<()> {
        self.agent
            .read_back(keys, |number| self.states.of(number, 1))
            .await
    }
}

/// Makes one request at a time. The handler does no work, so all of the time is overhead.
pub async fn first_output(containers: &Containers, options: &Options, report: &mut Report) -> Result<()> {
    let (mut chat, count) = (Chat::start(containers, options).await?, options.requests);
    chat.agent.create(count, &chat.states, &report.progress).await?;
    let name = "POST to an idle key → its first partial output";
    let times = report
        .phase(containers, name, async |progress| {
            let mut times = Vec::with_capacity(count);
            for number in 0..count {
                progress.counting(name, number, count);
                let (stream, took) = chat.open(number).await?;
                times.push(took);
                chat.finish(stream).await?;
            }
            Times::of(times).context("no request was made")
        })
        .await?;
    report.add_times(name, times, GOAL_P99_MS);
    chat.read_back(count).await
}

/// Opens all streams, and passes chunks through each in turn. Reports the largest growth of each manager's resident memory.
pub async fn streams(containers: &Containers, options: &Options, report: &mut Report) -> Result<()> {
    // A manager keeps up to 2,048 files for itself, and allows its gateway a connection for every six of the others.
    let files = 6 * options.requests + 2048;
    ensure!(
        make_room(files).is_ok(),
        "the gateway needs over {files} open files and ports: raise `ulimit -Hn`, or lower --requests"
    );
    let (mut chat, count) = (Chat::start(containers, options).await?, options.requests);
    let resident = |offset: usize| {
        containers
            .cluster
            .process((containers.leader + offset) % MEMBERS)
            .memory()
            .resident
    };
    let before: [u64; MEMBERS] = std::array::from_fn(resident);
    let (name, mut peaks) = (format!("{} open streams to keys", grouped(count as f64)), before);
    let mut streams = Vec::with_capacity(count);
    report
        .phase(containers, &name, async |progress| {
            for number in 0..count {
                progress.counting(&name, number, count);
                streams.push(chat.open(number).await?.0);
            }
            let (began, mut index) = (Instant::now(), 0);
            while index == 0 || began.elapsed() < options.duration() {
                index += 1;
                for stream in &mut streams {
                    write(&mut chat.handler, &stream.delivery, stream.key, index).await?;
                    expect(&mut stream.body, &chunk(stream.key, index)).await?;
                }
                peaks = std::array::from_fn(|offset| peaks[offset].max(resident(offset)));
            }
            Ok(())
        })
        .await?;
    for stream in streams {
        chat.finish(stream).await?;
    }
    for (offset, role) in ROLES.into_iter().enumerate() {
        let figure = Figure::new(format!("{name}: added memory of {role}"), "MiB", Some(GOAL_MIB));
        report
            .figures
            .push(figure.with((peaks[offset] - before[offset]) as f64 / f64::from(1 << 20)));
    }
    chat.read_back(count).await
}
