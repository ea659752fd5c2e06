//! The files of blobs, on a real disk. What happens between managers is in `tests/agents/checkpoints/saving.rs`.

use std::{
    fs,
    sync::{Arc, atomic::Ordering},
    time::Duration,
};

use bytes::Bytes;
use tempfile::TempDir;

use super::{BlobError, Checksum, PART, Upload, Uploader, fetch::append_parts, store::Store};
use crate::model::{Blob, PlacementId, Revision, digest};

const RUNNER: Uploader = Uploader::Runner(PlacementId(1));

fn named(bytes: &[u8]) -> Blob {
    digest::of(&mut &*bytes).unwrap()
}

async fn store() -> (TempDir, Arc<Store>) {
    let dir = TempDir::new().unwrap();
    let store = Store::open(dir.path().into()).await.unwrap();
    (dir, store)
}

async fn begin(store: &Arc<Store>, blob: Blob, bytes: &'static [u8]) -> Upload {
    let mut upload = Upload::begin(store.clone(), RUNNER, blob).await.unwrap();
    upload.write(Bytes::from_static(bytes)).await.unwrap();
    upload
}

async fn put(store: &Arc<Store>, bytes: &'static [u8], as_of: Revision) -> Blob {
    begin(store, named(bytes), bytes)
        .await
        .finish(as_of)
        .await
        .unwrap()
}

#[tokio::test]
async fn an_upload_goes_on_where_it_broke_off_unless_it_is_of_other_bytes() {
    let (dir, store) = store().await;
    let blob = named(b"first half, second half");
    drop(begin(&store, named(b"something else"), b"something").await);
    drop(begin(&store, blob, b"first half, ").await);
    let upload = begin(&store, blob, b"second half").await;
    assert_eq!(upload.finish(1).await.unwrap(), blob);
    assert_eq!(fs::read_dir(dir.path().join("partial")).unwrap().count(), 0);
    assert_eq!(Store::open(dir.path().into()).await.unwrap().ids(), [blob.id]);
}

#[tokio::test]
async fn bytes_that_are_too_many_too_few_or_others_get_no_name() {
    let (_dir, store) = store().await;
    for bytes in [b"abd".as_slice(), b"ab"] {
        let mut upload = begin(&store, named(b"abc"), bytes).await;
        assert!(matches!(
            upload.write(Bytes::from_static(b"cc")).await,
            Err(BlobError::Mismatch)
        ));
        assert!(matches!(upload.finish(1).await, Err(BlobError::Mismatch)));
    }
    assert_eq!(store.ids(), []);
}

#[tokio::test]
async fn a_file_that_is_damaged_or_gone_is_counted_and_forgotten() {
    let (dir, store) = store().await;
    let (damaged, gone) = (put(&store, b"one", 1).await, put(&store, b"two", 1).await);
    fs::write(dir.path().join(damaged.id.to_string()), "onf").unwrap();
    fs::remove_file(dir.path().join(gone.id.to_string())).unwrap();
    assert!(!store.pin(damaged, 2).await.unwrap());
    assert_eq!(store.part(gone, 0).await.unwrap(), None);
    assert_eq!(store.damaged.load(Ordering::Relaxed), 2);
    assert_eq!((store.ids(), store.bytes.load(Ordering::Relaxed)), (vec![], 0));
}

#[tokio::test]
async fn a_blob_stays_while_an_entry_may_still_name_it_or_it_was_just_read() {
    let (_dir, store) = store().await;
    let blob = put(&store, b"one", 5).await;
    assert!(store.pin(blob, 7).await.unwrap());
    assert!(!store.collect(blob.id, 7, Duration::ZERO).unwrap());
    assert!(!store.collect(blob.id, 8, Duration::from_secs(3600)).unwrap());
    assert!(store.collect(blob.id, 8, Duration::ZERO).unwrap());
    assert_eq!(store.ids(), []);
}

#[tokio::test]
async fn a_file_that_cannot_be_read_counts_as_missing_but_is_not_deleted() {
    let (dir, store) = store().await;
    let blob = put(&store, b"one", 1).await;
    let path = dir.path().join(blob.id.to_string());
    fs::remove_file(&path).unwrap();
    // A directory can be opened, but not read.
    std::os::unix::fs::symlink(dir.path(), &path).unwrap();
    assert!(!store.is_intact_on_disk(blob).await.unwrap());
    assert!(!store.has(blob.id) && path.exists());
}

