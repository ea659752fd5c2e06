//! The sending and the receiving agents.

use std::path::Path;

use anyhow::Result;

use super::{
    agent::{Agent, Connection, RECEIVER, Sender},
    containers::{Containers, RECEIVING, SENDING},
};
use crate::cluster::RunDir;

pub struct Stage {
    pub containers: Containers,
    /// There are two, because 64 senders would take the last connection that one agent may have.
    pub senders: [Agent; 2],
    pub receiver: Agent,
}

impl Stage {
    /// Starts everything on fresh data, and waits until the agents run.
    pub async fn start(binary: &Path, dir: RunDir) -> Result<Self> {
        let containers = Containers::start(binary, dir).await?;
        let senders = [
            containers.deploy("bench-sender-1", SENDING).await?,
            containers.deploy("bench-sender-2", SENDING).await?,
        ];
        let receiver = containers.deploy(RECEIVER, RECEIVING).await?;
        Ok(Self {
            containers,
            senders,
            receiver,
        })
    }

    /// So many senders, and the receiver.
    pub async fn ends(&self, senders: usize, transient: bool) -> Result<(Vec<Sender>, Connection)> {
        let mut sources = Vec::with_capacity(senders);
        for agent in self.senders.iter().cycle().take(senders) {
            let connection = agent.connect().await?;
            sources.push(Sender {
                connection,
                transient,
            });
        }
        Ok((sources, self.receiver.connect().await?))
    }
}
