//! The first two frames of a connection. Their form never changes: they have to be understood by every
//! version there will be.

use std::{
    fmt, io,
    sync::{Arc, OnceLock, Weak},
    time::Duration,
};

use serde::{Deserialize, Serialize};
use tokio::time::timeout;

use super::{BoxedStream, Dial, LocalNode, Members, MembershipStatus, io_error, reachability::Reachability};
use crate::{
    model::{ManagerId, Mismatch, PeerInfo, Versions},
    wire,
};

/// How long dialling and the first two frames may take.
pub(super) const HANDSHAKE: Duration = Duration::from_secs(1);

/// The largest hello, and the largest answer to it, in bytes.
const MAX_HELLO: usize = 1024;
const MAX_WELCOME: usize = 4096;

/// The purpose of a connection between managers. New numbers may be added, but a number is never reused.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct ConnectionKind(u8);

impl ConnectionKind {
    /// Pipelined log entries; nothing else.
    pub const APPEND: Self = Self(0);
    /// Heartbeats, votes, handing over leadership.
    pub const CONTROL: Self = Self(1);
    /// Snapshots.
    pub const SNAPSHOT: Self = Self(2);
    /// All other questions between members.
    pub const FORWARD: Self = Self(3);
    /// Questions of a manager that is no member yet.
    pub const JOIN: Self = Self(4);
    /// Streams into containers, multiplexed.
    pub const STREAMS: Self = Self(5);
    /// The Unix sockets of engines.
    pub const ENGINES: Self = Self(6);
    /// Questions that take long, because the other side fetches a blob before it answers.
    pub const BLOBS: Self = Self(7);
    /// The bytes of blobs. Those questions wait for these, so the two must not share their places.
    pub const BLOB_PARTS: Self = Self(8);
    /// Transient messages.
    pub const HUB: Self = Self(9);

    /// Whether it serves a manager that the membership here does not have, where another member knows it: this one may be
    /// behind, and that one the leader that it needs.
    fn serves_later_ones(self) -> bool {
        matches!(self, Self::APPEND | Self::CONTROL | Self::SNAPSHOT)
    }
}

/// The first frame of a connection.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub struct Hello {
    versions: Versions,
    from: ManagerId,
    incarnation: u64,
    to: ManagerId,
    lane: ConnectionKind,
}

#[cfg(any(feature = "fuzzing", test))]
impl Hello {
    /// One of manager 1 to manager 3.
    pub fn sample(lane: ConnectionKind) -> Self {
        Self {
            versions: Versions::only(1),
            from: 1,
            incarnation: 2,
            to: 3,
            lane,
        }
    }
}

/// The answer to it.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub enum Welcome {
    /// The connection is open.
    Open {
        /// The data directory of who answers.
        incarnation: u64,
        /// The version that both sides speak from here on.
        version: u16,
    },
    /// It is not, and why. Trying again may help.
    Refused {
        /// Why.
        reason: String,
    },
}

/// How this manager comes to others, and as whom.
#[derive(Clone)]
pub(super) struct Dialer {
    pub dial: Arc<dyn Dial>,
    pub me: LocalNode,
    pub reachable: Arc<Reachability>,
    /// Weak, as consensus holds the peers itself.
    members: Arc<OnceLock<Weak<dyn Members>>>,
}

impl fmt::Debug for Dialer {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Dialer")
            .field("me", &self.me)
            .finish_non_exhaustive()
    }
}

impl Dialer {
    pub fn new(dial: Arc<dyn Dial>, me: LocalNode) -> Self {
        Self {
            dial,
            me,
            reachable: Arc::default(),
            members: Arc::default(),
        }
    }

    pub fn set_members<T: Members>(&self, members: &Arc<T>) {
        let members: Arc<dyn Members> = members.clone();
        // A second one would be the same: there is one consensus a manager.
        let _ = self.members.set(Arc::downgrade(&members));
    }

    pub fn members(&self) -> Option<Arc<dyn Members>> {
        self.members.get()?.upgrade()
    }

    /// Connects, says hello and checks who answers; gives that one's incarnation too.
    pub async fn open(
        &self,
        lane: ConnectionKind,
        target: ManagerId,
        info: &PeerInfo,
        expected: Option<u64>,
    ) -> io::Result<(BoxedStream, u64)> {
        timeout(HANDSHAKE, self.shake_hands(lane, target, info, expected))
            .await
            .unwrap_or_else(|_| Err(io::ErrorKind::TimedOut.into()))
    }

    async fn shake_hands(
        &self,
        lane: ConnectionKind,
        target: ManagerId,
        info: &PeerInfo,
        expected: Option<u64>,
    ) -> io::Result<(BoxedStream, u64)> {
        // Who comes in knows addresses only.
        let who = (lane != ConnectionKind::JOIN).then_some(target);
        let mut stream = self.dial.dial(info.peer.clone(), who).await?;
        let spoken = spoken(self.members().as_deref());
        let hello = Hello {
            versions: spoken,
            from: self.me.id,
            incarnation: self.me.incarnation,
            to: target,
            lane,
        };
        let sent = wire::write_frame(&mut stream, &hello, MAX_HELLO).await;
        // Who has closed the connection may have said why before.
        let answer = wire::read_frame(&mut stream, MAX_WELCOME).await;
        let answer = answer.map_err(io_error)?;
        sent.map_err(io_error)?;
        match answer {
            Some(Welcome::Open { version, .. }) if !spoken.has(version) => Err(io::Error::new(
                io::ErrorKind::InvalidData,
                format!("manager {target} responded with protocol version {version}, which was not offered"),
            )),
            Some(Welcome::Open { incarnation, .. }) if expected.is_none_or(|e| e == incarnation) => {
                // `JOIN` does not count: removed managers may use it, and the responder may not be `target`.
                if lane != ConnectionKind::JOIN {
                    self.reachable.set(target, true);
                }
                Ok((stream, incarnation))
            }
            Some(Welcome::Open { .. }) => Err(io::Error::new(
                io::ErrorKind::PermissionDenied,
                format!(
                    "manager {target} has a different data directory from the one registered in the cluster: \
                     remove that manager and join it again as a new manager"
                ),
            )),
            Some(Welcome::Refused { reason }) => {
                Err(io::Error::new(io::ErrorKind::ConnectionRefused, reason))
            }
            None => Err(io::ErrorKind::UnexpectedEof.into()),
        }
    }
}

