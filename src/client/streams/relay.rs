//! Relays a loopback port to a working manager, so that a browser needs neither the cluster's CA nor a list of managers.
//!
//! The relay copies bytes and adds no token: its users can do only what anyone who reaches a manager can do. It reads the head of
//! each connection's first request, and drops the connection unless `Host` names this machine. Otherwise any web page could read
//! from the relay through DNS rebinding.

use std::{
    convert::Infallible,
    io,
    net::Ipv4Addr,
    sync::{
        Arc, Mutex, MutexGuard, PoisonError,
        atomic::{AtomicBool, Ordering},
    },
    time::Duration,
};

use futures::{StreamExt, stream::FuturesUnordered};
use reqwest::Url;
use rustls::pki_types::ServerName;
use tokio::{
    io::{AsyncReadExt, AsyncWriteExt, copy_bidirectional},
    net::{TcpListener, TcpStream},
    time::{sleep, timeout},
};
use tokio_rustls::{TlsConnector, client::TlsStream};
use tokio_util::{either::Either, sync::CancellationToken};

use crate::{
    Client, ClientError, dns,
    setup::{endpoint, is_loopback},
};

/// The limit of concurrent connections. Further ones wait in the listener's queue.
const MAX_CONNECTIONS: usize = 256;

/// The limits for the head of a connection's first request. Browsers open connections before they need them.
const MAX_HEAD_BYTES: usize = 64 << 10;
const HEAD_TIMEOUT: Duration = Duration::from_secs(30);

/// The timeout for connecting to one manager, and for each check of it.
const MANAGER_TIMEOUT: Duration = Duration::from_secs(2);

/// The interval between checks of the current manager.
const CHECK_INTERVAL: Duration = Duration::from_secs(2);

type Upstream = Either<TlsStream<TcpStream>, TcpStream>;

/// A loopback port that leads to the cluster's API and dashboard over plain HTTP.
#[derive(Debug)]
pub struct Relay {
    client: Client,
    listener: TcpListener,
    origin: String,
    managers: Mutex<Managers>,
    /// Whether a browser is connected. An idle relay sends no requests.
    in_use: AtomicBool,
}

#[derive(Debug)]
struct Managers {
    /// The manager that gets new connections.
    current: String,
    /// The URLs that the cluster reported last.
    learned: Vec<String>,
    /// Closes the open connections, when their manager has stopped working.
    abandoned: CancellationToken,
}

impl Relay {
    /// Listens on a port of 127.0.0.1; 0 selects a free one.
    ///
    /// # Errors
    /// If the port cannot be bound.
    pub async fn bind(client: &Client, port: u16) -> io::Result<Self> {
        let listener = TcpListener::bind((Ipv4Addr::LOCALHOST, port)).await?;
        Ok(Self {
            origin: format!("http://{}", listener.local_addr()?),
            listener,
            managers: Mutex::new(Managers {
                current: client.current_endpoint().to_owned(),
                learned: Vec::new(),
                abandoned: CancellationToken::new(),
            }),
            in_use: AtomicBool::new(false),
            client: client.clone(),
        })
    }

    /// As [`Self::bind`], but uses a free port if `port` is unavailable.
    ///
    /// # Errors
    /// If no port can be bound.
    pub async fn bind_preferring(client: &Client, port: u16) -> io::Result<Self> {
        match Self::bind(client, port).await {
            Err(_) => Self::bind(client, 0).await,
            bound => bound,
        }
    }

    /// Creates a one-time link to the dashboard behind this relay. The relay then knows all managers.
    ///
    /// # Errors
    /// [`ClientError`].
    pub async fn sign_in_link(&self) -> Result<String, ClientError> {
        let code = self.client.create_sign_in_code().await?;
        self.learn_from(&self.client).await;
        self.managers().current = self.client.current_endpoint().to_owned();
        Ok(code.link(&self.origin))
    }

    /// Relays connections until the future is dropped. `report` gets a line when the manager changes or none is ready.
    pub async fn run(&self, report: impl Fn(&str)) -> Infallible {
        tokio::select! {
            never = self.accept() => never,
            never = Box::pin(self.supervise(report)) => never,
        }
    }

    fn managers(&self) -> MutexGuard<'_, Managers> {
        self.managers.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Returns all managers, the current one first. The configured endpoints stay, since they may be the only reachable ones.
    fn candidates(&self) -> Vec<String> {
        let managers = self.managers();
        let mut all = vec![managers.current.clone()];
        for url in self.client.endpoints().iter().chain(&managers.learned) {
            if !all.contains(url) {
                all.push(url.clone());
            }
        }
        all
    }

    /// Updates the list of managers. After a failure the previous list stays in use.
    async fn learn_from(&self, client: &Client) {
        if let Ok(identity) = client.identity().await {
            let urls = identity.manager_urls.iter();
            self.managers().learned = urls.filter_map(|url| endpoint(url).ok()).collect();
        }
    }

    async fn is_ready(&self, url: &str) -> bool {
        let client = self.client.probe_of(url, MANAGER_TIMEOUT);
        let is_ready = client.get("/readyz").await.is_ok();
        if is_ready {
            self.learn_from(&client).await;
        }
        is_ready
    }

    /// Leaves a manager that is down, hangs or is cut off from the quorum, as soon as another one is ready.
    async fn supervise(&self, report: impl Fn(&str)) -> Infallible {
        let mut reported = Some(self.managers().current.clone());
        loop {
            sleep(CHECK_INTERVAL).await;
            if !self.in_use.load(Ordering::Relaxed) {
                continue;
            }
            let ready = self.select_ready().await;
            if ready != reported {
                match &ready {
                    Some(url) => report(&format!("the dashboard now uses the manager at {url}")),
                    None => report("no manager is available with a quorum; the dashboard keeps trying"),
                }
                reported = ready;
            }
        }
    }

