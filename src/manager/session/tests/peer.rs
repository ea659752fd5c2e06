//! One connection to the session port, from the runner's side.

use std::{collections::BTreeMap, sync::Arc};

use tokio::{
    io::{ReadHalf, WriteHalf, split},
    net::TcpStream,
    time::timeout,
};
use tokio_rustls::client::TlsStream;

use super::WAIT;
use crate::{
    model::{
        AgentId, AgentSpec, ContainerId, Generation, Revision,
        session::{Assignment, FromManager, FromRunner, MAX_FRAME_BYTES, PROTOCOL},
    },
    wire::{FramedReader, FramedWriter},
};

/// One connection, from the runner's side.
pub(super) struct Peer {
    pub reader: FramedReader<ReadHalf<TlsStream<TcpStream>>>,
    pub writer: FramedWriter<WriteHalf<TlsStream<TcpStream>>>,
    /// What came of specs.
    pub specs: BTreeMap<(AgentId, Generation), Arc<AgentSpec>>,
    /// The last whole list.
    list: Vec<Assignment>,
}

impl Peer {
    pub fn over(stream: TlsStream<TcpStream>) -> Self {
        let (read, write) = split(stream);
        Self {
            reader: FramedReader::new(read, MAX_FRAME_BYTES),
            writer: FramedWriter::new(write, MAX_FRAME_BYTES),
            specs: BTreeMap::new(),
            list: Vec::new(),
        }
    }

    pub async fn send(&mut self, frame: FromRunner) {
        self.writer.send(&frame).await.unwrap();
    }

    /// The next frame that is no echo; `None` where the manager closed.
    pub async fn try_read(&mut self) -> Option<FromManager> {
        loop {
            let frame = timeout(WAIT, self.reader.read())
                .await
                .expect("the manager says nothing");
            match frame.unwrap_or(None) {
                Some(FromManager::Echo { .. }) => {}
                other => return other,
            }
        }
    }

    /// Waits until the manager asks whether this runner lives, as it does from time to time, and tells it.
    pub async fn answer(&mut self) {
        let asked = async {
            loop {
                if let Some(FromManager::Echo { number }) = self.reader.read().await.unwrap() {
                    return number;
                }
            }
        };
        let number = timeout(WAIT, asked).await.expect("nobody asks");
        self.send(FromRunner::Echo { number }).await;
    }

    pub async fn read(&mut self) -> FromManager {
        self.try_read().await.expect("the manager hung up")
    }

    pub async fn welcome(&mut self) -> (ContainerId, Vec<String>, u64) {
        match self.read().await {
            FromManager::Welcome {
                version,
                container,
                managers,
                fence_after_ms,
                ..
            } if PROTOCOL.has(version) => (container, managers, fence_after_ms),
            other => panic!("no welcome: {other:?}"),
        }
    }

    /// The next whole list; what it is to run is in `specs`.
    pub async fn desired(&mut self) -> (Revision, Vec<Assignment>) {
        let mut list = Vec::new();
        loop {
            match self.read().await {
                FromManager::Spec {
                    agent,
                    generation,
                    spec,
                } => {
                    let known = self.specs.insert((agent, generation), spec);
                    assert_eq!(known, None, "sent twice");
                }
                FromManager::Desired {
                    revision,
                    placements,
                    last,
                } => {
                    list.extend(placements);
                    if last {
                        self.list.clone_from(&list);
                        return (revision, list);
                    }
                }
                FromManager::DesiredChanges { revision, changes } => {
                    self.list = changes.apply(self.list.clone());
                    return (revision, self.list.clone());
                }
                other => panic!("no list: {other:?}"),
            }
        }
    }

    /// Reads to the refusal that ends the connection.
    pub async fn refused(&mut self) -> (String, bool) {
        loop {
            if let FromManager::Refused { reason, retry } = self.read().await {
                assert_eq!(self.try_read().await, None, "a refusal is the end");
                return (reason, retry);
            }
        }
    }
}
