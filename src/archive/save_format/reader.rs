//! Reads a save: replays its headers, and fetches and verifies its blocks.

use std::{collections::HashMap, io, ops::Range, pin::Pin, sync::Arc};

use super::{
    BlockId, HOLE, Header, Tree, block_id,
    export::PART_BYTES,
    invalid,
    segment::{PREFIX_BYTES, block_count},
};
use crate::{
    model::save::{MAX_RANGES, MAX_SEGMENT_BYTES, SegmentRange, SegmentRead},
    task::run_blocking,
};

/// The most blocks in the segments of one save, including unused ones. A save at both limits uses 1.7 million.
const MAX_BLOCKS: usize = 7_000_000;

/// The segments of one save.
pub trait Source: Send {
    /// The size of each segment.
    fn sizes(&self) -> Vec<u32>;

    /// Returns exactly the requested bytes, concatenated.
    fn read(
        &mut self,
        request: SegmentRead,
    ) -> Pin<Box<dyn Future<Output = io::Result<Vec<u8>>> + Send + '_>>;
}

/// At most [`MAX_SEGMENT_BYTES`], with gaps that are to be filled with blocks.
#[derive(Debug, Default)]
pub struct Template {
    len: usize,
    literals: Vec<(usize, Vec<u8>)>,
    gaps: Vec<(BlockId, Range<usize>)>,
}

impl Template {
    /// The consecutive parts of a list of blocks, each with its size.
    pub fn of_blocks(mut blocks: impl Iterator<Item = (BlockId, usize)>) -> impl Iterator<Item = Arc<Self>> {
        std::iter::from_fn(move || {
            let mut part = Self::default();
            while part.len < PART_BYTES
                && let Some((id, size)) = blocks.next()
            {
                part.push_block(id, size);
            }
            (part.len > 0).then(|| Arc::new(part))
        })
    }

    pub(super) fn push(&mut self, bytes: &[u8]) {
        self.literals.push((self.len, bytes.into()));
        self.len += bytes.len();
    }

    pub(super) fn push_block(&mut self, id: BlockId, size: usize) {
        self.gaps
            .extend((id != HOLE).then_some((id, self.len..self.len + size)));
        self.len += size;
    }

    pub fn size(&self) -> usize {
        self.len
    }

    /// Returns the bytes. `read` is called for each block, in order.
    pub fn fill(&self, mut read: impl FnMut(&BlockId, &mut [u8]) -> io::Result<()>) -> io::Result<Vec<u8>> {
        let mut bytes = vec![0; self.len];
        for (at, literal) in &self.literals {
            bytes[*at..][..literal.len()].copy_from_slice(literal);
        }
        for (id, gap) in &self.gaps {
            read(id, &mut bytes[gap.clone()])?;
        }
        Ok(bytes)
    }

    fn fill_verified(&self, mut blocks: &[u8]) -> io::Result<Vec<u8>> {
        self.fill(|id, gap| {
            io::Read::read_exact(&mut blocks, gap)?;
            (block_id(gap) == *id)
                .then_some(())
                .ok_or_else(|| invalid("a block fails its checksum"))
        })
    }
}

/// The places of a save's blocks.
#[derive(Debug, Default)]
pub struct Catalog {
    blocks: HashMap<BlockId, SegmentRange>,
    /// For each segment, whether it has changes of the tree.
    pub(super) has_changes: Vec<bool>,
}

impl Catalog {
    /// Reads the headers of all segments.
    ///
    /// # Errors
    /// `InvalidData` if the save is damaged on all managers or is inconsistent; otherwise those of the source.
    pub async fn load(source: &mut dyn Source) -> io::Result<(Self, Tree)> {
        match Self::try_load(source, false).await {
            Err(error) if error.kind() == io::ErrorKind::InvalidData => Self::try_load(source, true).await,
            loaded => loaded,
        }
    }