    async fn select_ready(&self) -> Option<String> {
        let mut candidates = self.candidates().into_iter();
        let current = candidates.next()?;
        if self.is_ready(&current).await {
            return Some(current);
        }
        for other in candidates {
            if !self.is_ready(&other).await {
                continue;
            }
            // During an election no manager is ready. That is no reason to close terminals and streams.
            if self.is_ready(&current).await {
                return Some(current);
            }
            let mut managers = self.managers();
            if managers.current == current {
                managers.switch_to(&other);
            }
            return Some(managers.current.clone());
        }
        None
    }

    async fn accept(&self) -> Infallible {
        let mut connections = FuturesUnordered::new();
        loop {
            self.in_use.store(!connections.is_empty(), Ordering::Relaxed);
            tokio::select! {
                accepted = self.listener.accept(), if connections.len() < MAX_CONNECTIONS => match accepted {
                    Ok((browser, _)) => connections.push(self.carry(browser)),
                    // The process is probably out of file descriptors, until a connection closes.
                    Err(_) => sleep(Duration::from_millis(100)).await,
                },
                // The browser sees for itself that a connection has failed.
                Some(_) = connections.next() => {}
            }
        }
    }

    async fn carry(&self, mut browser: TcpStream) -> io::Result<()> {
        browser.set_nodelay(true)?;
        let head = timeout(HEAD_TIMEOUT, read_head(&mut browser)).await??;
        if !is_for_loopback(&head) {
            return Err(io::ErrorKind::PermissionDenied.into());
        }
        let (mut manager, abandoned) = self.connect().await?;
        let copy = async {
            manager.write_all(&head).await?;
            manager.flush().await?;
            copy_bidirectional(&mut browser, &mut manager).await.map(drop)
        };
        abandoned.run_until_cancelled(copy).await.unwrap_or(Ok(()))
    }

    /// Connects to the first manager that responds. Nothing has been sent yet, so trying several is safe.
    async fn connect(&self) -> io::Result<(Upstream, CancellationToken)> {
        let candidates = self.candidates();
        let mut was_slow = false;
        for url in &candidates {
            let dialed = timeout(MANAGER_TIMEOUT, self.dial(url)).await;
            was_slow |= dialed.is_err();
            if let Ok(Ok(stream)) = dialed {
                let mut managers = self.managers();
                // A switch closes all streams, so a manager that is only slow is left to the readiness check. Another
                // connection may also have chosen a manager in the meantime.
                if !was_slow && managers.current != *url && candidates.first() == Some(&managers.current) {
                    managers.switch_to(url);
                }
                return Ok((stream, managers.abandoned.clone()));
            }
        }
        Err(io::ErrorKind::HostUnreachable.into())
    }

    async fn dial(&self, url: &str) -> io::Result<Upstream> {
        let url = Url::parse(url).map_err(io::Error::other)?;
        let address = url.host_str().zip(url.port_or_known_default());
        let (host, port) = address.ok_or(io::ErrorKind::InvalidInput)?;
        let host = host.trim_matches(['[', ']']);
        let stream = TcpStream::connect(&*dns::resolve(host, port).await?).await?;
        stream.set_nodelay(true)?;
        if url.scheme() == "http" {
            return Ok(Either::Right(stream));
        }
        let name = ServerName::try_from(host.to_owned()).map_err(io::Error::other)?;
        let connector = TlsConnector::from(Arc::clone(&self.client.inner.tls));
        connector.connect(name, stream).await.map(Either::Left)
    }
}

impl Managers {
    fn switch_to(&mut self, url: &str) {
        url.clone_into(&mut self.current);
        std::mem::take(&mut self.abandoned).cancel();
    }
}

/// Reads until the end of the first request's head. The result may include the start of its body.
async fn read_head(browser: &mut TcpStream) -> io::Result<Vec<u8>> {
    const END: &[u8] = b"\r\n\r\n";
    let mut head = Vec::with_capacity(4096);
    loop {
        let searched = head.len().saturating_sub(END.len());
        if head.len() >= MAX_HEAD_BYTES || browser.read_buf(&mut head).await? == 0 {
            return Err(io::ErrorKind::InvalidData.into());
        }
        if head[searched..].windows(END.len()).any(|bytes| bytes == END) {
            return Ok(head);
        }
    }
}

/// Whether a request's `Host` is this machine. A browser uses a connection for only one host.
fn is_for_loopback(head: &[u8]) -> bool {
    let head = String::from_utf8_lossy(head);
    let headers = head.lines().skip(1).take_while(|line| !line.is_empty());
    headers
        .filter_map(|line| line.split_once(':'))
        .find(|(name, _)| name.eq_ignore_ascii_case("host"))
        .and_then(|(_, host)| Url::parse(&format!("http://{}", host.trim())).ok())
        .is_some_and(|url| url.host_str().is_some_and(is_loopback))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_requests_for_this_machine_are_relayed() {
        let relayed =
            |headers: &str| is_for_loopback(format!("GET / HTTP/1.1\r\n{headers}\r\n\r\n").as_bytes());
        for own in [
            "Host: 127.0.0.1:7380",
            "Accept: */*\r\nhost: LOCALHOST",
            "Host: [::1]:1",
        ] {
            assert!(relayed(own), "{own}");
        }
        for other in [
            "Host: example.org:7380",
            "Host: localhost.example.org",
            "A: b\r\n\r\nHost: localhost",
        ] {
            assert!(!relayed(other), "{other}");
        }
    }
}
