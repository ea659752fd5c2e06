//! Reads the log and the snapshot files of `0d13ebb`.
//!
//! ```text
//! snapshot  = magic 8, format u32, index u64, metadata length u32, metadata, state, end magic 8, crc u32
//! log row   = format u8, part u32, parts u32, count u32, chain before u32, chain after u32, crc u32, payload
//! payload   = (length u32, entry)*         a large entry is cut into several rows
//! value row = format u8, crc u32, value
//! ```
//!
//! Integers are little-endian and values are postcard. Raft's types are spelled out here, so that a newer Raft library
//! cannot change how they are read.

use std::{
    collections::{BTreeMap, BTreeSet},
    fs, io,
    path::Path,
};

use serde::{Deserialize, de::DeserializeOwned};

use super::{
    apply::State,
    command::Proposal,
    invalid,
    model::{ManagerId, Member},
};
use quorate_consensus::log_store::{LogDisk, OpenError, SledDisk};
use quorate_model::error_chain;

const SNAPSHOT_START: &[u8] = b"QRSNAPSH\x06\0\0\0";
const SNAPSHOT_HEAD: usize = 24;
const SNAPSHOT_END: usize = 12;
const ROW_FORMAT: u8 = 2;
const ROW_HEAD: usize = 25;

/// Ordered as Raft compares logs in an election.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Deserialize)]
pub struct LogId {
    pub term: u64,
    pub index: u64,
}

#[derive(Default, Deserialize)]
pub struct Membership {
    /// The voters; two sets during a membership change.
    pub voters: Vec<BTreeSet<ManagerId>>,
    pub members: BTreeMap<ManagerId, Member>,
}

#[derive(Deserialize)]
enum Payload {
    Blank,
    Normal(Box<Proposal>),
    Membership(Membership),
}

/// A manager's state after its last log entry, whether or not it knew that entry to be committed.
#[derive(Default)]
pub struct Replayed {
    pub state: State,
    pub membership: Membership,
    pub last: Option<LogId>,
    /// The term of its vote.
    pub voted: u64,
}

/// The row that is being put together, and what the rows so far have shown.
#[derive(Default)]
struct Scan {
    payload: Vec<u8>,
    /// The checksum of the log up to the previous row, once rows are beyond the snapshot.
    chain: Option<u32>,
    votes: u64,
    committed: Option<LogId>,
}

impl Replayed {
    /// Reads the newest snapshot in `snapshots`, and applies the log in `log`. Opening a log writes to it, so `log`
    /// must be a copy.
    pub fn read(snapshots: &Path, log: &Path) -> io::Result<Self> {
        let mut this = Self::from_snapshot(snapshots)?;
        let disk = SledDisk::open(log).map_err(|error| match error {
            // Its own message is about the copy, and advises a manager.
            OpenError::Damaged { source, .. } => invalid(format!("the log is damaged: {source}")),
            other => io::Error::other(error_chain(&other)),
        })?;
        let (votes, durable): (u64, Option<LogId>) = decode(&disk.read_mark()?, "the watermark")?;
        let (mut scan, mut outcome) = (Scan::default(), Ok(()));
        disk.scan(&mut |key, row| {
            outcome = match key.strip_prefix(b"l|") {
                Some(_) => this.log_row(&mut scan, key, row),
                None => this.value_row(&mut scan, key, row),
            };
            outcome.is_ok()
        })?;
        outcome?;
        if scan.votes < votes || this.last < durable.max(scan.committed) {
            return Err(invalid("the end of the log is missing"));
        }
        Ok(this)
    }

    fn from_snapshot(dir: &Path) -> io::Result<Self> {
        let mut newest = None;
        for entry in fs::read_dir(dir)? {
            let path = entry?.path();
            let name = path.file_name().and_then(|name| name.to_str());
            let index = name.and_then(|name| name.strip_prefix("snapshot-")?.parse::<u64>().ok());
            newest = newest.max(index.map(|index| (index, path)));
        }
        let Some((_, path)) = newest else {
            return Ok(Self::default());
        };
        let (bytes, name) = (fs::read(&path)?, path.display().to_string());
        if bytes.len() < SNAPSHOT_HEAD + SNAPSHOT_END || !bytes.starts_with(SNAPSHOT_START) {
            return Err(invalid(format!("{name} is not a snapshot of release 0d13ebb")));
        }
        let (summed, sum) = bytes.split_at(bytes.len() - 4);
        let body = &bytes[SNAPSHOT_HEAD..bytes.len() - SNAPSHOT_END];
        let parts = body.split_at_checked(u32_at(&bytes, 20) as usize);
        let Some((meta, state)) = parts.filter(|_| crc(0, summed) == u32_at(sum, 0)) else {
            return Err(invalid(format!("{name} fails its checksum")));
        };
        let (last, _, membership): (_, Option<LogId>, _) = decode(meta, &name)?;
        Ok(Self {
            state: decode::<State>(state, &name)?.indexed(),
            membership,
            last,
            voted: 0,
        })
    }

