//! Serves reads: obtains a state with the requested consistency, and paginates lists.

use std::{sync::Arc, time::Duration};

use axum::{
    body::Body,
    http::{HeaderValue, StatusCode, header},
    response::{IntoResponse, Response},
};
use serde::Serialize;
use tokio::time::Instant;

use super::{
    context,
    freshness::{Consistency, Freshness},
    headers::{QUORATE_FALLBACK, QUORATE_REVISION, QUORATE_SOURCE},
    names::no_namespace,
};
use crate::{
    App,
    api_types::List,
    cache::{self, Miss},
    http::{
        Code, Problem,
        params::{Paging, Params, write_continue},
        precondition::{Unless, etag},
    },
    model::{Revision, Scope},
    state::State,
};

/// How long a read waits until this manager has applied the revision it needs.
pub const CATCH_UP: Duration = Duration::from_secs(2);

/// How many objects one page looks at when a selector leaves most of them out.
pub(crate) const SCAN_AT_MOST: usize = 20_000;

/// A state to answer from.
#[derive(Debug)]
pub struct View {
    /// The state.
    pub state: Arc<State>,
    /// The namespaces that the response is limited to.
    pub scope: Scope,
    /// What the answer shows.
    revision: Revision,
    source: &'static str,
    /// Why it is not from Redis, where it was to be.
    miss: Option<Miss>,
}

impl App {
    /// The state that a read's `consistency` and `min_revision` ask for.
    ///
    /// # Errors
    /// 503 when no quorum or the wanted revision is reached in time; `ahead`; `invalid_parameter`.
    pub async fn view(&self, params: &Params) -> Result<View, Problem> {
        self.view_after(params, Miss::NotKept).await
    }

    /// As [`Self::view`]; where Redis was to be asked, `miss` is why it is not Redis that answers.
    ///
    /// # Errors
    /// As [`Self::view`].
    pub async fn view_after(&self, params: &Params, miss: Miss) -> Result<View, Problem> {
        let fresh = Freshness::of(params)?;
        self.reads().note(fresh.consistency);
        let miss = (fresh.consistency == Consistency::Cached).then_some(miss);
        let wanted = fresh.min_revision.unwrap_or_default();
        let (state, source) = match fresh.consistency {
            Consistency::Linearizable => (reached(self.consensus().read().await?, wanted)?, "quorum"),
            Consistency::Stale | Consistency::Cached => (Box::pin(self.local(wanted)).await?, "local"),
        };
        if let Some(name) = params.get("namespace")
            && state.namespace(name).is_none()
        {
            return Err(no_namespace(name));
        }
        if let Some(miss) = miss {
            cache::fell_back(miss.as_str());
        }
        Ok(View {
            revision: state.revision(),
            state,
            scope: params.scope().clone(),
            source,
            miss,
        })
    }

    /// The state that this manager has, at `wanted` or later. When it is behind, the leader is asked meanwhile whether
    /// there is such a revision at all.
    async fn local(&self, wanted: Revision) -> Result<Arc<State>, Problem> {
        let consensus = self.consensus();
        let state = consensus.state();
        if state.revision() >= wanted {
            return Ok(state);
        }
        let applied = consensus.at_least(wanted, Instant::now() + CATCH_UP);
        tokio::pin!(applied);
        tokio::select! {
            state = &mut applied => Ok(state?),
            newest = consensus.read() => match newest {
                Ok(newest) => reached(newest, wanted),
                // Nobody can tell. It may come all the same.
                Err(_) => Ok(applied.await?),
            },
        }
    }

    /// That a revision which a client says it has seen is one of this cluster.
    ///
    /// # Errors
    /// `ahead` where it certainly is not, as after the cluster was made anew, or when it is another cluster's.
    pub async fn check_seen(&self, view: &View, seen: Revision) -> Result<(), Problem> {
        if seen <= view.state.revision() {
            return Ok(());
        }
        match self.consensus().read().await {
            Ok(newest) => reached(newest, seen).map(|_| ()),
            // Nobody can tell. What comes after it will be told once it is there.
            Err(_) => Ok(()),
        }
    }
}

/// The newest state, if it is at `wanted` or later: nobody can have been told of a revision beyond it.
fn reached(newest: Arc<State>, wanted: Revision) -> Result<Arc<State>, Problem> {
    let revision = newest.revision();
    if wanted <= revision {
        return Ok(newest);
    }
    let detail = format!(
        "the cluster is at revision {revision}, and there is no revision {wanted} yet: that revision is from another cluster, \
         or this cluster was recreated; start again without it"
    );
    Err(Problem::new(Code::Ahead, detail).with("revision", revision))
}

impl View {
    /// For what Redis had, which shows everything up to `revision`.
    pub fn cached(state: Arc<State>, revision: Revision) -> Self {
        Self {
            state,
            scope: Scope::default(),
            revision,
            source: "redis",
            miss: None,
        }
    }

    /// Notes on an answer where it came from.
    pub fn stamp(&self, response: &mut Response) {
        response
            .headers_mut()
            .insert(QUORATE_SOURCE, HeaderValue::from_static(self.source));
        if let Some(miss) = self.miss {
            let word = HeaderValue::from_static(miss.as_str());
            response.headers_mut().insert(QUORATE_FALLBACK, word);
        }
    }

    /// An object, with its version as ETag; 304 without it where the request has that version.
    pub fn object<T: Serialize>(&self, unless: &Unless, version: Revision, object: &T) -> Response {
        if let Err(problem) = unless.check(version) {
            return problem.into_response();
        }
        let mut response = if unless.has(version) {
            let mut response = Response::new(Body::empty());
            *response.status_mut() = StatusCode::NOT_MODIFIED;
            self.note(&mut response);
            response
        } else {
            self.json(object)
        };
        response.headers_mut().insert(header::ETAG, etag(version));
        response
    }

    /// Notes on an answer that is no JSON which revision it shows, and where it came from.
    pub fn note(&self, response: &mut Response) {
        response
            .headers_mut()
            .insert(QUORATE_REVISION, self.revision.into());
        self.stamp(response);
    }

    /// Anything else as JSON.
    pub fn json<T: Serialize>(&self, value: &T) -> Response {
        let mut response = context::json(StatusCode::OK, self.revision, value);
        self.stamp(&mut response);
        response
    }

    /// A page of a list: of `objects` (which begin after the page before) those the selector takes.
    pub fn list<'a, T: 'a, V: Serialize>(
        &self,
        paging: &Paging,
        objects: impl Iterator<Item = &'a Arc<T>>,
        label: impl for<'t> Fn(&'t T, &str) -> Option<&'t str>,
        key: impl Fn(&T) -> String,
        mut show: impl FnMut(&T) -> V,
    ) -> Response {
        let mut items = Vec::new();
        let mut last: Option<&Arc<T>> = None;
        let mut objects = objects.peekable();
        for object in objects.by_ref().take(SCAN_AT_MOST) {
            last = Some(object);
            if paging.selector.holds(|key| label(object, key)) {
                items.push(show(object));
                if items.len() == paging.limit {
                    break;
                }
            }
        }
        let more = objects.peek().is_some();
        self.json(&List {
            items,
            next: last.filter(|_| more).map(|object| write_continue(&key(object))),
            revision: self.state.revision(),
        })
    }
}
