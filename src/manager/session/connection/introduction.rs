//! What the first frame of a connection to the session port says: whom it introduces, and what for.

use std::time::SystemTime;

use crate::{
    model::{
        ContainerId, Mismatch, Versions,
        session::{FromRunner, Hello, spoken},
    },
    security::{PeerIdentity, PeerRole},
    session::{Refusal, access::readmit, streams},
    wire::{self, WireError},
};

/// The first frame of a connection, or the reason to reject it immediately.
pub(in crate::session) type FirstFrame = Result<FromRunner, Refusal>;

/// The first frame, unless it offers other versions alone: of that only the beginning can be counted on,
/// which is the kind of frame and the versions.
pub(super) fn understood(body: &[u8]) -> Result<FirstFrame, WireError> {
    let frame = wire::decode(body);
    let theirs = match &frame {
        Ok(
            FromRunner::Enroll { protocol, .. }
            | FromRunner::JoinManager { protocol, .. }
            | FromRunner::Hello { protocol, .. },
        ) => Some(*protocol),
        Ok(_) => None,
        Err(_) => match postcard::take_from_bytes::<(u32, Versions)>(body) {
            Ok(((0..=2, theirs), _)) => Some(theirs),
            _ => None,
        },
    };
    match theirs.map(|theirs| (theirs, Versions::common(spoken(), theirs))) {
        Some((theirs, Err(mismatch))) => Ok(Err(no_common_version(theirs, mismatch))),
        _ => Ok(Ok(frame?)),
    }
}

/// A first frame of any bytes is understood, refused, or put down as no frame of ours.
#[cfg(feature = "fuzzing")]
pub(in crate::session) fn fuzzing(body: &[u8]) {
    if let Ok(Ok(frame)) = understood(body) {
        let again = wire::fuzzing::frame(&frame);
        assert!(matches!(understood(&again[wire::HEADER..]), Ok(Ok(same)) if same == frame));
    }
}

/// Not for good: one of the two will be upgraded, and until then the runner's agents go on.
fn no_common_version(theirs: Versions, mismatch: Mismatch) -> Refusal {
    let first = match mismatch {
        Mismatch::WeAreOlder => "this manager",
        Mismatch::TheyAreOlder => "the connecting node",
    };
    Refusal::for_now(format!(
        "this manager supports session protocol versions {}, but the connecting node supports {theirs}: upgrade {first} first",
        spoken()
    ))
}

/// The purpose of a runner's connection.
pub(in crate::session) enum ConnectionPurpose {
    Session(ContainerId, Box<(u16, Hello)>),
    Streams(streams::Claim),
    /// The runner requests a new certificate.
    Again(ContainerId, readmit::Request),
}

impl ConnectionPurpose {
    /// Whose runner it is.
    pub(in crate::session) fn container(&self) -> ContainerId {
        match self {
            Self::Session(id, _) | Self::Again(id, _) => *id,
            Self::Streams(claim) => claim.container,
        }
    }
}

/// The runner that a certificate and its first frame introduce.
pub(super) fn introduced(frame: FromRunner, identity: &PeerIdentity) -> Result<ConnectionPurpose, Refusal> {
    let id = match identity.role {
        PeerRole::Runner => identity.name.parse().map_err(|_| {
            Refusal::for_good(format!(
                "the certificate names `{}`, which is not a container ID",
                identity.name
            ))
        })?,
        PeerRole::Manager => {
            return Err(Refusal::for_good(
                "this port is for runners: managers connect to the peer port",
            ));
        }
    };
    let claim = |boot, ticket| {
        ConnectionPurpose::Streams(streams::Claim {
            container: id,
            boot,
            key: identity.key,
            not_after: identity.not_after,
            ticket,
        })
    };
    match frame {
        FromRunner::Renew { csr } => Ok(ConnectionPurpose::Again(
            id,
            readmit::Request { csr, start: None },
        )),
        FromRunner::Enroll { csr, hello, .. } => {
            let start = Some((hello.boot, hello.start));
            Ok(ConnectionPurpose::Again(id, readmit::Request { csr, start }))
        }
        _ if identity.not_after <= SystemTime::now() => Err(Refusal::for_now(
            "the runner's certificate has expired: the runner must renew it first",
        )),
        FromRunner::Hello { protocol, hello } => {
            let common = Versions::common(spoken(), protocol);
            let version = common.map_err(|mismatch| no_common_version(protocol, mismatch))?;
            Ok(ConnectionPurpose::Session(id, Box::new((version, hello))))
        }
        FromRunner::Streams { container, .. } if container != id => Err(Refusal::for_good(format!(
            "the certificate is for container {id}, not for {container}"
        ))),
        FromRunner::Streams { boot, ticket, .. } => Ok(claim(boot, Some(ticket))),
        FromRunner::CallsOnly { boot } => Ok(claim(boot, None)),
        _ => Err(Refusal::for_good(
            "a runner with a certificate must send hello first",
        )),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_version_counts_where_the_rest_is_not_understood() {
        let later = Versions::only(900);
        let frame = postcard::to_vec(&(2_u32, later, "more")).unwrap();
        let refusal = no_common_version(later, Mismatch::WeAreOlder);
        assert!(refusal.retry, "a runner goes on with its agents and tries again");
        assert_eq!(understood(&frame).unwrap(), Err(refusal));
        let noise = postcard::to_vec(&(900_u32, later)).unwrap();
        assert!(understood(&noise).is_err());
        let ours = postcard::to_vec(&FromRunner::Goodbye).unwrap();
        assert_eq!(understood(&ours).unwrap(), Ok(FromRunner::Goodbye));
    }
}
