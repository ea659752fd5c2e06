//! An optional Redis cache of the cluster state.
//!
//! The leader writes a projection (a partial copy) of the state to Redis, so that other programs can read it without calling a
//! manager. Any manager serves `?consistency=cached` reads from it. Redis is only a copy, and no decision is based on it.
//! If Redis is down, slow, flushed or corrupt, all other responses are unaffected.
//!
//! # Key layout
//!
//! Each key starts with `<prefix>:<cluster id>:`, by default `quorate:<cluster id>:`. `GET /api/v1/cluster/status` returns
//! the id. The key names are stable. A revision is a Raft log index, an engine is a Docker Engine,
//! and the hub is the message broker.
//!
//! | key | type | content |
//! |---|---|---|
//! | `meta` | hash | the watermark: `revision`, up to which all changes are written; `time`, when that was last confirmed, in ms since the Unix epoch by Redis's clock (refreshed every second); `cluster`; `manager`, which wrote it; and the fields that guard writes: `writer`, the id of the only writer that may write; `floor`, the revision of the latest write, below which writes are rejected; `count:<kind>`, the expected size of that kind's sorted set (such as `count:agent`), to detect changes by other clients |
//! | `container:<id>`, `agent:<id>`, `engine:<id>` | hash | `json`: the object exactly as `GET /api/v1/…` returns it; `revision` of the state that it was written from; `member`, its entry in the sorted set; `stamp`, the revision in 20 digits |
//! | `placement:<agent id>` | hash | the same fields for an agent's placement (its assignment to a container); absent if the agent is not placed |
//! | `containers`, `engines` | sorted set | all scores 0; members `<id as 16 hex digits> <id>`, so `ZRANGEBYLEX` returns them in the API's order |
//! | `agents`, `placements` | sorted set | the same, with members `<name> <agent id>` |
//! | `health` | hash | `json`: the cluster's health as the leader sees it; `revision` |
//! | `topology` | hash | `json`: the managers, engines, networks, containers and agents and their connections, as recorded in the cluster state (no live round-trip times); `revision` |
//! | `hub` | hash | `json`: the response of `GET /api/v1/hub/stats`; `revision`, which also applies to `mailboxes` |
//! | `mailboxes` | hash | one field per mailbox: its name is the mailbox's hub address (such as `inbox:ops`), and its value is the mailbox as `GET /api/v1/hub/mailboxes` returns it; a new version is built in `mailboxes-next` |
//! | `changes` | channel | one message per change: `{"kind":"agent","id":"a-…","revision":7,"removed":false}`; the kind `all`, without an id, means that a writer has started and everything must be read again |
//!
//! A reader gets a key's `json` field (`HGET quorate:<id>:agent:a-… json`) or iterates over a sorted set. The data is incomplete
//! while `meta` has no `revision`. Individual objects may be newer than the watermark, but never older. Only `topology`, `hub`
//! and `mailboxes` lag behind it, by about a second. Messages on `changes` are hints and may be lost, like all Redis pub/sub
//! messages; `revision` is authoritative. Only managers may write under the prefix: other writes are overwritten or removed.
//! The cache is designed for a single Redis server or a primary with replicas. Keys are not sharded across a Redis Cluster.
//!
//! # Guarantees
//!
//! - Older data never overwrites newer data, and a removed object never reappears, even if a deposed leader still writes.
//! - The projection holds one version of the state and one batch in memory. If Redis is slow, it skips versions.
//! - The cache is rebuilt after Redis is flushed, restarted or corrupted. A periodic sweep finds changes by other clients.
//! - A cached read has a short timeout, and reports the source of its response.
//!
//! Configs, tokens and secrets of any kind are never written to Redis.

mod items;
mod keys;
mod lead;
mod link;
mod metrics;
mod projection;
mod reader;
mod replies;
mod stats;
mod writer;

#[cfg(test)]
mod tests;

use std::sync::Arc;

use tokio::{sync::watch, task::JoinSet};
use tokio_util::sync::CancellationToken;

pub use self::{
    items::Shapes,
    keys::order_of,
    link::{Settings, SettingsError},
    metrics::fell_back,
    reader::{Found, Miss, Reader},
};
use self::{lead::Leading, link::Link, metrics::CacheMetrics};
use crate::{consensus::Consensus, model::Revision, task::SpawnBoxed};

/// How the projection of one manager stands.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub enum Phase {
    /// Another manager leads, or none.
    #[default]
    Following,
    /// It begins.
    Connecting,
    /// Everything is being written.
    Filling,
    /// Redis shows the cluster.
    Current,
    /// Redis can't be reached or does not answer.
    Down,
}

impl Phase {
    /// Returns the phase's name.
    pub fn as_str(self) -> &'static str {
        match self {
            Self::Following => "following",
            Self::Connecting => "connecting",
            Self::Filling => "filling",
            Self::Current => "current",
            Self::Down => "down",
        }
    }
}

/// How far the projection of one manager is.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Progress {
    /// What it does.
    pub phase: Phase,
    /// What Redis is known to show.
    pub revision: Option<Revision>,
    /// Why it is not current.
    pub detail: String,
}

/// The tasks of one manager.
#[derive(Debug)]
pub struct Cache {
    reader: Reader,
    tasks: JoinSet<()>,
}

impl Cache {
    /// Begins to project whenever this manager leads, and to read, until `shutdown`.
    ///
    /// # Errors
    /// [`SettingsError`]. That Redis can't be reached is none.
    pub fn start(
        settings: Settings,
        consensus: Consensus,
        shapes: Arc<dyn Shapes>,
        shutdown: CancellationToken,
    ) -> Result<Self, SettingsError> {
        let link = Link::new(&settings)?;
        let metrics = CacheMetrics::new();
        let (progress, watched) = watch::channel(Progress::default());
        let reader = Reader::new(&settings, watched);
        let keep = reader.clone().keep(link.clone(), metrics.clone());
        let leading = Leading {
            consensus,
            link,
            settings,
            shapes,
            metrics,
            progress,
        };
        let mut tasks = JoinSet::new();
        let end = shutdown.clone();
        tasks.spawn_boxed(async move {
            end.run_until_cancelled(keep).await;
        });
        tasks.spawn_boxed(async move {
            shutdown.run_until_cancelled(leading.run()).await;
        });
        Ok(Self { reader, tasks })
    }

    /// Where cached reads ask.
    pub fn reader(&self) -> Reader {
        self.reader.clone()
    }

    /// Waits until the tasks have ended after the shutdown.
    pub async fn stopped(mut self) {
        while let Some(ended) = self.tasks.join_next().await {
            if let Err(error) = ended {
                tracing::error!(%error, "a cache task panicked");
            }
        }
    }
}
