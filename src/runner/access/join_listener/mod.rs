//! The port on which a runner that has not joined the cluster waits for a manager's network scan (see [`probe`](crate::probe)).
//!
//! The runner listens only while it has no usable certificate. Connections are limited in total and per source
//! ([`ConnectionLimits`]), and each one is limited in bytes and time. The runner follows an invitation (a manager's
//! request to join) only after it has reached a manager of the cluster that the invitation's token is for.

mod proving;

use std::{net::IpAddr, sync::Arc, time::Duration};

use tokio::{
    net::{TcpListener, TcpStream},
    sync::mpsc,
    task::JoinSet,
    time::{Instant, sleep, timeout},
};
use tokio_rustls::TlsAcceptor;
use tokio_util::sync::CancellationToken;

use self::proving::{PROVE, Proven, Proving};
use crate::{
    Runner, RunnerError,
    admission::{Bounds, ConnectionLimits, ConnectionPermit},
    config::{Address, RunnerConfig},
    connection::link::Pinned,
    dns,
    error::SessionError,
    join_token,
    probe::{self, Host, Invitation, ProbeError},
    security::{self, Fingerprint},
    task::SpawnBoxed,
};

/// Connections at a time: whoever scans has one.
const BOUNDS: Bounds = Bounds {
    connections: 16,
    strangers: 16,
    of_one_source: 2,
};

/// Between two log lines of one kind.
const COMPLAIN_EVERY: Duration = Duration::from_secs(60);

/// How long one invitation may be followed before another one gets its turn: its cluster may choose a leader
/// meanwhile, or a manager take the answer with it into its grave.
const FOLLOW: Duration = Duration::from_secs(30);

/// Between two tries to join by one invitation.
const FOLLOW_AGAIN: Duration = Duration::from_secs(1);

/// Pause after a failed accept.
const AFTER_FAILURE: Duration = Duration::from_millis(100);

/// The open port, and the invitations that arrive on it.
pub(crate) struct JoinListener {
    invitations: mpsc::Receiver<Proven>,
    /// Aborted when it is dropped, and all connections with it.
    _accepting: JoinSet<()>,
}

impl JoinListener {
    /// Listens, if the configuration says so. With `has_key`, the runner has joined before, and its certificate has expired.
    pub(crate) async fn open(config: &RunnerConfig, has_key: bool) -> Result<Option<Self>, RunnerError> {
        let token = match join_token(config) {
            // A runner deletes its token file after joining, and needs only its key to return.
            Err(error) if config.has_join_token() && !has_key => return Err(error),
            token => token.ok(),
        };
        // With neither a token nor a CA, any cluster could invite it.
        let may_listen = token.is_some() || config.probe.ca.is_some() || config.probe.trust_first;
        let Some(address) = config.probe.listen.as_ref().filter(|_| may_listen) else {
            return Ok(None);
        };
        let leaf = security::probe_key(&config.data_dir)?;
        let unusable = |key: &'static str, reason: String| RunnerError::config(key, reason);
        let ca = config
            .probe
            .ca
            .as_ref()
            .map(|text| text.to_ascii_lowercase().parse::<Fingerprint>());
        let ca = ca.transpose().map_err(|e| unusable("probe.ca", format!("{e}")))?;
        let key = leaf.fingerprint().ok_or_else(|| {
            unusable(
                "data_dir",
                "probe.pem in this directory contains no certificate".into(),
            )
        })?;
        let host = Host {
            name: config.name.parse().map_err(|e| RunnerError::config("name", e))?,
            key,
            token,
            ca,
        };
        let acceptor = TlsAcceptor::from(security::probe_server(&leaf)?);
        let listener = listen(address).await?;
        match &host.token {
            Some(_) => {
                tracing::info!(%address, "waiting for a scan by a manager that knows this runner's join token");
            }
            None => {
                tracing::info!(%address, fingerprint = %host.key, "waiting to be discovered and approved");
            }
        }
        let (invite, invitations) = mpsc::channel(proving::AT_ONCE);
        let mut accepting = JoinSet::new();
        accepting.spawn_boxed(accept(listener, acceptor, Arc::new(host), invite));
        Ok(Some(Self {
            invitations,
            _accepting: accepting,
        }))
    }

    /// The next invitation that has reached a manager. Waits for ever when there is no listener.
    pub(crate) async fn invitation(join_listener: &mut Option<Self>) -> Proven {
        if let Some(join_listener) = join_listener
            && let Some(invitation) = join_listener.invitations.recv().await
        {
            return invitation;
        }
        std::future::pending().await
    }
}

impl Runner {
    /// Listens as long as this runner has not joined, and stops once it has.
    pub(crate) async fn update_join_listener(
        &self,
        join_listener: &mut Option<JoinListener>,
        config: &RunnerConfig,
    ) -> Result<(), RunnerError> {
        let joined = self.identity.as_ref().is_some_and(|known| !known.expired());
        if joined {
            *join_listener = None;
        } else if join_listener.is_none() {
            *join_listener = JoinListener::open(config, self.identity.is_some()).await?;
        }
        Ok(())
    }

