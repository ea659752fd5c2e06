//! The sessions of MCP revisions up to 2025-11-25. Each has a process of its own.

use std::{
    collections::HashMap,
    convert::Infallible,
    sync::{Arc, Mutex},
    time::Duration,
};

use futures::stream;
use tokio::time::{Instant, sleep};

use super::{
    SESSION, lock,
    replies::{INVALID_REQUEST, Rejection, events, respond},
    routes::is_response,
    server::Server,
};
use crate::http::{IntoResponse, Response, StatusCode, json_text};

const MAX_SESSIONS: usize = 16;

/// A session without a request or an open stream ends after this time.
const IDLE: Duration = Duration::from_secs(1800);

/// When there is no room, a new session replaces one that has been idle for at least this time.
const REPLACEABLE: Duration = Duration::from_secs(10);

struct Session {
    server: Arc<Server>,
    used: Instant,
}

impl Session {
    /// Returns for how long it has had no client. A session whose process has exited has been idle forever.
    fn idle_time(&mut self) -> Duration {
        if lock(&self.server.routes).has_clients() {
            self.used = Instant::now();
        }
        if self.server.is_running() {
            self.used.elapsed()
        } else {
            Duration::MAX
        }
    }
}

#[derive(Default)]
pub(super) struct Sessions(Mutex<HashMap<String, Session>>);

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
            make_room(&mut sessions)?;
            let (server, used) = (start()?, Instant::now());
            lock(&server.routes).has_one_client = true;
            sessions.insert(id.clone(), Session { server, used });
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
    pub async fn expire(&self) -> Infallible {
        loop {
            sleep(REPLACEABLE / 2).await;
            lock(&self.0).retain(|_, session| session.idle_time() < IDLE);
        }
    }

    fn server(&self, id: &str) -> Result<Arc<Server>, Rejection> {
        let mut sessions = lock(&self.0);
        let session = sessions
            .get_mut(id)
            .filter(|one| one.server.is_running())
            .ok_or_else(not_found)?;
        session.used = Instant::now();
        Ok(session.server.clone())
    }
}

fn make_room(sessions: &mut HashMap<String, Session>) -> Result<(), Rejection> {
    if sessions.len() < MAX_SESSIONS {
        return Ok(());
    }
    let idlest = sessions
        .iter_mut()
        .map(|(id, session)| (session.idle_time(), id.clone()))
        .max();
    let (_, id) = idlest.filter(|(idle, _)| *idle >= REPLACEABLE).ok_or_else(|| {
        let why =
            format!("this replica has {MAX_SESSIONS} active sessions: try again later, or add replicas");
        Rejection::new(StatusCode::SERVICE_UNAVAILABLE, INVALID_REQUEST, why)
    })?;
    sessions.remove(&id);
    Ok(())
}

fn not_found() -> Rejection {
    Rejection::new(
        StatusCode::NOT_FOUND,
        INVALID_REQUEST,
        "Session not found: start a new session",
    )
}
