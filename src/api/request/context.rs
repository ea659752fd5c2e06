//! The context of one request inside a handler. The request is authorized first, and its parts are parsed on demand.
//!
//! Handlers take the whole request, so that nothing is copied, the body is read only after the caller is authorized, and every
//! rejection is a `Problem`.

use std::{str::FromStr, sync::Arc};

use axum::{
    body::Body,
    extract::Request,
    http::{HeaderMap, HeaderValue, StatusCode, header, request::Parts},
    response::Response,
};
use bytes::Bytes;
use serde::{Serialize, de::DeserializeOwned};
use sha2::{Digest, Sha256};

use super::{
    headers::{IDEMPOTENCY_KEY, QUORATE_REVISION},
    names::no_namespace,
    quotas::{self, Visitor},
};
#[cfg(any(test, feature = "fuzzing"))]
use crate::model::{Role, TokenId};
use crate::{
    App,
    access::auth::Caller,
    command::{IdempotencyKey, Member, Principal},
    http::{
        Code, Limits, PeerAddress, Problem, body,
        params::Params,
        path,
        quota::{Quota, QuotaPermit},
    },
    model::{NamespaceName, Revision},
    security::Action,
};

/// The longest idempotency key, in bytes.
pub(crate) const MAX_KEY_BYTES: usize = 128;

/// An authorized request.
#[derive(Debug)]
pub struct RequestContext {
    /// The authenticated caller.
    pub caller: Caller,
    /// The method, URI and headers.
    pub parts: Parts,
    body: Body,
    limits: Limits,
    /// The request's slot in the quota of concurrent requests.
    _place: Option<QuotaPermit>,
    /// The body's share of the quota of buffered bytes.
    body_room: QuotaPermit,
}

/// Who asks for a change, and the key that makes it have one effect.
#[derive(Debug, Clone)]
pub struct Origin {
    /// Who, and from where.
    pub by: Principal,
    /// The idempotency key, if there is one.
    pub key: Option<IdempotencyKey>,
}

impl App {
    /// Admits a request if its token allows `action` and covers the whole cluster.
    ///
    /// # Errors
    /// As [`App::authorize`]; `forbidden` for a token that is limited to namespaces; `overloaded` if the token has too many
    /// connections or requests.
    pub fn admit(
        &self,
        request: Request,
        action: Action,
    ) -> impl Future<Output = Result<RequestContext, Problem>> {
        self.admit_with(request, action, false)
    }

    /// Like [`Self::admit`], but also admits a token that is limited to namespaces. The handler must then limit everything that it
    /// reads to the caller's scope, and be listed in `openapi/namespaces.rs`. Apply checks the commands that it proposes.
    pub fn admit_scoped(
        &self,
        request: Request,
        action: Action,
    ) -> impl Future<Output = Result<RequestContext, Problem>> {
        self.admit_with(request, action, true)
    }

    /// [`Self::admit_scoped`] if `takes_scoped`, and otherwise [`Self::admit`].
    pub async fn admit_with(
        &self,
        request: Request,
        action: Action,
        takes_scoped: bool,
    ) -> Result<RequestContext, Problem> {
        let (parts, body) = request.into_parts();
        let caller = self.authorize(&parts.headers, action).await?;
        if !takes_scoped && !caller.scope.is_cluster() {
            return Err(cluster_wide(&caller));
        }
        let quotas = self.quotas();
        if let Some(visitor) = parts.extensions.get::<Visitor>() {
            quotas.identify(visitor, &caller)?;
        }
        let place = quotas::share(&quotas.requests, &caller, 1, "concurrent requests")?;
        Ok(RequestContext {
            _place: Some(place),
            body_room: quotas.bodies.share(caller.token, caller.role),
            caller,
            parts,
            body,
            limits: *self.limits(),
        })
    }
}

fn cluster_wide(caller: &Caller) -> Problem {
    let detail = format!(
        "token `{}` is limited to namespaces ({}), and this request is about the whole cluster: ask an admin, or use a token without `--namespace`",
        caller.name, caller.scope
    );
    Problem::new(Code::Forbidden, detail)
}

