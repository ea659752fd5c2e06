//! The sessions of MCP revisions up to 2025-11-25. Each has a process of its own.

use std::{
    sync::{Arc, Mutex},
    time::Duration,
};

use futures::stream;

use super::{
    SESSION, lock,
    processes::{MAX_PROCESSES, Processes},
    replies::{INVALID_REQUEST, Rejection, events, respond},
    routes::is_response,
    server::Server,
};
use crate::http::{IntoResponse, Response, StatusCode, json_text};

/// When there is no room, a new session replaces one that has been idle for at least this time.
const REPLACEABLE: Duration = Duration::from_secs(10);

#[derive(Default)]
pub(super) struct Sessions(Mutex<Processes>);

impl Sessions {
    /// Starts a session with an `initialize` request.
    pub async fn begin(
        &self,
        start: impl FnOnce() -> Result<Arc<Server>, Rejection>,
        request: &str,
    ) -> Result<Response, Rejection> {
        let id = format!("{:032x}", rand::random::<u128>());
        {
            let mut sessions = lock(&self.0);
            if !sessions.make_room(REPLACEABLE) {
                let why = format!(
                    "this replica has {MAX_PROCESSES} active sessions: try again later, or add replicas"
                );
                return Err(Rejection::new(
                    StatusCode::SERVICE_UNAVAILABLE,
                    INVALID_REQUEST,
                    why,
                ));
            }
            let server = start()?;
            lock(&server.routes).has_one_client = true;
            sessions.insert(id.clone(), server);
        }
        let response = self.post(&id, request).await?;
        Ok(([(SESSION, id)], response).into_response())
    }

    pub async fn post(&self, id: &str, message: &str) -> Result<Response, Rejection> {
        let server = self.server(id)?;
        if is_response(message) || json_text::find(message, &["id"]).is_none() {
            server.send(message).await?;
            if json_text::string(message, &["method"]).as_deref() == Some("notifications/cancelled") {
                lock(&server.routes).cancel(message);
            }
            return Ok(StatusCode::ACCEPTED.into_response());
        }
        let mut messages = lock(&server.routes).expect(message);
        server.send(message).await?;
        drop(server);
        Ok(respond(
            message,
            stream::poll_fn(move |context| messages.poll_recv(context)),
            |_| StatusCode::OK,
        )
        .await)
    }

    pub fn listen(&self, id: &str) -> Result<Response, Rejection> {
        let mut messages = lock(&self.server(id)?.routes).listen();
        Ok(events(stream::poll_fn(move |context| {
            messages.poll_recv(context)
        })))
    }

    pub fn end(&self, id: &str) -> Result<Response, Rejection> {
        lock(&self.0).remove(id).ok_or_else(not_found)?;
        Ok(StatusCode::OK.into_response())
    }

    /// Ends idle sessions.
    pub fn expire(&self) {
        lock(&self.0).expire();
    }

    fn server(&self, id: &str) -> Result<Arc<Server>, Rejection> {
        lock(&self.0).get(id).ok_or_else(not_found)
    }
}

fn not_found() -> Rejection {
    Rejection::new(
        StatusCode::NOT_FOUND,
        INVALID_REQUEST,
        "Session not found: start a new session",
    )
}