    async fn try_load(source: &mut dyn Source, repair: bool) -> io::Result<(Self, Tree)> {
        let sizes: Arc<[u32]> = source.sizes().into();
        let start = |segment: usize, bytes: u32| {
            let range = SegmentRange {
                segment: segment as u32,
                offset: 0,
                bytes,
            };
            (bytes <= sizes[segment])
                .then_some(range)
                .ok_or_else(|| invalid("a header is longer than its segment"))
        };
        let lengths = (0..sizes.len())
            .map(|segment| start(segment, 4))
            .collect::<io::Result<Vec<_>>>()?;
        let mut headers = Vec::new();
        for (segment, length) in read_all(source, &lengths, repair)
            .await?
            .as_chunks()
            .0
            .iter()
            .enumerate()
        {
            headers.push(start(
                segment,
                u32::from_le_bytes(*length).saturating_add(PREFIX_BYTES as u32),
            )?);
        }
        let (mut catalog, mut tree) = (Self::default(), Tree::default());
        for ranges in batches(&headers, repair) {
            let (bytes, sizes) = (read_all(source, &ranges, repair).await?, sizes.clone());
            (catalog, tree) = blocking(move || {
                let mut at = 0;
                for range in ranges {
                    let header = Header::decode(&bytes[at..][..range.bytes as usize])?;
                    catalog.add(&header, range, sizes[range.segment as usize])?;
                    header.replay(&mut tree)?;
                    at += range.bytes as usize;
                }
                Ok((catalog, tree))
            })
            .await?;
        }
        blocking(move || catalog.check(&tree).map(|()| (catalog, tree))).await
    }

    /// Adds the blocks that follow a header at `range`, in a segment of `size` bytes.
    fn add(&mut self, header: &Header, mut range: SegmentRange, size: u32) -> io::Result<()> {
        for (id, bytes) in header.blocks() {
            (range.offset, range.bytes) = (range.offset + range.bytes, bytes as u32);
            if range.offset + range.bytes > size || self.blocks.len() >= MAX_BLOCKS {
                return Err(invalid("it lists too many blocks"));
            }
            // The oldest copy wins, so that a fold can keep its segment.
            self.blocks.entry(id).or_insert(range);
        }
        self.has_changes.push(header.has_changes());
        Ok(())
    }

    fn check(&self, tree: &Tree) -> io::Result<()> {
        let is_complete = tree.entries().all(|(_, entry)| {
            entry.blocks().len() == block_count(entry.size())
                && entry
                    .blocks()
                    .iter()
                    .all(|id| *id == HOLE || self.blocks.contains_key(id))
        });
        (is_complete && tree.totals().fit())
            .then_some(())
            .ok_or_else(|| invalid("it is incomplete or exceeds the limits"))
    }

    pub(super) fn find(&self, id: &BlockId) -> Option<SegmentRange> {
        self.blocks.get(id).copied()
    }

    /// Fills a template with verified blocks. A damaged one is fetched again.
    ///
    /// # Errors
    /// As [`Self::load`].
    pub async fn fill(&self, source: &mut dyn Source, template: Arc<Template>) -> io::Result<Vec<u8>> {
        let mut ranges = Vec::<SegmentRange>::new();
        for (id, gap) in &template.gaps {
            let next = self.find(id).filter(|range| range.bytes as usize == gap.len());
            let next = next.ok_or_else(|| invalid("a block has the wrong size"))?;
            match ranges.last_mut() {
                Some(last) if (last.segment, last.offset + last.bytes) == (next.segment, next.offset) => {
                    last.bytes += next.bytes
                }
                _ => ranges.push(next),
            }
        }
        let mut repair = false;
        loop {
            let (blocks, template) = (read_all(source, &ranges, repair).await?, template.clone());
            match blocking(move || template.fill_verified(&blocks)).await {
                Err(_) if !repair => repair = true,
                filled => return filled,
            }
        }
    }
}

async fn blocking<T: Send + 'static>(work: impl FnOnce() -> io::Result<T> + Send + 'static) -> io::Result<T> {
    run_blocking(work).await.map_err(io::Error::other)?
}

async fn read_all(source: &mut dyn Source, ranges: &[SegmentRange], repair: bool) -> io::Result<Vec<u8>> {
    let mut all = Vec::new();
    for ranges in batches(ranges, repair) {
        let bytes = source.read(SegmentRead { ranges, repair }).await?;
        if all.is_empty() {
            all = bytes
        } else {
            all.extend_from_slice(&bytes)
        }
    }
    Ok(all)
}

/// Groups ranges into requests. A repair reads a whole blob for each range, so it takes few at a time.
fn batches(ranges: &[SegmentRange], repair: bool) -> Vec<Vec<SegmentRange>> {
    let (mut batches, mut bytes, most) = (Vec::<Vec<_>>::new(), 0, if repair { 16 } else { MAX_RANGES });
    for range in ranges {
        bytes += range.bytes;
        match batches.last_mut() {
            Some(last) if last.len() < most && bytes <= MAX_SEGMENT_BYTES => last.push(*range),
            _ => {
                batches.push(vec![*range]);
                bytes = range.bytes;
            }
        }
    }
    batches
}