impl RequestContext {
    /// A call without a body, by somebody.
    #[cfg(any(test, feature = "fuzzing"))]
    pub(crate) fn of(parts: Parts) -> Self {
        Self {
            caller: Caller {
                token: TokenId(7),
                name: "ops".parse().expect("a name"),
                role: Role::Admin,
                scope: crate::model::Scope::default(),
                logs: false,
                identity: None,
                browser: None,
            },
            _place: None,
            body_room: Quota::new(0).share(TokenId(7), Role::Admin),
            parts,
            body: Body::empty(),
            limits: Limits::default(),
        }
    }

    /// Gives its place among the requests up for one among those that wait: they must not keep others out.
    ///
    /// # Errors
    /// `overloaded`.
    pub fn stand_aside(&mut self, waits: &Arc<Quota>) -> Result<(), Problem> {
        self._place = Some(quotas::share(waits, &self.caller, 1, "waiting requests")?);
        Ok(())
    }

    /// Hands over the quota that the body has taken, for a call that frees the body before it ends.
    pub fn take_body_room(&mut self) -> QuotaPermit {
        self.body_room.split_off()
    }

    /// The headers.
    pub fn headers(&self) -> &HeaderMap {
        &self.parts.headers
    }

    /// The name or id in the path: the piece that follows `prefix`.
    ///
    /// # Errors
    /// `invalid_name` with the type's own words.
    pub fn name_in<T>(&self, prefix: &str) -> Result<T, Problem>
    where
        T: FromStr,
        T::Err: std::fmt::Display,
    {
        path::name_in(&self.parts.uri, prefix)
    }

    /// The query parameters, of which only `known` ones may be given. They carry the caller's scope, narrowed by `namespace`.
    ///
    /// # Errors
    /// `invalid_parameter`; `not_found` for a `namespace` outside the caller's scope.
    pub fn params(&self, known: &[&str]) -> Result<Params, Problem> {
        let params = Params::of(&self.parts.uri, known)?;
        let scope = match params.parse::<NamespaceName>("namespace", "the name of a namespace")? {
            None => self.caller.scope.clone(),
            Some(name) if self.caller.scope.covers(name.as_str()) => name.into(),
            Some(name) => return Err(no_namespace(name.as_str())),
        };
        Ok(params.within(scope))
    }

    /// The body as it comes, for whoever holds none of it and has bounds of its own.
    pub fn take_body(&mut self) -> Body {
        std::mem::take(&mut self.body)
    }

    /// The whole body, of at most `limit` bytes.
    ///
    /// # Errors
    /// As [`body::read`].
    pub async fn bytes(&mut self, limit: usize) -> Result<Bytes, Problem> {
        self.large_bytes(limit.min(self.limits.body)).await
    }

    /// As [`Self::bytes`], for a body whose bound is not the operator's to choose. It takes room like any other.
    ///
    /// # Errors
    /// As [`body::read`].
    pub async fn large_bytes(&mut self, limit: usize) -> Result<Bytes, Problem> {
        let body = std::mem::take(&mut self.body);
        let (headers, within) = (&self.parts.headers, self.limits.request);
        body::read(headers, body, limit, within, &mut self.body_room).await
    }

    /// The body as JSON, with its bytes for the fingerprint. It fails as [`body::expect_json`] and [`body::parse`] do.
    pub(crate) async fn json<T: DeserializeOwned>(&mut self) -> Result<(T, Bytes), Problem> {
        let bytes = self.json_bytes().await?;
        Ok((body::parse(&bytes)?, bytes))
    }

    /// The body of a JSON request, not parsed yet.
    pub(crate) async fn json_bytes(&mut self) -> Result<Bytes, Problem> {
        body::expect_json(&self.parts.headers)?;
        self.bytes(self.limits.body).await
    }

