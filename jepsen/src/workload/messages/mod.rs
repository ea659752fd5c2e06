//! Durable messages through the public API: the workloads `mailbox`, `topic`, `request` and `backlog`.
//!
//! Each has three inboxes, and each inbox has one reader. A client whose call has no answer goes on at the next manager. In the
//! end senders have their last messages decided, readers empty their inboxes, and what remains is read through every manager.

mod backlog;
mod inbox;
mod reader;
mod request;
mod series;

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use async_trait::async_trait;
use futures::future::join_all;
use tokio::sync::Mutex;
use tokio::time::{sleep, timeout};

use quorate_client::ClientError;
use quorate_model::hub::{Address, NewMessage};

use self::backlog::{DelayedSender, Restarter};
use self::inbox::Inbox;
use self::reader::{Manners, Reader};
use self::request::{Requester, Responder};
use self::series::Sender;
use super::attempt::Outcome;
use super::client::{Ask, PATIENCE, WorkloadClient, managers, read_at_the_end};
use super::{Workload, WorkloadContext};
use crate::checker::{self, Verdict};
use crate::history::{History, Notes, OpKind};

pub const BACKLOG: &str = "backlog";
const MAILBOX: &str = "mailbox";
const TOPIC: &str = "topic";
const REQUEST: &str = "request";

/// The attempts of a message in `mailbox`, where some are to die.
const FEW_ATTEMPTS: u32 = 3;
/// The same elsewhere. No fault lasts for so many deadlines.
const MANY_ATTEMPTS: u32 = 1000;

/// The pause before a call that has to succeed is made again.
const AGAIN: Duration = Duration::from_millis(100);

/// A sender or a reader. It remembers what is undecided, so it may be interrupted anywhere.
#[async_trait]
trait Actor: Send {
    /// What it does at its turn.
    async fn step(&mut self, client: &mut WorkloadClient);

    /// One step towards its end, after the faults; whether it has got there.
    async fn finish(&mut self, client: &mut WorkloadClient) -> bool;
}

/// One of these workloads.
pub struct Messages {
    name: &'static str,
    inboxes: Vec<Inbox>,
    senders: Mutex<Vec<Box<dyn Actor>>>,
    readers: Mutex<Vec<Box<dyn Actor>>>,
    /// Whether all inboxes were made. Nothing is sent before.
    is_open: AtomicBool,
}

impl Messages {
    fn new(
        name: &'static str,
        inboxes: Vec<Inbox>,
        senders: Vec<Box<dyn Actor>>,
        reader: fn(Inbox) -> Box<dyn Actor>,
    ) -> Self {
        Self {
            name,
            senders: Mutex::new(senders),
            readers: Mutex::new(inboxes.iter().cloned().map(reader).collect()),
            inboxes,
            is_open: AtomicBool::new(false),
        }
    }

    /// Two series go to each inbox, and its reader lets some messages die.
    pub fn mailbox() -> Self {
        let inboxes = ["m0", "m1", "m2"].map(|name| Inbox::new(name, &[], FEW_ATTEMPTS));
        let senders = two_for_each(&inboxes, |series, inbox| {
            Box::new(Sender::new(series, inbox.address()))
        });
        Self::new(MAILBOX, inboxes.into(), senders, |inbox| {
            Box::new(Reader::new(inbox, Manners::Deadly))
        })
    }

    /// Three series go to topics, which each inbox subscribes to in other words. The last one does so twice.
    pub fn topic() -> Self {
        let inboxes = vec![
            Inbox::new("t0", &["news.>"], MANY_ATTEMPTS),
            Inbox::new("t1", &["news.a", "news.b", "news.c"], MANY_ATTEMPTS),
            Inbox::new("t2", &["news.*", "news.>"], MANY_ATTEMPTS),
        ];
        let senders = ["a", "b", "c"].map(|series| -> Box<dyn Actor> {
            let topic = format!("news.{series}").parse().expect("it is a topic");
            Box::new(Sender::new(series.to_owned(), Address::Topic(topic)))
        });
        Self::new(TOPIC, inboxes, senders.into(), |inbox| {
            Box::new(Reader::new(inbox, Manners::Fickle))
        })
    }

    /// Two requesters ask the responder of each inbox.
    pub fn request() -> Self {
        let inboxes = ["q0", "q1", "q2"].map(|name| Inbox::new(name, &[], MANY_ATTEMPTS));
        let senders = two_for_each(&inboxes, |series, inbox| {
            Box::new(Requester::new(series, inbox.clone()))
        });
        Self::new(REQUEST, inboxes.into(), senders, |inbox| {
            Box::new(Responder::new(inbox))
        })
    }

    /// Small and large messages wait in each inbox, while two agents get new epochs.
    pub fn backlog() -> Self {
        let inboxes = ["b0", "b1", "b2"].map(|name| Inbox::new(name, &[], MANY_ATTEMPTS));
        let mut senders = two_for_each(&inboxes, |series, inbox| {
            Box::new(DelayedSender::new(series, inbox.clone()))
        });
        senders.push(Box::new(Restarter::new("backlog-exclusive", "exclusive")));
        senders.push(Box::new(Restarter::new("backlog-any", "at_least_once")));
        Self::new(BACKLOG, inboxes.into(), senders, |inbox| {
            Box::new(Reader::new(inbox, Manners::Fickle))
        })
    }

