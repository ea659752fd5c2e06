//! The snapshot form of the state: a section with its single numbers and texts, and one for each of its [`PARTS`].
//!
//! Whatever can be computed from the tables is not in it.

use std::{
    io::{self, Read, Write},
    sync::Arc,
    thread,
};

use serde::{Deserialize, Serialize};

use super::{
    parallel::Job,
    sections::{Reader, SnapshotError, Writer},
    touched::TableRevisions,
};
use crate::{
    PARTS, State,
    model::{ManagerId, ObjectKind, PlacementId, Revision, Tables, Timestamp, named::named},
};

/// The single numbers and texts.
#[derive(Debug, Default, Serialize, Deserialize)]
#[serde(remote = "Self")]
struct Head {
    revision: Revision,
    term: u64,
    /// The last change of anything but configs.
    objects: Revision,
    now: Timestamp,
    #[serde(default)]
    cluster_id: String,
    #[serde(default)]
    cluster_version: u16,
    next_manager: ManagerId,
    next_placement: PlacementId,
    config_bytes: u64,
}

named!(Head, omit & ["cluster_id", "cluster_version"]);

impl State {
    /// Writes the snapshot form. Equal states give equal bytes.
    ///
    /// # Errors
    /// Whatever the writer returns.
    pub fn write_to(&self, out: &mut dyn Write) -> io::Result<()> {
        let head = Head {
            revision: self.revision,
            term: self.term,
            objects: self.tables.of(Tables::OBJECTS),
            now: self.now,
            cluster_id: self.cluster_id.clone(),
            cluster_version: self.cluster_version,
            next_manager: self.next_manager,
            next_placement: self.next_placement,
            config_bytes: self.config_bytes,
        };
        let mut out = Writer::new(out);
        out.section("head", 1, true, &head)?;
        PARTS.iter().try_for_each(|part| (part.write)(self, &mut out))?;
        out.end()
    }

    /// Reads the snapshot form and rebuilds the indexes.
    ///
    /// # Errors
    /// When the bytes are not a state that this version knows.
    pub fn read_from(from: impl Read) -> Result<Self, SnapshotError> {
        let mut state = Self::default();
        let mut sections = Reader::new(from);
        thread::scope(|scope| {
            let mut parts = Vec::new();
            while let Some(section) = sections.next()? {
                if section.name() == "head" {
                    state.set_head(section.value(1)?);
                } else if let Some(part) = PARTS.iter().find(|part| part.section == section.name()) {
                    let (is_large, section) = (section.is_large(), Arc::new(section));
                    parts.push(Job::start(scope, is_large, move || (part.read)(&section)));
                } else {
                    section.pass_over()?;
                }
            }
            parts
                .into_iter()
                .try_for_each(|part| part.join().map(|set| set(&mut state)))
        })?;
        sections.had("head")?;
        planted!(DropDedupOnSnapshot => state.answers = super::idempotency::IdempotencyCache::default(););
        planted!(InlineDeltaNotInSnapshot => state.inline_deltas.clear(););
        state.index = state.compute_index();
        Ok(state)
    }

    /// The cluster version of a snapshot, from its beginning alone.
    ///
    /// # Errors
    /// When it does not begin as snapshots do.
    pub fn version_of(from: impl Read) -> Result<u16, SnapshotError> {
        match Reader::new(from).next()? {
            Some(first) if first.name() == "head" => Ok(first.value::<Head>(1)?.cluster_version),
            _ => Err(SnapshotError::Count("head".into())),
        }
    }

    fn set_head(&mut self, head: Head) {
        self.revision = head.revision;
        self.term = head.term;
        self.tables = TableRevisions::all(head.objects);
        self.tables.note(Tables::of(&[ObjectKind::Config]), head.revision);
        self.now = head.now;
        self.cluster_id = head.cluster_id;
        self.cluster_version = head.cluster_version;
        self.next_manager = head.next_manager;
        self.next_placement = head.next_placement;
        self.config_bytes = head.config_bytes;
    }
}