    /// Joins where an invitation says. What else it says is believed once a manager has let this runner in:
    /// until then a failure costs nothing but time.
    pub(crate) async fn follow(&mut self, proven: Proven, shutdown: &CancellationToken) {
        let following = timeout(FOLLOW, self.join_by(proven));
        if let Some(Err(_)) = shutdown.run_until_cancelled(following).await {
            tracing::warn!("could not join within {FOLLOW:?} of an invitation; waiting for another one");
        }
    }

    /// Asks one manager after the other, with the same request, so that an answer that was lost is had from
    /// the next one.
    async fn join_by(&mut self, proven: Proven) {
        let Proven {
            invitation: Invitation { managers, token },
            at,
            link,
        } = proven;
        let mut link = Some(link);
        let first = managers.iter().position(|address| *address == at).unwrap_or(0);
        for address in managers.iter().cycle().skip(first) {
            tracing::info!(manager = %address, "joining by invitation");
            let pinned = match link.take() {
                Some(pinned) => Ok(pinned),
                None => Pinned::dial(address, &token).await,
            };
            let hello = self.about.clone();
            let joined = match pinned {
                Ok(pinned) => {
                    let asking = &mut self.asking;
                    pinned.enroll(&token, &managers, hello, &self.dir, asking).await
                }
                Err(error) => Err(error),
            };
            match joined {
                Ok(identity) => {
                    self.identity = Some(identity);
                    self.managers.learn(managers.clone());
                    self.managers.turn_to(address);
                    return;
                }
                Err(error) => {
                    error.complain(address);
                    if let SessionError::Refused { retry: false, .. } = error {
                        return;
                    }
                }
            }
            sleep(FOLLOW_AGAIN).await;
        }
    }
}

async fn listen(address: &Address) -> Result<TcpListener, RunnerError> {
    let bound = dns::bind(address.host(), address.port()).await;
    bound.map_err(|error| {
        RunnerError::config(
            "probe.listen",
            format!("cannot listen on {address}: {error}; set it to a free address of this machine"),
        )
    })
}

/// Whether a log line of some kind is due.
#[derive(Default)]
struct Due(Option<Instant>);

impl Due {
    fn now(&mut self) -> bool {
        let due = self.0.is_none_or(|last| last.elapsed() >= COMPLAIN_EVERY);
        if due {
            self.0 = Some(Instant::now());
        }
        due
    }
}

/// When each kind of the join listener's log lines is due.
#[derive(Default)]
struct Lines {
    full: Due,
    failed: Due,
    odd: Due,
    nowhere: Due,
    lost: Due,
}

async fn accept(listener: TcpListener, acceptor: TlsAcceptor, host: Arc<Host>, invite: mpsc::Sender<Proven>) {
    let limits = ConnectionLimits::new(BOUNDS);
    let (bring, mut brought) = mpsc::channel(BOUNDS.connections);
    let mut proving = Proving::default();
    let mut due = Lines::default();
    let mut talks: JoinSet<(IpAddr, Result<(), ProbeError>)> = JoinSet::new();
    loop {
        let accepted = tokio::select! {
            accepted = listener.accept() => accepted,
            Some(Ok((address, ended))) = talks.join_next() => {
                if let Err(error) = ended {
                    complain(&mut due.odd, address, &error);
                }
                continue;
            }
            Some((source, invitation)) = brought.recv() => {
                proving.begin(source, invitation);
                continue;
            }
            Some(proof) = proving.next() => {
                match proof {
                    Ok(proven) => {
                        if invite.try_send(proven).is_err() && due.lost.now() {
                            tracing::warn!("dropped an invitation: too many are pending");
                        }
                    }
                    Err(unproven) if due.nowhere.now() => {
                        let source = unproven.source;
                        tracing::warn!(%source, "could not reach a manager of the inviting cluster within {PROVE:?}");
                    }
                    Err(_) => {}
                }
                continue;
            }
        };
        match accepted {
            Ok((stream, from)) => {
                let from = quorate_runtime::interfaces::unmapped(from);
                let permit = limits.admit(from.ip());
                if permit.as_ref().is_none_or(|permit| permit.crowded) && due.full.now() {
                    tracing::warn!(%from, "too many connections to the probe port; closed the oldest idle one, or else the newest");
                }
                let Some(permit) = permit else { continue };
                let (acceptor, host, bring) = (acceptor.clone(), host.clone(), bring.clone());
                talks.spawn_boxed(async move {
                    let talk = talk(stream, acceptor, &host, &permit, &bring);
                    // A connection that was replaced is not worth a log line.
                    let ended = permit.stay(talk).await.unwrap_or(Ok(()));
                    (from.ip(), ended)
                });
            }
            Err(error) => {
                if due.failed.now() {
                    tracing::warn!(%error, "cannot accept a connection to the probe port");
                }
                sleep(AFTER_FAILURE).await;
            }
        }
    }
}