    /// As [`Self::json`]; no body, or null, stands for the default.
    ///
    /// # Errors
    /// As [`Self::json`].
    pub async fn json_or_default<T: DeserializeOwned + Default>(&mut self) -> Result<(T, Bytes), Problem> {
        let bytes = self.bytes(self.limits.body).await?;
        if bytes.is_empty() {
            return Ok((T::default(), bytes));
        }
        body::expect_json(&self.parts.headers)?;
        // Serde would read an array as the fields in order, and an empty one as the default.
        if bytes.trim_ascii_start().starts_with(b"[") {
            return Err(Problem::new(
                Code::InvalidField,
                "the body must be a JSON object, not an array",
            ));
        }
        let asked: Option<T> = body::parse(&bytes)?;
        Ok((asked.unwrap_or_default(), bytes))
    }

    /// For changes that are no commands of the log: a key could not keep what it promises there.
    ///
    /// # Errors
    /// `invalid_idempotency_key` when there is one.
    pub fn no_key(&self) -> Result<(), Problem> {
        self.no_key_for(
            "idempotency keys are not supported for changes to the managers themselves: omit `Idempotency-Key`, and check \
             `GET /api/v1/cluster/managers` before you retry",
        )
    }

    /// As [`Self::no_key`], in other words.
    ///
    /// # Errors
    /// `invalid_idempotency_key` when there is one.
    pub fn no_key_for(&self, why: &str) -> Result<(), Problem> {
        if self.parts.headers.contains_key(IDEMPOTENCY_KEY) {
            return Err(Problem::new(Code::InvalidIdempotencyKey, why));
        }
        Ok(())
    }

    /// Who asks for a change, and the request's key.
    ///
    /// # Errors
    /// As [`key`](Self::key).
    pub fn origin(&self, body: &[u8]) -> Result<Origin, Problem> {
        let key = self.key(body)?;
        Ok(Origin { by: self.by(), key })
    }

    /// The principal of the request's proposals.
    pub fn by(&self) -> Principal {
        let Caller {
            token: id,
            name,
            scope,
            identity,
            ..
        } = self.caller.clone();
        let from = self.parts.extensions.get::<PeerAddress>();
        let from = from.map(|PeerAddress(address)| *address);
        if scope.is_cluster() && identity.is_none() {
            return Principal::Token { id, name, from };
        }
        Principal::Member(Box::new(Member {
            id,
            name,
            from,
            scope,
            identity,
        }))
    }

    /// The idempotency key, bound to the caller and to what is asked for.
    ///
    /// # Errors
    /// `invalid_idempotency_key`.
    pub fn key(&self, body: &[u8]) -> Result<Option<IdempotencyKey>, Problem> {
        let mut given = self.parts.headers.get_all(IDEMPOTENCY_KEY).iter();
        let Some(key) = given.next() else {
            return Ok(None);
        };
        let visible = key.as_bytes().iter().all(u8::is_ascii_graphic);
        if key.is_empty() || key.len() > MAX_KEY_BYTES || !visible || given.next().is_some() {
            return Err(Problem::new(
                Code::InvalidIdempotencyKey,
                format!(
                    "`Idempotency-Key` must be sent only once and have 1 to {MAX_KEY_BYTES} visible ASCII characters"
                ),
            ));
        }
        // All bytes are visible ASCII.
        let key = String::from_utf8_lossy(key.as_bytes()).into_owned();
        Ok(Some(IdempotencyKey {
            principal: self.caller.token,
            key,
            fingerprint: fingerprint(&self.parts, body),
        }))
    }
}

/// What a request asks for, in 8 bytes: the same key with another fingerprint is refused.
fn fingerprint(parts: &Parts, body: &[u8]) -> u64 {
    let mut hash = Sha256::new();
    let mut add = |piece: &[u8]| {
        hash.update((piece.len() as u64).to_be_bytes());
        hash.update(piece);
    };
    add(parts.method.as_str().as_bytes());
    add(parts.uri.path().as_bytes());
    add(parts.uri.query().unwrap_or_default().as_bytes());
    for name in [header::CONTENT_TYPE, header::IF_MATCH, header::IF_NONE_MATCH] {
        for value in parts.headers.get_all(&name) {
            add(name.as_str().as_bytes());
            add(value.as_bytes());
        }
    }
    add(body);
    let digest = hash.finalize();
    let mut first = [0; 8];
    first.copy_from_slice(&digest[..8]);
    u64::from_be_bytes(first)
}

