//! Sets `image_digest` in a spec before it is proposed, so that each generation records its exact image.
//!
//! A caller cannot choose the digest, because the image policy only sees `image`. It can only keep one that the agent already
//! has had for the same image, as a read-modify-write update does.

use std::{sync::Arc, time::Duration};

use axum::http::HeaderMap;
use futures::{StreamExt as _, stream::FuturesUnordered};
use tokio::time::{Instant, timeout, timeout_at};

use crate::{
    App,
    engine::{PoolEngine, RegistryLogin},
    http::{Code, Problem, params::Params},
    model::{Agent, AgentSpec, Engine, EngineState, Scope, SpecError, UPLOAD_REGISTRY, registry_of},
    state::State,
};

/// The default time limit for all engines together. A client that names no limit may wait only 5 s.
const RESOLVE: Duration = Duration::from_secs(4);

/// The longest limit that a request can ask for.
const RESOLVE_AT_MOST: Duration = Duration::from_secs(60);

/// How long an engine has to respond before the next one is asked as well.
const HEAD_START: Duration = Duration::from_secs(1);

/// The time limit that a request asks for with `Prefer: wait=SECONDS`: <https://www.rfc-editor.org/rfc/rfc7240#section-4.3>.
fn time_limit(headers: &HeaderMap) -> Duration {
    let values = headers
        .get_all("prefer")
        .iter()
        .filter_map(|value| value.to_str().ok());
    let seconds = values
        .flat_map(|value| value.split(','))
        .find_map(|one| one.trim().strip_prefix("wait=")?.parse::<u64>().ok());
    Duration::from_secs(seconds.unwrap_or_default()).clamp(RESOLVE, RESOLVE_AT_MOST)
}

/// Also returns a warning if the agent keeps its digest only because the tag could not be looked up.
pub(super) async fn with_digest(
    app: &App,
    scope: &Scope,
    spec: Arc<AgentSpec>,
    headers: &HeaderMap,
    is_dry_run: bool,
) -> Result<(Arc<AgentSpec>, Option<String>), Problem> {
    if spec.image.is_none() && spec.image_digest.is_none() && spec.image_upload.is_none() {
        return Ok((spec, None));
    }
    let mut spec = Arc::unwrap_or_clone(spec);
    let (given, upload) = (spec.image_digest.take(), spec.image_upload.take());
    let Some(image) = spec.image.clone() else {
        return Ok((Arc::new(spec), None));
    };
    let state = Box::pin(app.view(&Params::default())).await?.state;
    let known = state.find_agent_in(scope, spec.name.as_str());
    let same = known.filter(|agent| agent.spec.image == spec.image);
    let (names_digest, mut warning) = (given.is_some(), None);
    if registry_of(&image) == UPLOAD_REGISTRY {
        let upload = upload.or_else(|| same?.spec.image_upload.clone());
        let upload = upload.filter(|_| spec.names_upload()).ok_or(SpecError::Rule(
            "an `image` in `upload.invalid` needs the agent's own name and `image_upload`: deploy it with `quorate deploy`",
        ))?;
        (spec.image_digest, spec.image_upload) = (Some(upload.digest()), Some(upload));
    } else if let Some(given) = given.filter(|given| known.is_some_and(|one| has_had(one, &image, given))) {
        spec.image_digest = Some(given);
    } else if !image.contains('@') {
        let previous = same.and_then(|agent| agent.spec.image_digest.clone());
        // A generation without a digest runs the image that its pool has resolved.
        let current = previous.clone().or_else(|| {
            let pinned = state.image_pool(&same?.spec.image_key()?)?.digest.as_deref()?;
            pinned.rsplit('@').next().map(str::to_owned)
        });
        let deadline = Instant::now() + time_limit(headers);
        let found = timeout_at(
            deadline,
            Box::pin(resolve(app, &state, &image, current.as_deref())),
        )
        .await;
        // Without an answer, the pool resolves the tag of a new image, and reports why it cannot.
        let (found, engine) = found.ok().flatten().unzip();
        if !is_dry_run && let (Some(digest), Some(engine)) = (&found, &engine) {
            // The next build may follow at once. After a timeout, the leader marks the image.
            let _ = timeout_at(deadline, Box::pin(engine.keep_image(&image, digest))).await;
        }
        if found.is_none() && current.is_some() {
            // The caller expects another image, usually because its dry run has just found one.
            if names_digest {
                let why = format!(
                    "cannot verify the new `image_digest`, because no engine could look up the tag `{image}`; nothing was changed: \
                     check the engines and the registry, and try again"
                );
                return Err(Problem::new(Code::Busy, why));
            }
            // Here the image is the program, so success would claim a deploy that has not happened. With uploaded code it is only the
            // runtime, and Compose does not look for a newer image of a service either.
            if previous.is_some() && spec.bundles.is_none() && spec.container.is_none() {
                let why = format!(
                    "no engine could look up the tag `{image}`, so it is unknown whether agent `{0}` runs its newest image; nothing \
                     was changed: check the engines and the registry, or keep the current image with `quorate agent update {0}`",
                    spec.name
                );
                return Err(Problem::new(Code::Busy, why));
            }
            tracing::warn!(agent = %spec.name, image, "no engine resolved the tag, so the agent keeps its digest");
            warning = Some(format!(
                "agent `{}` keeps its current image, because no engine could look up the tag `{image}`; if the tag has moved, \
                 check the engines and the registry, and deploy again",
                spec.name
            ));
        }
        let digest = found.or(previous);
        // An agent from before digests were recorded is not restarted only to get one.
        let is_running = |digest: &String| {
            let pinned = state.image_pool(&image).and_then(|pool| pool.digest.as_ref());
            same.is_some_and(|agent| spec.runs_as(&agent.spec))
                && pinned.is_some_and(|one| one.ends_with(digest))
        };
        spec.image_digest = digest.filter(|digest| !is_running(digest));
    }
    Ok((Arc::new(spec), warning))
}

