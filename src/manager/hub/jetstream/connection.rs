//! A connection to one of a stream's NATS servers, replaced when it breaks.
//!
//! async-nats resolves names with `getaddrinfo` (see [`dns`]) and has no hook for another resolver. So each client gets one
//! IP address, and failover happens here, where names are resolved again.

use std::{net::SocketAddr, time::Duration};

use async_nats::{Client, ConnectError, ConnectOptions, Event, ServerAddr, connection::State};
use rand::seq::SliceRandom as _;
use tokio::{sync::watch, time::sleep};
use tokio_util::sync::CancellationToken;

use super::{NatsLogin, NatsSettings, nats::ANSWER};
use crate::{dns, model::text::sanitize};

/// The shortest time between two rounds of connection attempts.
const RETRY: Duration = Duration::from_millis(500);

/// Holds the result of the latest round of attempts.
#[derive(Default)]
pub(super) struct NatsConnection(watch::Sender<Option<Result<Client, String>>>);

impl NatsConnection {
    /// Returns the client if it is connected. A disconnected one would buffer requests.
    pub(super) fn client(&self) -> Result<Client, String> {
        match &*self.0.borrow() {
            Some(Ok(client)) if client.connection_state() == State::Connected => Ok(client.clone()),
            Some(Err(why)) => Err(why.clone()),
            _ => Err("not connected to any NATS server".into()),
        }
    }

    /// Waits for the end of the first round of attempts.
    pub(super) async fn attempted(&self) {
        // It cannot fail, because `self` is the sender.
        let _ = self.0.subscribe().wait_for(Option::is_some).await;
    }

    /// Connects and reconnects until the future is dropped.
    pub(super) async fn maintain(&self, settings: &NatsSettings, login: Option<&NatsLogin>) {
        let user = login.map(|(user, _)| format!(" as `{user}`")).unwrap_or_default();
        let mut urls = settings.urls.clone();
        urls.shuffle(&mut rand::rng());
        loop {
            let (pause, lost) = (sleep(RETRY), CancellationToken::new());
            let result = connect_any(&mut urls, settings, login, &lost).await;
            let connected = result.is_ok();
            let result = result.map_err(|why| format!("cannot connect to NATS{user}: {why}"));
            self.0.send_replace(Some(result));
            if connected {
                lost.cancelled().await;
            }
            pause.await;
        }
    }
}

/// Tries each server once, and leaves the one that accepted at the end of `urls`.
async fn connect_any(
    urls: &mut [String],
    settings: &NatsSettings,
    login: Option<&NatsLogin>,
    lost: &CancellationToken,
) -> Result<Client, String> {
    let mut failure = String::new();
    for _ in 0..urls.len() {
        let server = urls[0].parse::<ServerAddr>().map_err(|error| error.to_string())?;
        urls.rotate_left(1);
        let resolved = dns::resolve(server.host(), server.port()).await;
        let resolved = resolved.inspect_err(|error| failure = error.to_string());
        for address in resolved.unwrap_or_default() {
            match connect(&server, address, settings, login, lost.clone()).await {
                Ok(client) => return Ok(client),
                Err(error) => failure = error.to_string(),
            }
        }
    }
    Err(failure)
}

async fn connect(
    server: &ServerAddr,
    address: SocketAddr,
    settings: &NatsSettings,
    login: Option<&NatsLogin>,
    lost: CancellationToken,
) -> Result<Client, ConnectError> {
    let mut options = ConnectOptions::new()
        .name("quorate")
        // Zero would mean no limit.
        .max_reconnects(1)
        .ignore_discovered_servers()
        .connection_timeout(ANSWER)
        .request_timeout(Some(ANSWER))
        .ping_interval(ANSWER)
        .tls_server_name(server.host())
        .event_callback(move |event| {
            // NATS reports a missing permission only in this way. The request itself just times out.
            if let Event::ServerError(error) = &event {
                let error = sanitize(&error.to_string(), 300);
                tracing::warn!(%error, "NATS refused an operation: check the user's permissions and the account's limits");
            }
            if matches!(event, Event::Disconnected | Event::Closed) {
                lost.cancel();
            }
            async {}
        });
    if let Some((user, password)) = login {
        options = options.user_and_password(user.clone(), password.to_string());
    }
    if let Some(file) = &settings.ca_file {
        options = options.add_root_certificates(file.clone());
    }
    // The server name alone would make TLS mandatory.
    options = match server.tls_required() {
        true => options.require_tls(true),
        false => options.tls_optional(),
    };
    options.connect(format!("{}://{address}", server.scheme())).await
}
