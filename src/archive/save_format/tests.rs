//! The stored bytes of segments, and segments that are damaged or hostile. The runner's tests cover real directories.

use std::{io, path::Path, pin::Pin};

use super::*;
use crate::model::{digest, save::SegmentRead};

/// One segment, in which a byte is wrong until a repair.
struct Stored(Vec<u8>, Option<usize>);

impl Source for Stored {
    fn sizes(&self) -> Vec<u32> {
        vec![self.0.len() as u32]
    }

    fn read(
        &mut self,
        request: SegmentRead,
    ) -> Pin<Box<dyn Future<Output = io::Result<Vec<u8>>> + Send + '_>> {
        self.1.take_if(|_| request.repair);
        let mut bytes = self.0.clone();
        self.1.into_iter().for_each(|at| bytes[at] ^= 1);
        let parts = request
            .ranges
            .iter()
            .map(|range| &bytes[range.offset as usize..][..range.bytes as usize]);
        Box::pin(std::future::ready(Ok(Vec::from_iter(parts).concat())))
    }
}

/// A segment with every kind of change, and the block `hello`.
fn segment(path: &str, size: u64, block: &[u8]) -> Vec<u8> {
    let (mut layout, file) = (
        Layout::default(),
        File {
            owner: (0, 0),
            mode: 0o640,
            modified: 7,
            size,
            blocks: vec![block_id(block)],
            details: Details::default(),
        },
    );
    layout.add_block(block_id(b"hello"), 5);
    layout.add_change(
        Path::new("dir"),
        None,
        Some(&Entry::Directory {
            mode: 0o750,
            details: Details::default(),
            owner: (0, 0),
        }),
    );
    layout.add_change(Path::new(path), None, Some(&Entry::File(file)));
    layout.add_change(
        Path::new("link"),
        None,
        Some(&Entry::Link {
            owner: (0, 0),
            details: Details::default(),
            target: "t".repeat(101).into(),
        }),
    );
    layout.add_change(Path::new("old"), None, None);
    layout.finish()[0]
        .template()
        .unwrap()
        .fill(|_, gap| io::Read::read_exact(&mut &b"hello"[..], gap))
        .unwrap()
}

async fn archive(mut source: Stored) -> io::Result<Vec<u8>> {
    let (catalog, tree) = Catalog::load(&mut source).await?;
    catalog
        .fill(&mut source, Export::new(&tree).next().unwrap())
        .await
}

#[tokio::test]
async fn the_bytes_of_segments_and_archives_do_not_change() {
    let segment = segment("dir/file", 5, b"hello");
    let digests = [segment.clone(), archive(Stored(segment, None)).await.unwrap()]
        .map(|bytes| digest::of(&bytes[..]).unwrap().id.to_string());
    assert_eq!(
        digests,
        [
            "1f1e04dd8ce6f173c603e1d89400c7e3b4121219c02fca9f8e38699b99fe81db",
            "39e63730146b783c37a67515505e9e271fc2cb9b5a4898469e99bb92107e7878"
        ]
    );
}

#[tokio::test]
async fn any_damaged_byte_is_repaired_or_reported() {
    let intact = segment("file", 5, b"hello");
    let expected = archive(Stored(intact.clone(), None)).await.unwrap();
    for at in 0..intact.len() {
        assert!(
            archive(Stored(intact.clone(), Some(at))).await.unwrap() == expected,
            "byte {at}"
        );
        let mut lost = intact.clone();
        lost[at] ^= 1;
        assert_eq!(
            archive(Stored(lost, None)).await.unwrap_err().kind(),
            io::ErrorKind::InvalidData
        );
    }
}

#[tokio::test]
async fn an_inconsistent_save_is_rejected() {
    let paths = ["../up", "/absolute", "a//b", "", "a\0b"].map(|path| segment(path, 5, b"hello"));
    let sizes = [0, 6, 1 << 20, u64::MAX].map(|size| segment("file", size, b"hello"));
    for hostile in paths
        .into_iter()
        .chain(sizes)
        .chain([segment("file", 5, b"other")])
    {
        assert_eq!(
            archive(Stored(hostile, None)).await.unwrap_err().kind(),
            io::ErrorKind::InvalidData
        );
    }
}
