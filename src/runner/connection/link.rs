//! Connections to managers: dial, TLS, frames, joining.

use std::{path::Path, sync::Arc};

use rustls::ClientConfig;
use tokio::{
    io::{ReadHalf, WriteHalf, split},
    net::TcpStream,
    time::timeout,
};
use tokio_rustls::{TlsConnector, client::TlsStream};

use super::pace::{ANSWER, DIAL, WRITE, dial_hedged};
use crate::{
    access::{
        ca_cross_check::CaCrossCheck,
        identity::{Identity, Managers},
    },
    dns,
    error::SessionError,
    model::session::{FromManager, FromRunner, Hello, MAX_FRAME_BYTES, spoken},
    security::{self, JoinToken, KeyRequest, SecurityError, Trust},
    wire::{self, FramedReader, FramedWriter},
};

/// Bytes that wait to go out, about, before no more is added but what can't wait.
pub(super) const AHEAD: usize = 64 << 10;

/// A connection to one manager.
pub(crate) struct Link {
    pub reader: FramedReader<ReadHalf<TlsStream<TcpStream>>>,
    pub writer: FramedWriter<WriteHalf<TlsStream<TcpStream>>>,
    /// Whether something was added since the last flush that came to its end.
    pub unsent: bool,
}

impl Link {
    /// Connects.
    pub(crate) async fn open(address: &str, tls: Arc<ClientConfig>) -> Result<Self, SessionError> {
        let stream = dial(address, tls).await?;
        Ok(Self::over(stream))
    }

    /// Connects to the current manager or, if that one is slow, to the next, which then becomes the current one.
    pub(super) async fn open_hedged(
        managers: &mut Managers,
        tls: &Arc<ClientConfig>,
    ) -> Result<Self, SessionError> {
        let attempt = |address: String| connect(address, tls.clone());
        let (address, result) = dial_hedged(managers.current(), managers.all(), attempt).await;
        if address != managers.current() {
            slow_to_accept().complain(managers.current());
            managers.turn_to(&address);
        }
        result.ok_or_else(slow_to_accept)?.map(Self::over)
    }

    fn over(stream: TlsStream<TcpStream>) -> Self {
        let (read, write) = split(stream);
        Self {
            reader: FramedReader::new(read, MAX_FRAME_BYTES),
            writer: FramedWriter::new(write, MAX_FRAME_BYTES),
            unsent: false,
        }
    }

    /// Has a frame sent with the next flush.
    pub(crate) fn push(&mut self, frame: &FromRunner) -> Result<(), SessionError> {
        self.unsent = true;
        Ok(self.writer.push(frame)?)
    }

    /// Sends a frame, and what waited before it.
    pub(crate) async fn send(&mut self, frame: &FromRunner) -> Result<(), SessionError> {
        self.push(frame)?;
        let silent = SessionError::Silent {
            what: "read the data sent to it",
            after: WRITE,
        };
        Ok(timeout(WRITE, self.writer.flush()).await.map_err(|_| silent)??)
    }

    /// The answer to the first frame.
    pub(crate) async fn answer(&mut self) -> Result<FromManager, SessionError> {
        let silent = SessionError::Silent {
            what: "respond",
            after: ANSWER,
        };
        let frame = timeout(ANSWER, self.reader.read()).await.map_err(|_| silent)?;
        // In TLS 1.3, a client learns only at its first read that its certificate was rejected.
        let frame = frame.map_err(|error| match error {
            wire::WireError::Io(error) if security::is_unknown_to_peer(&error) => {
                SessionError::Unknown(error)
            }
            error => SessionError::Wire(error),
        })?;
        match frame.ok_or(SessionError::Closed)? {
            FromManager::Refused { reason, retry } => Err(SessionError::Refused { reason, retry }),
            other => Ok(other),
        }
    }

    /// Closes the connection after a goodbye. The manager confirms the goodbye by closing its side cleanly, without a refusal.
    pub(crate) async fn close(mut self) -> Result<(), SessionError> {
        let confirmed = async {
            // This fails if the manager has already closed the connection, and reading shows how it did.
            let _ = self.writer.close().await;
            while let Some(frame) = self.reader.read().await? {
                if let FromManager::Refused { reason, .. } = frame {
                    // A final refusal would turn a requested shutdown into a failure.
                    return Err(SessionError::Refused { reason, retry: true });
                }
            }
            Ok(())
        };
        let silent = SessionError::Silent {
            what: "confirm the shutdown",
            after: ANSWER,
        };
        timeout(ANSWER, confirmed).await.map_err(|_| silent)?
    }
}

pub(crate) async fn dial(
    address: &str,
    tls: Arc<ClientConfig>,
) -> Result<TlsStream<TcpStream>, SessionError> {
    let connected = timeout(DIAL, connect(address.to_owned(), tls)).await;
    connected.map_err(|_| slow_to_accept())?
}

fn slow_to_accept() -> SessionError {
    SessionError::Silent {
        what: "accept the connection",
        after: DIAL,
    }
}

async fn connect(address: String, tls: Arc<ClientConfig>) -> Result<TlsStream<TcpStream>, SessionError> {
    let connecting = async {
        let stream = dns::connect(&address).await?;
        wire::lasting(&stream)?;
        TlsConnector::from(tls)
            .connect(security::manager_name(), stream)
            .await
    };
    connecting.await.map_err(|error| {
        if security::out_of_date(&error) {
            SessionError::Date(error)
        } else if security::is_untrusted(&error) {
            SessionError::OtherCa(error)
        } else {
            SessionError::Dial(error)
        }
    })
}