/// What is spoken with other managers. One that speaks only versions below the cluster's would not understand what
/// it is sent.
fn spoken(members: Option<&dyn Members>) -> Versions {
    Versions::of_managers().not_below(members.map_or(0, Members::cluster_version))
}

/// Who has been let in, and for what.
#[derive(Debug, Clone, Copy)]
pub(super) struct Caller {
    pub from: ManagerId,
    pub lane: ConnectionKind,
}

/// Reads the hello of a manager whose certificate was issued for `authenticated`, and answers it. `None`
/// when the connection is not to be served.
pub(super) async fn receive(
    stream: &mut BoxedStream,
    me: LocalNode,
    members: Option<&dyn Members>,
    authenticated: ManagerId,
) -> Option<Caller> {
    let hello: Hello = match timeout(HANDSHAKE, wire::read_frame(stream, MAX_HELLO)).await {
        Ok(Ok(Some(hello))) => hello,
        Ok(Err(error)) if error.is_violation() => {
            tracing::warn!(peer = authenticated, %error, "a peer connection did not start with a valid hello message");
            return None;
        }
        _ => return None,
    };
    let mut checked = check(me, members, &hello, authenticated);
    if checked.is_ok() && !is_one_of(members, &hello).await {
        checked = Err(no_member(hello.from));
    }
    let answer = match checked {
        Ok(version) => Welcome::Open {
            incarnation: me.incarnation,
            version,
        },
        Err(reason) => Welcome::Refused { reason },
    };
    let sent = timeout(HANDSHAKE, wire::write_frame(stream, &answer, MAX_WELCOME)).await;
    if let Welcome::Refused { reason } = answer {
        tracing::warn!(peer = authenticated, %reason, "rejected a connection from a manager");
        return None;
    }
    matches!(sent, Ok(Ok(()))).then_some(Caller {
        from: hello.from,
        lane: hello.lane,
    })
}

/// Whether a manager belongs to the cluster, as far as can be found out now. To find it out the others are asked on the lane
/// of questions, which has to do without.
async fn is_one_of(members: Option<&dyn Members>, Hello { from, lane, .. }: &Hello) -> bool {
    match members {
        Some(members) if !matches!(*lane, ConnectionKind::JOIN | ConnectionKind::FORWARD) => {
            members.standing(*from) == MembershipStatus::Unformed || members.is_vouched_for(*from).await
        }
        _ => true,
    }
}

fn no_member(id: ManagerId) -> String {
    format!("manager {id} is not a member of this cluster")
}

/// The version to speak, or why this connection must not be served.
fn check(
    me: LocalNode,
    members: Option<&dyn Members>,
    hello: &Hello,
    authenticated: ManagerId,
) -> Result<u16, String> {
    let (from, to, lane) = (hello.from, hello.to, hello.lane);
    let spoken = spoken(members);
    let version = Versions::common(spoken, hello.versions).map_err(|mismatch| {
        let first = match mismatch {
            Mismatch::TheyAreOlder => from,
            Mismatch::WeAreOlder => me.id,
        };
        format!(
            "manager {from} supports peer protocol version {}, but manager {} supports {spoken}: upgrade manager \
             {first} first",
            hello.versions, me.id
        )
    })?;
    if from != authenticated {
        return Err(format!(
            "the certificate of manager {authenticated} cannot be used to connect as manager {from}"
        ));
    }
    // One that comes in knows addresses only: whoever has the place of a removed manager by now can
    // tell it where it stands, and let it in.
    if to != me.id && lane != ConnectionKind::JOIN {
        return Err(format!(
            "this is manager {}, not {to}: check the peer addresses",
            me.id
        ));
    }
    match members.map_or(MembershipStatus::Unformed, |members| members.standing(from)) {
        MembershipStatus::Member { incarnation }
            if incarnation != hello.incarnation && lane != ConnectionKind::JOIN =>
        {
            Err(format!(
                "manager {from} is registered with a different data directory: its data was lost, so it cannot \
                 rejoin under the same id; remove it and join it as a new manager"
            ))
        }
        MembershipStatus::Removed if lane != ConnectionKind::JOIN => Err(no_member(from)),
        MembershipStatus::Stranger if lane != ConnectionKind::JOIN && !lane.serves_later_ones() => {
            Err(no_member(from))
        }
        _ => Ok(version),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_manager_below_the_floor_is_told_to_upgrade() {
        let me = LocalNode {
            id: 3,
            incarnation: 7,
        };
        let hello = |last| Hello {
            versions: Versions::between(1, last),
            ..Hello::sample(ConnectionKind::APPEND)
        };
        assert_eq!(check(me, None, &hello(4), 1), Ok(4));
        let reason = check(me, None, &hello(3), 1).unwrap_err();
        assert!(reason.ends_with("upgrade manager 1 first"), "{reason}");
    }
}