/// A JSON answer that shows `revision`.
pub fn json<T: Serialize>(status: StatusCode, revision: Revision, value: &T) -> Response {
    json_response(status, revision, serde_json::to_vec(value))
}

/// The part of [`json`] that does not depend on the type, and so is compiled once.
fn json_response(
    status: StatusCode,
    revision: Revision,
    serialized: serde_json::Result<Vec<u8>>,
) -> Response {
    let bytes = match serialized {
        Ok(bytes) => bytes,
        Err(error) => {
            tracing::error!(%error, "cannot serialize a response as JSON");
            return axum::response::IntoResponse::into_response(Problem::new(
                Code::Internal,
                "the response could not be serialized",
            ));
        }
    };
    let mut response = Response::new(Body::from(bytes));
    *response.status_mut() = status;
    let headers = response.headers_mut();
    headers.insert(header::CONTENT_TYPE, HeaderValue::from_static("application/json"));
    headers.insert(QUORATE_REVISION, revision.into());
    response
}

#[cfg(test)]
mod tests {
    use std::net::IpAddr;

    use super::*;

    fn call(method: &str, uri: &str, headers: &[(&str, &str)]) -> RequestContext {
        let mut builder = axum::http::Request::builder().method(method).uri(uri);
        for (name, value) in headers {
            builder = builder.header(*name, value.as_bytes());
        }
        let (parts, ()) = builder.body(()).unwrap().into_parts();
        RequestContext::of(parts)
    }

    #[test]
    fn a_change_says_who_asks_for_it_and_from_where() {
        let mut call = call("PUT", "/a", &[]);
        let by = |call: &RequestContext| call.origin(b"").unwrap().by;
        let token = |from| Principal::Token {
            id: TokenId(7),
            name: "ops".parse().unwrap(),
            from,
        };
        assert_eq!(by(&call), token(None));
        let from = IpAddr::from([10, 0, 0, 7]);
        call.parts.extensions.insert(PeerAddress(from));
        assert_eq!(by(&call), token(Some(from)));
    }

    #[test]
    fn keys_are_bound_to_caller_and_content() {
        let key = |method, uri, extra: &[(&str, &str)], body: &[u8]| {
            let mut headers = vec![("idempotency-key", "k1")];
            headers.extend_from_slice(extra);
            call(method, uri, &headers).key(body).unwrap().unwrap()
        };
        let first = key("PUT", "/a", &[], b"x");
        assert_eq!(first, key("PUT", "/a", &[("user-agent", "other")], b"x"));
        assert_eq!((first.principal, first.key.as_str()), (TokenId(7), "k1"));
        for other in [
            key("POST", "/a", &[], b"x"),
            key("PUT", "/b", &[], b"x"),
            key("PUT", "/a?x=1", &[], b"x"),
            key("PUT", "/a", &[("if-match", "\"1\"")], b"x"),
            key("PUT", "/a", &[("content-type", "text/plain")], b"x"),
            key("PUT", "/a", &[], b"y"),
        ] {
            assert_ne!(first.fingerprint, other.fingerprint);
        }
    }

    #[test]
    fn bad_keys_are_refused_and_none_is_none() {
        let long = "k".repeat(MAX_KEY_BYTES + 1);
        for bad in ["", "a b", "\u{e9}", long.as_str()] {
            let call = call("PUT", "/a", &[("idempotency-key", bad)]);
            assert_eq!(
                call.key(b"").unwrap_err().code(),
                Code::InvalidIdempotencyKey,
                "{bad:?}"
            );
        }
        let twice = call("PUT", "/a", &[("idempotency-key", "a"), ("idempotency-key", "b")]);
        assert!(twice.key(b"").is_err());
        assert!(call("PUT", "/a", &[]).key(b"").unwrap().is_none());
    }
}
