//! TLS handshakes, each in its turn.
//!
//! A handshake takes some hundred microseconds of a processor, in two steps: an answer to the first word, and a look at what
//! came back. When a manager dies, thousands of runners dial another one at once. Were all of them answered side by side,
//! all would be done late, give up and dial again; and everything else that this process has to do would wait behind them.
//!
//! So all of them are done on one thread, which takes one processor at most, and a fair part where others want it. Few wait in
//! its line. Those that have begun do not wait for those that have not, and each source has few in the line: who dials a
//! thousand times gets no more than others.

use std::{
    io,
    sync::{Arc, LazyLock},
    task::Poll,
};

use futures::poll;
use tokio::{
    io::Interest,
    net::TcpStream,
    runtime::{Builder, Runtime},
    sync::{Semaphore, SemaphorePermit},
};
use tokio_rustls::{Accept, TlsAcceptor, server::TlsStream};
use tokio_util::task::AbortOnDropHandle;

use super::ConnectionPermit;

/// Steps of one kind that are in the line at a time: enough that it is never empty, and few to wait behind.
const AT_ONCE: usize = 4;

/// The thread on which handshakes are done. Connections stay with the runtime that has accepted them. Where the system gives no
/// thread, they are done among everything else.
static THREAD: LazyLock<Option<Runtime>> = LazyLock::new(|| {
    let thread = Builder::new_multi_thread()
        .worker_threads(1)
        .thread_name("handshakes")
        .build();
    thread
        .inspect_err(
            |error| tracing::warn!(%error, "cannot start the TLS handshake thread; using the shared threads"),
        )
        .ok()
});

/// The turns at one port. Strangers can't take those of others.
#[derive(Debug, Default)]
pub struct Handshakes {
    /// Of sources from which somebody known came lately.
    known: Arc<Turns>,
    strangers: Arc<Turns>,
}

/// Turns for steps of handshakes.
#[derive(Debug)]
pub(super) struct Turns {
    first: Semaphore,
    next: Semaphore,
}

impl Default for Turns {
    fn default() -> Self {
        Self {
            first: Semaphore::new(AT_ONCE),
            next: Semaphore::new(AT_ONCE),
        }
    }
}

impl Turns {
    async fn wait(&self, has_begun: bool) -> io::Result<SemaphorePermit<'_>> {
        let turns = if has_begun { &self.next } else { &self.first };
        // They are never closed.
        turns.acquire().await.map_err(io::Error::other)
    }
}

impl Handshakes {
    /// Shakes hands with whoever has this permit, in its turn. The caller sets the bound in time.
    ///
    /// # Errors
    /// When the connection is over, or the handshake fails.
    pub async fn accept(
        &self,
        permit: &ConnectionPermit,
        acceptor: &TlsAcceptor,
        stream: TcpStream,
    ) -> io::Result<TlsStream<TcpStream>> {
        let all = if permit.is_known() {
            &self.known
        } else {
            &self.strangers
        };
        // Nothing is prepared for who says nothing.
        heard(Some(&stream)).await?;
        let steps = shake_hands(permit.turns().clone(), all.clone(), acceptor.accept(stream));
        match &*THREAD {
            Some(thread) => AbortOnDropHandle::new(thread.spawn(steps))
                .await
                .map_err(io::Error::other)?,
            None => steps.await,
        }
    }
}

/// Does each step when it is its turn, among those of its source and among all.
async fn shake_hands(
    of_source: Arc<Turns>,
    all: Arc<Turns>,
    mut handshake: Accept<TcpStream>,
) -> io::Result<TlsStream<TcpStream>> {
    let mut has_begun = false;
    loop {
        // Who says nothing waits for no turn. What this side says fits into the system's buffer.
        heard(handshake.get_ref()).await?;
        let _of_source = of_source.wait(has_begun).await?;
        let _of_all = all.wait(has_begun).await?;
        // It may have given up meanwhile: a step with nobody would cost the next one its turn.
        heard(handshake.get_ref()).await?;
        if let Poll::Ready(done) = poll!(&mut handshake) {
            return done;
        }
        has_begun = true;
    }
}

/// Waits until the other side has said something, and has not gone.
async fn heard(stream: Option<&TcpStream>) -> io::Result<()> {
    // There is none when the handshake is over.
    let Some(stream) = stream else { return Ok(()) };
    if stream.ready(Interest::READABLE).await?.is_read_closed() {
        return Err(io::ErrorKind::ConnectionAborted.into());
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use std::{sync::Mutex, thread};

    use rustls::{
        ClientConfig, RootCertStore, ServerConfig,
        server::{ClientHello, ResolvesServerCert},
        sign::CertifiedKey,
    };
    use tokio::net::TcpListener;
    use tokio_rustls::TlsConnector;

    use super::*;
    use crate::admission::{Bounds, ConnectionLimits};

    /// Has no certificate, and notes on which thread it was asked for one.
    #[derive(Debug, Default)]
    struct Nobody(Mutex<Vec<String>>);

    impl ResolvesServerCert for Nobody {
        fn resolve(&self, _: ClientHello<'_>) -> Option<Arc<CertifiedKey>> {
            let thread = thread::current().name().unwrap_or_default().to_owned();
            self.0.lock().unwrap().push(thread);
            None
        }
    }

    /// Heartbeats stood in one line with the handshakes of thousands.
    #[tokio::test]
    async fn nothing_else_waits_behind_handshakes() {
        let (provider, asked) = (
            Arc::new(quorate_runtime::crypto::provider()),
            Arc::new(Nobody::default()),
        );
        let client = ClientConfig::builder_with_provider(provider.clone());
        let client = client.with_safe_default_protocol_versions().unwrap();
        let client = client.with_root_certificates(RootCertStore::empty());
        let connector = TlsConnector::from(Arc::new(client.with_no_client_auth()));
        let server = ServerConfig::builder_with_provider(provider);
        let server = server.with_safe_default_protocol_versions().unwrap();
        let server = server.with_no_client_auth().with_cert_resolver(asked.clone());
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let stream = TcpStream::connect(listener.local_addr().unwrap()).await.unwrap();
        let (accepted, from) = listener.accept().await.unwrap();
        let limits = ConnectionLimits::new(Bounds {
            connections: 1,
            strangers: 1,
            of_one_source: 1,
        });
        let (permit, handshakes) = (limits.admit(from.ip()).unwrap(), Handshakes::default());
        let acceptor = TlsAcceptor::from(Arc::new(server));
        let (refused, failed) = tokio::join!(
            connector.connect("nobody.example".try_into().unwrap(), stream),
            handshakes.accept(&permit, &acceptor, accepted)
        );
        assert!(refused.is_err() && failed.is_err());
        assert_eq!(*asked.0.lock().unwrap(), ["handshakes"]);
    }
}