    fn log_row(&mut self, scan: &mut Scan, key: &[u8], row: &[u8]) -> io::Result<()> {
        let (head, payload) = row.split_at_checked(ROW_HEAD).ok_or_else(bad_row)?;
        let [part, parts, count, before, after, sum] = [1, 5, 9, 13, 17, 21].map(|at| u32_at(head, at));
        check_row(key, &head[..21], sum, head[0])?;
        let first = key[2..].first_chunk().ok_or_else(bad_row)?;
        if u64::from_be_bytes(*first).saturating_add(count.into()) <= self.next() {
            // The snapshot covers this row. Its neighbours may have been purged already.
            return Ok(());
        }
        if crc(before, payload) != after || scan.chain.replace(after).is_some_and(|chain| chain != before) {
            return Err(bad_row());
        }
        scan.payload.extend_from_slice(payload);
        if part + 1 < parts {
            return Ok(());
        }
        let entries = std::mem::take(&mut scan.payload);
        let mut rest = entries.as_slice();
        while let Some((length, tail)) = rest.split_first_chunk() {
            let cut = tail.split_at_checked(u32::from_le_bytes(*length) as usize);
            let (entry, tail) = cut.ok_or_else(bad_row)?;
            self.apply(decode(entry, "a log entry")?)?;
            rest = tail;
        }
        Ok(())
    }

    fn value_row(&mut self, scan: &mut Scan, key: &[u8], row: &[u8]) -> io::Result<()> {
        let (head, value) = row.split_at_checked(5).ok_or_else(bad_row)?;
        check_row(key, value, u32_at(head, 1), head[0])?;
        match key {
            // The rest of the vote says whom it was for.
            b"m|vote" => (scan.votes, self.voted) = decode(value, "the vote")?,
            b"m|committed" => scan.committed = decode(value, "the commit index")?,
            b"m|purged" => {}
            _ => return Err(invalid("the log has a row with an unknown key")),
        }
        Ok(())
    }

    fn next(&self) -> u64 {
        self.last.map_or(0, |last| last.index + 1)
    }

    fn apply(&mut self, (id, payload): (LogId, Payload)) -> io::Result<()> {
        let next = self.next();
        if id.index < next {
            return Ok(());
        }
        if id.index > next {
            return Err(invalid(format!(
                "entry {next} is neither in the log nor in a snapshot"
            )));
        }
        self.last = Some(id);
        (self.state.revision, self.state.term) = (id.index, id.term);
        match payload {
            Payload::Blank => {}
            Payload::Normal(proposal) => self.state.apply(*proposal),
            Payload::Membership(membership) => self.membership = membership,
        }
        Ok(())
    }
}

fn check_row(key: &[u8], bytes: &[u8], sum: u32, format: u8) -> io::Result<()> {
    if crc(crc(0, key), bytes) != sum {
        return Err(bad_row());
    }
    if format != ROW_FORMAT {
        return Err(invalid(format!(
            "the log has format {format}, which belongs to another release"
        )));
    }
    Ok(())
}

fn bad_row() -> io::Error {
    invalid("a row of the log fails its checksum")
}

fn decode<T: DeserializeOwned>(bytes: &[u8], what: &str) -> io::Result<T> {
    postcard::from_bytes(bytes).map_err(|error| invalid(format!("cannot decode {what}: {error}")))
}

fn crc(initial: u32, bytes: &[u8]) -> u32 {
    let mut crc = crc32fast::Hasher::new_with_initial(initial);
    crc.update(bytes);
    crc.finalize()
}

fn u32_at(bytes: &[u8], at: usize) -> u32 {
    u32::from_le_bytes([bytes[at], bytes[at + 1], bytes[at + 2], bytes[at + 3]])
}
