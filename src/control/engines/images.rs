//! Supplies the files of uploaded images to pools, and keeps the cluster's tags on exactly the images that it uses.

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
    StateHandle,
    backoff::Backoff,
    engine::{EngineAccess, ImageFile, PoolEngine, PoolError, UnusedUploads, digest_in},
    model::{Blob, BlobId, BundleId, Engine, EngineId, EngineState, Pool, PoolId},
    state::State,
    task::run_blocking,
};

/// How often the pools are checked for one that was created or deleted, or has changed its image.
const PERIOD: Duration = Duration::from_secs(1);

/// How often the engines are checked in any case. Generations leave the history without any change of a pool.
const SWEEP: Duration = Duration::from_secs(600);

/// The same after a failure. The containerd image store fails a list if an image is removed meanwhile.
const RETRIES: Backoff = Backoff::new(Duration::from_secs(5), SWEEP);

type Read = dyn Fn(Vec<Blob>) -> BoxStream<'static, io::Result<Bytes>> + Send + Sync;

/// Streams the parts of a bundle. Nothing is read before the stream is polled.
#[derive(Clone)]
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

pub(crate) async fn run<R: StateHandle>(replica: R, access: EngineAccess) {
    let pinned = |state: &State| -> BTreeSet<(PoolId, Option<String>)> {
        state.pools().map(|pool| (pool.id, pool.digest.clone())).collect()
    };
    let (mut before, mut swept) = (BTreeSet::<(PoolId, Option<String>)>::new(), Instant::now());
    // The engines on which the images of the current pools were marked.
    let mut marked = BTreeSet::<EngineId>::new();
    let mut kept = BTreeMap::<EngineId, UnusedUploads>::new();
    let (mut retries, mut interval) = (RETRIES, SWEEP);
    loop {
        sleep(PERIOD).await;
        let now = pinned(&replica.state());
        let released = Vec::from_iter(before.difference(&now).filter_map(|(_, digest)| digest.clone()));
        // A deploy marks its image before it is committed, so a new pool alone removes no marks.
        let removes = !released.is_empty() || swept.elapsed() >= interval;
        if removes {
            swept = Instant::now();
        }
        if removes || now != before {
            marked.clear();
        }
        before = now;
        if !removes && before.is_empty() {
            continue;
        }
        for digest in released.iter().filter_map(|digest| digest_in(digest)) {
            kept.values_mut().for_each(|uploads| uploads.forget(digest));
        }
        let mut engines: Vec<_> = replica.state().engines().cloned().collect();
        engines.retain(|engine| engine.state == EngineState::Connected);
        let connected = BTreeSet::from_iter(engines.iter().map(|engine| engine.id));
        kept.retain(|engine, _| connected.contains(engine));
        engines.retain(|engine| !marked.contains(&engine.id));
        marked = connected;
        let mut uploads = Vec::from_iter(
            engines
                .iter()
                .map(|engine| kept.remove(&engine.id).unwrap_or_default()),
        );
        let mut sweeps = Vec::new();
        for (engine, uploads) in engines.iter().zip(&mut uploads) {
            sweeps.push(sweep(&replica, &access, engine, uploads, removes));
        }
        let results = join_all(sweeps).await;
        kept.extend(engines.iter().map(|engine| engine.id).zip(uploads));
        if results.iter().any(Result::is_err) {
            interval = retries.next_max_delay();
        } else if removes {
            (retries, interval) = (RETRIES, SWEEP);
        }
        for (engine, result) in engines.iter().zip(results) {
            if let Err(error) = result {
                tracing::warn!(engine = %engine.name, %error, "cannot update the tags of images yet");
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
    removes: bool,
) -> Result<(), PoolError> {
    let cluster = replica.state().cluster_id().unwrap_or_default().to_owned();
    let engine = PoolEngine::open(&access.to(engine)).await?.for_cluster(&cluster);
    // The marks are listed first, so that the state is at least as new as they are.
    let marks = if removes {
        engine.marks().await?
    } else {
        Vec::new()
    };
    let state = replica.state();
    let Ok(used) = run_blocking(move || used_images(&state)).await else {
        return Ok(());
    };
    let digests = BTreeSet::from_iter(used.keys().copied());
    let removed = match removes {
        true => engine.remove_unused(marks, &digests, kept, Instant::now()).await,
        false => Ok(()),
    };
    if !used.is_empty() {
        engine.keep_images(&used).await?;
    }
    removed
}

/// The digests and names of the images of all pools and all retained generations, so that a rollback does not depend on the registry.
fn used_images(state: &State) -> BTreeMap<BlobId, String> {
    let specs = state.agents(None).flat_map(|agent| {
        let past = agent.history.iter().map(|past| &past.spec);
        past.chain([&agent.spec])
    });
    let of_specs = specs.filter_map(|spec| {
        let image = spec.image.as_deref()?;
        Some((
            digest_in(spec.image_digest.as_deref().unwrap_or(image))?,
            image.to_owned(),
        ))
    });
    let of_pools = state
        .pools()
        .filter_map(|pool| Some((digest_in(pool.digest.as_deref()?)?, pool.spec.image.clone())));
    of_specs.chain(of_pools).collect()
}