/// Looking and going again is what scans do; the rest is worth a line.
fn complain(due: &mut Due, address: IpAddr, error: &ProbeError) {
    match error {
        ProbeError::Io(_) => tracing::debug!(%address, %error, "a connection to the probe port closed"),
        _ if due.now() => tracing::warn!(%address, %error, "a handshake on the probe port failed"),
        _ => {}
    }
}

async fn talk(
    stream: TcpStream,
    acceptor: TlsAcceptor,
    host: &Host,
    permit: &ConnectionPermit,
    bring: &mpsc::Sender<(IpAddr, Invitation)>,
) -> Result<(), ProbeError> {
    let talk = async {
        stream.set_nodelay(true)?;
        let mut stream = acceptor.accept(stream).await?;
        permit.hold();
        let take = |invitation| bring.try_send((permit.source(), invitation)).is_ok();
        let ended = probe::answer(&mut stream, host, take).await;
        let _ = tokio::io::AsyncWriteExt::shutdown(&mut stream).await;
        ended
    };
    timeout(probe::TALK, talk).await.unwrap_or(Err(ProbeError::Slow))
}

#[cfg(test)]
mod tests {
    use std::net::SocketAddr;

    use tokio::io::AsyncReadExt;

    use super::*;
    use crate::probe::{ProbeResult, Prober};

    /// A hang timeout.
    const PATIENCE: Duration = Duration::from_secs(60);

    #[tokio::test]
    async fn a_returning_runner_needs_no_token_file_and_is_not_open_to_any_cluster() {
        security::install_crypto();
        let dir = tempfile::tempdir().unwrap();
        let mut config = RunnerConfig {
            name: "box".into(),
            data_dir: dir.path().into(),
            join_token_file: Some(dir.path().join("join.token")),
            ..RunnerConfig::default()
        };
        config.probe.listen = Some("127.0.0.1:7403".parse().unwrap());
        assert!(JoinListener::open(&config, false).await.is_err());
        assert!(JoinListener::open(&config, true).await.unwrap().is_none());
    }

    /// A join listener without a token, which anybody may invite.
    async fn open() -> (SocketAddr, Fingerprint, mpsc::Receiver<Proven>, JoinSet<()>) {
        security::install_crypto();
        let dir = tempfile::tempdir().unwrap();
        let leaf = security::probe_key(dir.path()).unwrap();
        let key = leaf.fingerprint().unwrap();
        let host = Host {
            name: "box".parse().unwrap(),
            key,
            token: None,
            ca: None,
        };
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let place = listener.local_addr().unwrap();
        let acceptor = TlsAcceptor::from(security::probe_server(&leaf).unwrap());
        let (invite, invitations) = mpsc::channel(proving::AT_ONCE);
        let mut task = JoinSet::new();
        task.spawn(accept(listener, acceptor, Arc::new(host), invite));
        (place, key, invitations, task)
    }

    /// Two connections that said nothing kept every scan from their address out until their time was up.
    #[tokio::test]
    async fn silent_connections_keep_no_scan_out() {
        let (place, key, _invitations, _task) = open().await;
        let mut silent = TcpStream::connect(place).await.unwrap();
        let _second = TcpStream::connect(place).await.unwrap();
        let prober = Prober::anywhere().unwrap();
        let seen = prober.visit(place, |_| None, Vec::new()).await;
        assert!(
            matches!(&seen, ProbeResult::Candidate { key: shown, .. } if *shown == key),
            "{seen:?}"
        );
        let gone = timeout(PATIENCE, silent.read(&mut [0; 1])).await;
        assert!(matches!(gone, Ok(Ok(0) | Err(_))), "{gone:?}");
    }

    /// The one who invited first had the runner for itself for a quarter of a minute.
    #[tokio::test]
    async fn an_invitation_into_nowhere_does_not_keep_the_next_one_out() {
        let (place, key, mut invitations, _task) = open().await;
        let ca = security::Ca::generate("one").unwrap();
        let leaf = ca.issue_manager(1, &[]).unwrap();
        let manager = TlsAcceptor::from(
            security::Credentials::new(leaf, &[ca.trust().clone()])
                .unwrap()
                .session_server(&(Arc::new(security::NoPins) as _))
                .unwrap(),
        );
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let nowhere = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let prober = Prober::anywhere().unwrap();
        for listener in [&nowhere, &listener] {
            let opened = prober.again(place, &key.to_string()).await.unwrap();
            let managers = vec![listener.local_addr().unwrap().to_string()];
            let token = security::JoinToken::generate(ca.fingerprint())
                .unwrap()
                .to_string();
            opened.invite(managers, Some(token)).await.unwrap();
        }
        let met = async { manager.accept(listener.accept().await.unwrap().0).await.unwrap() };
        let both = async { tokio::join!(met, invitations.recv()) };
        let (_stream, proven) = timeout(PATIENCE, both).await.expect("not followed");
        let at = listener.local_addr().unwrap().to_string();
        assert_eq!(proven.unwrap().at, at);
    }
}