#[tokio::test]
async fn a_blob_is_verified_for_other_managers_once_it_is_no_longer_fresh() {
    let (dir, store) = store().await;
    let blob = put(&store, b"one", 1).await;
    let fresh = store.mark_fresh(blob.id);
    fs::write(dir.path().join(blob.id.to_string()), "onf").unwrap();
    assert!(store.part(blob, 0).await.unwrap().is_some());
    drop(fresh);
    assert_eq!(store.part(blob, 0).await.unwrap(), None);
}

#[tokio::test]
async fn parts_after_a_missing_or_short_one_are_not_written() {
    let (_dir, store) = store().await;
    let data: Bytes = (0..3 * PART).map(|at| (at % 251) as u8).collect();
    let part = |from: usize, size: usize| Some(data.slice(from..from + size));
    let mut upload = Upload::begin(store, RUNNER, named(&data)).await.unwrap();
    for (parts, continues, received) in [
        (vec![part(0, PART), None, part(2 * PART, PART)], false, PART),
        (vec![part(PART, 7), part(2 * PART, PART)], true, PART + 7),
        (
            vec![part(PART + 7, PART), part(2 * PART + 7, PART - 7)],
            true,
            3 * PART,
        ),
    ] {
        assert_eq!(append_parts(&mut upload, parts).await.unwrap(), continues);
        assert_eq!(upload.received(), received as u64);
    }
    upload.finish(1).await.unwrap();
}

#[tokio::test]
async fn a_runners_next_upload_does_not_disturb_the_one_that_is_being_synced() {
    let (_dir, store) = store().await;
    let first = begin(&store, named(b"one"), b"one").await;
    let (first, second) = tokio::join!(first.finish(1), put(&store, b"two", 1));
    for blob in [first.unwrap(), second] {
        assert!(store.verified(blob).await.unwrap().is_some());
    }
}

#[tokio::test]
async fn neither_a_runners_upload_nor_the_scrub_relies_on_the_crc() {
    // The difference is the polynomial of CRC-32.
    const ZEROS: &[u8] = &[0; 5];
    const COLLISION: &[u8] = &[0x41, 0x06, 0x71, 0xdb, 0x01];
    assert_eq!(crc32fast::hash(ZEROS), crc32fast::hash(COLLISION));
    let (dir, store) = store().await;
    let blob = put(&store, ZEROS, 1).await;
    let forged = begin(&store, blob, COLLISION).await.finish(1).await;
    assert!(matches!(forged, Err(BlobError::Mismatch)));
    fs::write(dir.path().join(blob.id.to_string()), COLLISION).unwrap();
    assert!(!store.is_intact_on_disk(blob).await.unwrap());
}

#[tokio::test]
async fn no_blob_counts_as_durable_after_a_failed_sync() {
    let (_dir, store) = store().await;
    let blob = put(&store, b"before", 1).await;
    assert!(store.sync(&fs::File::open("/dev/null").unwrap()).is_err());
    assert!(store.pin(blob, 2).await.is_err());
    assert!(
        begin(&store, named(b"after"), b"after")
            .await
            .finish(2)
            .await
            .is_err()
    );
}

#[tokio::test]
async fn a_copy_is_verified_with_the_checksum_of_its_sender() {
    let ((_one, sender), (_other, store)) = (store().await, store().await);
    let blob = put(&sender, b"abc", 1).await;
    for (bytes, is_kept) in [(b"abd", false), (b"abc", true)] {
        let mut upload = begin(&store, blob, bytes).await;
        upload.checksum = sender.checksum(blob.id);
        assert_eq!(upload.finish(1).await.is_ok(), is_kept);
    }
}

#[tokio::test]
async fn a_pushed_blob_is_kept_only_if_it_is_intact() {
    let (_dir, store) = store().await;
    let (blob, (_, checksum)) = (named(b"whole"), Checksum::with_id(&b"whole"[..]).unwrap());
    for (content, is_kept) in [("whale", false), ("who", false), ("whole", true)] {
        let upload = begin(&store, blob, b"wh").await;
        let kept = upload.finish_with(content.into(), checksum, 1).await;
        assert_eq!(
            (kept.is_ok(), store.has(blob.id)),
            (is_kept, is_kept),
            "{content}"
        );
    }
    assert!(store.is_intact_on_disk(blob).await.unwrap());
}