/// The runner's pending certificate signing request. It is reused until a response arrives. Managers respond to a repeated
/// enrolment as they did the first time, so a lost response does not consume another use of a token, which may be single-use.
#[derive(Default)]
pub(crate) struct SigningRequest(Option<([u8; 32], KeyRequest)>);

impl SigningRequest {
    /// The request to make with this token; another token's is another enrolment.
    fn with(&mut self, token: &JoinToken) -> Result<&KeyRequest, SecurityError> {
        let of = token.hash();
        let kept = self.0.take().filter(|(before, _)| *before == of);
        let kept = match kept {
            Some(kept) => kept,
            None => (of, KeyRequest::generate()?),
        };
        Ok(&self.0.insert(kept).1)
    }

    fn answered(&mut self) {
        self.0 = None;
    }
}

/// A connection to a manager that is known by the CA that a join token pins. Nothing was said over it yet.
pub(crate) struct Pinned {
    link: Link,
    /// Where the manager is.
    address: String,
}

impl Pinned {
    /// Connects.
    pub(crate) async fn dial(address: &str, token: &JoinToken) -> Result<Self, SessionError> {
        let stream = dial(address, security::pinned_client(token.ca())?).await?;
        Ok(Self {
            link: Link::over(stream),
            address: address.to_owned(),
        })
    }

    /// Joins: a certificate for a new key, and who this container is from now on. `managers` are all that are known.
    pub(crate) async fn enroll(
        mut self,
        token: &JoinToken,
        managers: &[String],
        hello: Hello,
        dir: &Path,
        asking: &mut SigningRequest,
    ) -> Result<Identity, SessionError> {
        let request = asking.with(token)?;
        let key = request.key_pem.clone();
        let enroll = FromRunner::Enroll {
            protocol: spoken(),
            token: token.to_string(),
            csr: request.csr_pem.clone(),
            hello,
        };
        self.link.send(&enroll).await?;
        let answer = self.link.answer().await;
        // A refusal is kept as an answer too: asked again, it would be given again.
        if let Err(SessionError::Refused { .. }) = answer {
            asking.answered();
        }
        let FromManager::Certificate { container, chain } = answer? else {
            return Err(SessionError::Unexpected("expected a certificate"));
        };
        // Another CA than the one that the token names may sign by now.
        let ca = Trust::of_chain(&chain)?;
        let opinion = CaCrossCheck {
            own: self.address,
            all: managers.to_vec(),
            tls: security::pinned_client(token.ca())?,
            trusted: token.ca(),
        };
        if !opinion.trusts(&ca).await {
            return Err(SessionError::Outvoted);
        }
        let identity = Identity::keep(dir, container, ca.pem(), chain, key)?;
        asking.answered();
        Ok(identity)
    }
}

#[cfg(test)]
mod tests {
    use std::time::{Duration, SystemTime};

    use tokio::net::TcpListener;
    use tokio_rustls::TlsAcceptor;

    use super::*;
    use crate::security::{Ca, Fingerprint};

    #[tokio::test]
    async fn a_clock_that_is_off_is_told_from_a_stranger() {
        const DAY: Duration = Duration::from_secs(86_400);
        let (ca, other) = (Ca::generate("ca").unwrap(), Ca::generate("other").unwrap());
        let now = SystemTime::now();
        let dialled = async |issuer: &Ca, issued: SystemTime| {
            let leaf = issuer.issue_manager_at(1, &[], issued).unwrap();
            let acceptor = TlsAcceptor::from(
                security::Credentials::new(leaf, &[issuer.trust().clone()])
                    .unwrap()
                    .session_server(&(Arc::new(security::NoPins) as _))
                    .unwrap(),
            );
            let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
            let address = listener.local_addr().unwrap().to_string();
            let accept = async { acceptor.accept(listener.accept().await.unwrap().0).await };
            let client = security::session_client(ca.trust(), None).unwrap();
            tokio::join!(dial(&address, client), accept).0.map(drop)
        };
        dialled(&ca, now).await.unwrap();
        for issued in [now + 3 * DAY, now - 400 * DAY] {
            let error = dialled(&ca, issued).await.unwrap_err();
            assert!(matches!(error, SessionError::Date(_)), "{error:?}");
        }
        let error = dialled(&other, now).await.unwrap_err();
        assert!(matches!(error, SessionError::OtherCa(_)), "{error:?}");
    }

    #[test]
    fn a_request_is_the_same_until_it_is_answered_and_another_for_another_token() {
        let token = || JoinToken::generate(Fingerprint::of(&[1].as_slice().into())).unwrap();
        let (one, two) = (token(), token());
        let mut asking = SigningRequest::default();
        let mut with = |token: &JoinToken| asking.with(token).unwrap().csr_pem.clone();
        let first = with(&one);
        assert_eq!(first, with(&one));
        let other = with(&two);
        assert_ne!(first, other);
        assert_eq!(other, with(&two));
        asking.answered();
        assert_ne!(other, asking.with(&two).unwrap().csr_pem);
    }
}