fn has_had(agent: &Agent, image: &str, digest: &str) -> bool {
    let mut specs = agent.history.iter().map(|past| &past.spec).chain([&agent.spec]);
    specs.any(|spec| spec.image.as_deref() == Some(image) && spec.image_digest.as_deref() == Some(digest))
}

/// Asks the policy's engines in their order. No registry is contacted for an image that is not allowed.
async fn resolve(
    app: &App,
    state: &State,
    image: &str,
    previous: Option<&str>,
) -> Option<(String, PoolEngine)> {
    let policy = state.image_settings().policy.as_ref();
    let policy = policy.filter(|policy| policy.allows(image))?;
    let login = policy.secret_for(image).and_then(|name| {
        let value = app.keyring().unseal(name, &state.secret(name)?.sealed).ok()?;
        Some(RegistryLogin::new(str::from_utf8(&value).ok()?.to_owned()))
    });
    // An engine that was added a moment ago is not connected yet. One on a closed worker is asked only if there is no other.
    let reachable = state
        .engines_named(&policy.engines)
        .filter(|engine| engine.state != EngineState::Unreachable);
    let (open, closed): (Vec<_>, Vec<_>) = reachable
        .partition(|engine| engine.state == EngineState::Unknown || state.engine_obstacle(engine).is_none());
    let mut attempts = Vec::new();
    for engine in if open.is_empty() { closed } else { open } {
        attempts.push(ask(app, state, engine, image, login.as_ref(), previous));
    }
    first_answer(attempts).await
}

async fn ask(
    app: &App,
    state: &State,
    engine: &Engine,
    image: &str,
    login: Option<&RegistryLogin>,
    previous: Option<&str>,
) -> Option<(String, PoolEngine)> {
    let endpoint = app.engines().to(engine);
    let engine = Box::pin(PoolEngine::open(&endpoint)).await.ok()?;
    let engine = engine.for_cluster(state.cluster_id().unwrap_or_default());
    let digest = Box::pin(engine.resolve(image, login, previous)).await.ok()??;
    Some((digest, engine))
}

/// Runs attempts in order until one has an answer. The next one starts when another has failed, or after [`HEAD_START`].
async fn first_answer<T>(attempts: Vec<impl Future<Output = Option<T>>>) -> Option<T> {
    let (mut waiting, mut running) = (attempts.into_iter(), FuturesUnordered::new());
    loop {
        running.extend(waiting.next());
        if let Ok(ended) = timeout(HEAD_START, running.next()).await
            && let Some(answer) = ended?
        {
            return Some(answer);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    async fn answers(after: u64, answer: Option<&str>) -> Option<String> {
        tokio::time::sleep(Duration::from_millis(after)).await;
        answer.map(str::to_owned)
    }

    #[tokio::test(start_paused = true)]
    async fn a_silent_engine_does_not_use_up_the_time_of_the_others() {
        let silent_first = vec![
            answers(60_000, Some("a")),
            answers(9, None),
            answers(900, Some("c")),
        ];
        let found = timeout(RESOLVE, first_answer(silent_first)).await;
        assert_eq!(found.unwrap().as_deref(), Some("c"));
        let in_order = vec![answers(900, Some("a")), answers(1, Some("b"))];
        assert_eq!(first_answer(in_order).await.as_deref(), Some("a"));
        assert_eq!(first_answer(vec![answers(1, None)]).await, None);
    }
}
