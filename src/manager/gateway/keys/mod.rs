//! Keys over HTTP.
//!
//! ```text
//!  POST   /chat/alice              a durable request to chat@alice, whose reply is the response
//!  GET    /chat/alice              forwarded to any replica, so that it does not wait for the key's messages
//!  DELETE /chat/alice?request=ID   cancels a request
//! ```
//!
//! A request does not depend on its connection. Repeating its `Idempotency-Key` at any manager follows the same request.

mod pending;

use std::{sync::Arc, time::Duration};

use axum::{
    extract::Request,
    http::{HeaderValue, Method, StatusCode, Uri, header},
    response::{IntoResponse, Response},
};
use percent_encoding::{NON_ALPHANUMERIC, utf8_percent_encode};
use tokio::time::{Instant, sleep};

use self::pending::Pending;
use super::{
    Call, stopping,
    webhook::{address, message, message_id, retryable},
};
use crate::{
    backoff::Backoff,
    http::{Code, Problem, params::Params, proxy::PublicRequest},
    hub::Hub,
    model::hub::{
        Address, HubCall, HubCaller, HubError, HubErrorKind, MessageKind, SendResult,
        request::FromHubResponse,
    },
};

/// How long a change is retried while the managers elect a leader.
const PATIENCE: Duration = Duration::from_secs(10);

pub(super) async fn serve(call: &Call, request: Request) -> Result<Response, Problem> {
    let (method, is_root) = (request.method().clone(), call.site.is_root(request.uri().path()));
    match method {
        Method::GET | Method::HEAD if is_root => call.http(request).await,
        Method::POST | Method::DELETE if is_root => {
            let detail = format!("the path names no key: use {}/KEY", call.site.base_url());
            Err(Problem::new(Code::InvalidName, detail))
        }
        Method::GET | Method::HEAD | Method::POST | Method::DELETE => {
            let request = call.validate(request)?;
            let to = address(call, request.uri.path())?;
            match method {
                Method::POST => post(call, request, to).await,
                Method::DELETE => cancel(call, &request.uri, &to).await,
                _ => read(call, request, &to).await,
            }
        }
        _ => {
            let problem = Problem::new(Code::MethodNotAllowed, "a key accepts `GET`, `POST` and `DELETE`");
            Err(problem.header(header::ALLOW, HeaderValue::from_static("GET, HEAD, POST, DELETE")))
        }
    }
}

/// The key becomes one segment of the path, so that the agent reads the same key that was authorized.
async fn read(call: &Call, mut request: PublicRequest, to: &Address) -> Result<Response, Problem> {
    let key = utf8_percent_encode(to.key().map_or("", |key| key.as_str()), NON_ALPHANUMERIC);
    let query = request.uri.query().map(|query| format!("?{query}"));
    let uri = format!("/{key}{}", query.unwrap_or_default()).parse();
    request.uri = uri.map_err(|_| Problem::new(Code::InvalidRequest, "the query is too long"))?;
    Ok(call.forward(request, Default::default()).await?)
}

fn request_id(given: &[u8], name: &str) -> Result<String, Problem> {
    if !(1..=128).contains(&given.len()) || !given.iter().all(u8::is_ascii_graphic) {
        let detail = format!("`{name}` must be the request's id, of 1 to 128 visible ASCII characters");
        return Err(Problem::new(Code::InvalidRequest, detail));
    }
    Ok(String::from_utf8_lossy(given).into_owned())
}

async fn post(call: &Call, request: PublicRequest, to: Address) -> Result<Response, Problem> {
    let id = match request.headers.get("idempotency-key") {
        Some(given) => request_id(given.as_bytes(), "Idempotency-Key")?,
        None => format!("{:032x}", rand::random::<u128>()),
    };
    let streams = request
        .header("accept")
        .is_some_and(|types| types.contains("text/event-stream"));
    let mut response = match send(call, request, to, &id, streams).await {
        Ok(pending) if streams => pending.into_events(&id),
        Ok(pending) => pending.into_reply().await.into_response(),
        Err(problem) => problem.into_response(),
    };
    if let Ok(id) = HeaderValue::try_from(id) {
        response.headers_mut().insert("quorate-request", id);
    }
    Ok(response)
}

async fn send(
    call: &Call,
    mut request: PublicRequest,
    to: Address,
    id: &str,
    streams: bool,
) -> Result<Pending, Problem> {
    let body = request.take_body();
    let (body, _buffered) = call.read_body(&request.headers, body).await?;
    call.still_allowed(&call.gateway.deps.consensus.objects())?;
    let (agent, id) = (call.agent.id, message_id(call, &to, Some(id.into())));
    let follower = call.gateway.deps.hub.follow((agent, id.clone()), streams);
    let mut post = message(call, id, to, &request, body);
    post.kind = MessageKind::Request;
    let sent = change(call, |hub| {
        let send = HubCall::Send(vec![post.clone()]);
        async move { SendResult::decode(hub.call(&HubCaller::Webhook(agent), send).await?) }
    });
    let accepted = sent.await.map_err(retryable)?.accepted.pop();
    let accepted =
        accepted.ok_or_else(|| Problem::new(Code::Internal, "the hub did not confirm the request"))?;
    Ok(Pending::new(call.clone(), follower, &accepted))
}

async fn cancel(call: &Call, uri: &Uri, to: &Address) -> Result<Response, Problem> {
    let params = Params::of(uri, &["request"])?;
    let id = request_id(params.get("request").unwrap_or_default().as_bytes(), "?request=")?;
    let id = message_id(call, to, Some(id.into()));
    let cancelled = change(call, |hub| {
        let request = (call.agent.id, id.clone());
        async move { hub.cancel(request).await }
    });
    cancelled.await?;
    Ok(StatusCode::NO_CONTENT.into_response())
}

/// Makes an idempotent change, and retries it so that a change of leader fails no call.
async fn change<T, F>(call: &Call, attempt: impl Fn(Arc<Hub>) -> F) -> Result<T, Problem>
where
    T: Send + 'static,
    F: Future<Output = Result<T, HubError>> + Send + 'static,
{
    let (gateway, began, mut doubt) = (&call.gateway, Instant::now(), None);
    let mut backoff = Backoff::new(Duration::from_millis(20), Duration::from_millis(500));
    loop {
        let result = gateway.on_manager(attempt(gateway.deps.hub.clone())).await;
        match result.ok_or_else(stopping)? {
            Err(error) if error.kind.passes() && began.elapsed() >= PATIENCE => {
                return Err(doubt.unwrap_or(error).into());
            }
            Err(error) if error.kind == HubErrorKind::Unknown => doubt = Some(error),
            Err(error) if error.kind.passes() => {}
            result => return Ok(result?),
        }
        sleep(backoff.pause()).await;
    }
}
