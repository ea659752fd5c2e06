//! Returns freed memory to the system.
//!
//! Mimalloc releases free pages only during later allocation work or when a thread exits, so an idle manager would stay at
//! its peak. `mi_collect` is not available to safe code, so a thread is started that exits at once.

use std::{hint::black_box, thread, time::Duration};

const INTERVAL: Duration = Duration::from_secs(2);

/// Runs forever.
pub(super) async fn release_periodically() {
    loop {
        tokio::time::sleep(INTERVAL).await;
        // The allocator knows a thread from its first allocation. At the limit of threads, the memory just stays.
        let _ = thread::Builder::new()
            .name("release-memory".into())
            .spawn(|| drop(black_box(Box::new(0_u8))));
    }
}