    /// Makes clients by their numbers.
    fn clients(&self, ctx: &WorkloadContext) -> Option<impl Fn(usize) -> WorkloadClient + use<>> {
        let (ctx, name) = (ctx.clone(), self.name);
        let managers = managers(&ctx.endpoints)
            .inspect_err(|error| eprintln!("error: the clients of `{name}` can't be set up: {error}"));
        let managers = Arc::new(managers.ok().filter(|all| !all.is_empty())?);
        Some(move |number| WorkloadClient::new(&ctx, name, &managers, number))
    }
}

fn two_for_each(inboxes: &[Inbox], sender: fn(String, &Inbox) -> Box<dyn Actor>) -> Vec<Box<dyn Actor>> {
    let two = |inbox: &Inbox| ["a", "b"].map(|which| sender(format!("{}{which}", inbox.name), inbox));
    inboxes.iter().flat_map(two).collect()
}

/// A message whose payload is its id.
fn message(to: Address, id: &str, series: Option<&str>) -> NewMessage {
    NewMessage {
        id: Some(id.into()),
        text: Some(id.to_owned()),
        key: series.map(Into::into),
        ..NewMessage::to(to)
    }
}

/// Makes one call, and records its answer as `told` words it. Without one the client turns to the next manager.
async fn call<T>(
    client: &mut WorkloadClient,
    ask: Ask<'_>,
    answer: impl Future<Output = Result<T, ClientError>>,
    told: impl FnOnce(&T) -> serde_json::Value,
) -> Option<T> {
    let (mut answered, is_receive) = (None, ask.f == "receive");
    let outcome = async {
        // The client of the product gives a call that waits much longer.
        let late = |_| Err(ClientError::Unknown("no answer came in time".to_owned()));
        match timeout(PATIENCE, answer).await.unwrap_or_else(late) {
            Ok(answer) => Outcome::ok(Some(told(answered.insert(answer))), Notes::default()),
            // A receive may have acknowledged before it is refused.
            Err(error @ ClientError::Refused(_)) if is_receive => Outcome {
                kind: OpKind::Info,
                ..Outcome::of_write(&error)
            },
            Err(error) => Outcome::of_write(&error),
        }
    };
    client.call(ask, outcome).await;
    if answered.is_none() {
        client.turn_to_next();
    }
    answered
}

async fn finish_all(
    actors: &Mutex<Vec<Box<dyn Actor>>>,
    client_of: &(impl Fn(usize) -> WorkloadClient + Sync),
) {
    let mut actors = actors.lock().await;
    let mut each = Vec::new();
    for (number, actor) in actors.iter_mut().enumerate() {
        let mut client = client_of(number);
        each.push(async move {
            while !actor.finish(&mut client).await {
                sleep(AGAIN).await;
            }
        });
    }
    join_all(each).await;
}

#[async_trait]
impl Workload for Messages {
    fn name(&self) -> &'static str {
        self.name
    }

    async fn run(&self, ctx: WorkloadContext) {
        let Some(client_of) = self.clients(&ctx) else {
            return;
        };
        let (mut senders, mut readers) = (self.senders.lock().await, self.readers.lock().await);
        let work = async {
            let mut client = client_of(0);
            for inbox in &self.inboxes {
                while !inbox.put(&mut client).await {
                    sleep(AGAIN).await;
                }
            }
            self.is_open.store(true, Ordering::Relaxed);
            let mut each = Vec::new();
            for (number, actor) in senders.iter_mut().chain(readers.iter_mut()).enumerate() {
                let (mut client, pace) = (client_of(number), &ctx.pace);
                each.push(async move {
                    loop {
                        pace.turn().await;
                        actor.step(&mut client).await;
                    }
                });
            }
            join_all(each).await;
        };
        // Calls that wait are given up, so that they do not make the run longer.
        ctx.stop.run_until_cancelled(work).await;
    }

    async fn final_reads(&self, ctx: WorkloadContext) {
        let Some(client_of) = self
            .clients(&ctx)
            .filter(|_| self.is_open.load(Ordering::Relaxed))
        else {
            return;
        };
        let work = async {
            finish_all(&self.senders, &client_of).await;
            finish_all(&self.readers, &client_of).await;
        };
        ctx.stop.run_until_cancelled(work).await;
        read_at_the_end(&ctx, self.name, &self.inboxes).await;
    }

    fn check(&self, history: &History) -> Vec<Verdict> {
        let name = self.name;
        let (needed, verdicts) = match name {
            MAILBOX => (
                ["send", "receive"],
                checker::mailbox::check(history, name, FEW_ATTEMPTS),
            ),
            TOPIC => (
                ["send", "receive"],
                checker::mailbox::check(history, name, MANY_ATTEMPTS),
            ),
            BACKLOG => (["send", "receive"], checker::backlog::check(history, name)),
            _ => (["request", "reply"], checker::request::check(history, name)),
        };
        // What is sent to a topic has no key, and is read in the inboxes.
        let keyed = history.ops.iter().filter(|op| op.is_of(name) && op.key.is_some());
        let last = checker::last::check(
            &History {
                ops: keyed.cloned().collect(),
            },
            name,
        );
        [
            vec![checker::enough::check(history, name, &needed)],
            verdicts,
            vec![last],
        ]
        .concat()
    }
}
