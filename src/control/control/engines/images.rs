//! Supplies the files of uploaded images to pools, and removes the images that this cluster has brought and no longer uses.

use std::{
    collections::{BTreeMap, BTreeSet},
    fmt, io,
    sync::Arc,
    time::Duration,
};

use bytes::Bytes;
use futures::{future::join_all, stream::BoxStream};
use tokio::time::{Instant, sleep};

use crate::{
    control::StateHandle,
    engine::{EngineAccess, ImageFile, PoolEngine, PoolError, UnusedUploads},
    model::{Blob, BlobId, BundleId, Engine, EngineId, EngineState, Pool, PoolId, sha256_of},
    state::State,
    task::run_blocking,
};

/// How often the pools are checked for one that was deleted or has changed its image.
const PERIOD: Duration = Duration::from_secs(1);

/// How often the engines are checked in any case. Generations leave the history without any change of a pool.
const SWEEP: Duration = Duration::from_secs(600);

type Read = dyn Fn(Vec<Blob>) -> BoxStream<'static, io::Result<Bytes>> + Send + Sync;

/// Streams the parts of a bundle. Nothing is read before the stream is polled.
#[derive(Clone)]
#[doc(hidden)]
pub struct ReadBundle(pub Arc<Read>);

impl fmt::Debug for ReadBundle {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("ReadBundle")
    }
}

impl ReadBundle {
    /// The files of a pool's uploaded image, if the managers have all of them.
    pub(super) fn files_of(&self, state: &State, pool: &Pool) -> Option<Vec<ImageFile>> {
        let file = |id| {
            let bundle = state.usable_bundle(id)?;
            Some(ImageFile {
                bytes: bundle.bytes,
                content: (self.0)(bundle.parts.clone()),
            })
        };
        state.uploaded_image(pool)?.ids().map(file).collect()
    }

    /// The content of a bundle, if the managers have all of it.
    pub(super) fn content(
        &self,
        state: &State,
        id: BundleId,
    ) -> Option<BoxStream<'static, io::Result<Bytes>>> {
        let bundle = state.usable_bundle(id)?;
        Some((self.0)(bundle.parts.clone()))
    }
}

/// The SHA-256 in `sha256:HEX` or `name@sha256:HEX`.
pub(super) fn digest_in(reference: &str) -> Option<BlobId> {
    sha256_of(reference.rsplit('@').next()?)
}

pub(in crate::control) async fn run<R: StateHandle>(replica: R, access: EngineAccess) {
    let pinned = |state: &State| -> BTreeSet<(PoolId, Option<String>)> {
        state.pools().map(|pool| (pool.id, pool.digest.clone())).collect()
    };
    let (mut before, mut swept) = (pinned(&replica.state()), Instant::now());
    let mut kept = BTreeMap::<EngineId, UnusedUploads>::new();
    loop {
        sleep(PERIOD).await;
        let now = pinned(&replica.state());
        let released = Vec::from_iter(before.difference(&now).filter_map(|(_, digest)| digest.clone()));
        before = now;
        if released.is_empty() && swept.elapsed() < SWEEP {
            continue;
        }
        swept = Instant::now();
        for digest in released.iter().filter_map(|digest| digest_in(digest)) {
            kept.values_mut().for_each(|uploads| uploads.forget(digest));
        }
        let mut engines: Vec<_> = replica.state().engines().cloned().collect();
        engines.retain(|engine| engine.state == EngineState::Connected);
        let mut uploads = Vec::from_iter(
            engines
                .iter()
                .map(|engine| kept.remove(&engine.id).unwrap_or_default()),
        );
        let mut sweeps = Vec::new();
        for (engine, uploads) in engines.iter().zip(&mut uploads) {
            sweeps.push(sweep(&replica, &access, engine, uploads));
        }
        let results = join_all(sweeps).await;
        kept = engines.iter().map(|engine| engine.id).zip(uploads).collect();
        for (engine, result) in engines.iter().zip(results) {
            if let Err(error) = result {
                tracing::warn!(engine = %engine.name, %error, "cannot remove unused images yet");
            }
        }
    }
}

/// A deploy may need an image again just as it is removed. Its pool then brings it again.
async fn sweep<R: StateHandle>(
    replica: &R,
    access: &EngineAccess,
    engine: &Engine,
    kept: &mut UnusedUploads,
) -> Result<(), PoolError> {
    let cluster = replica.state().cluster_id().unwrap_or_default().to_owned();
    let engine = PoolEngine::open(&access.to(engine)).await?.for_cluster(&cluster);
    let marks = engine.marks().await?;
    if marks.is_empty() {
        return Ok(());
    }
    let state = replica.state();
    let Ok(used) = run_blocking(move || used_digests(&state)).await else {
        return Ok(());
    };
    engine.remove_unused(marks, &used, kept, Instant::now()).await
}

/// The images of all pools and all retained generations, so that a rollback does not depend on the registry.
fn used_digests(state: &State) -> BTreeSet<BlobId> {
    let specs = state.agents(None).flat_map(|agent| {
        let past = agent.history.iter().map(|past| &past.spec);
        past.chain([&agent.spec])
    });
    let of_specs = specs.filter_map(|spec| spec.image_digest.as_deref().or(spec.image.as_deref()));
    let of_pools = state.pools().filter_map(|pool| pool.digest.as_deref());
    of_specs.chain(of_pools).filter_map(digest_in).collect()
}
