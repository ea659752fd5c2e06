//! The format of incremental saves of state directories.
//!
//! A save is a [`Tree`] of entries. A file is a list of blocks of 16 KiB, each named by its BLAKE3 hash. The save is stored as a list
//! of *segments*, each with some blocks and some changes of the tree. Replaying the changes in order gives the tree.
//!
//! ```text
//! segment = header length u32 | BLAKE3 of the header | header | the blocks' bytes
//! header  = postcard of the blocks' hashes, their sizes, the changes, and the details of the changed entries
//! ```
//!
//! A delta is one or more segments that follow those of the previous save. It refers only to blocks that it carries or that are in
//! the previous tree, so a [`Fold`] may drop all others. Runners are not trusted: reading verifies every header and block, and its
//! memory is bounded. This module does not read directories, and does not know where segments are stored.

mod export;
mod fold;
mod inline;
mod reader;
mod segment;
#[cfg(test)]
mod tests;
mod tree;

pub use self::{
    export::Export,
    fold::Fold,
    inline::{compress_segment, expand_segment},
    reader::{Catalog, Source, Template},
    segment::{Header, Layout},
    tree::{BLOCK_BYTES, BlockId, Details, Entry, File, HOLE, Owner, Totals, Tree, block_id, content_hash},
};

fn invalid(problem: &str) -> std::io::Error {
    std::io::Error::new(
        std::io::ErrorKind::InvalidData,
        format!("the save is damaged: {problem}"),
    )
}
