//! On whose behalf something is proposed.

use std::{fmt, net::IpAddr, sync::Arc};

use serde::{Deserialize, Serialize};

use crate::{ContainerId, JoinTokenId, Name, Scope, SsoIdentity, TokenId};

/// Who is behind a proposal, and from where. Names are those of the moment.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum Principal {
    /// A manager by itself: it founds the cluster, or carries out a change of the managers.
    Manager,
    /// A loop of the leader.
    Loop(ControllerKind),
    /// Whoever holds an API token.
    Token {
        /// The token's id.
        id: TokenId,
        /// Its name.
        name: Name,
        /// Where the request came from.
        from: Option<IpAddr>,
    },
    /// Whoever shows a join token: a runner or a manager that is not known yet.
    Newcomer {
        /// The join token's id.
        token: JoinTokenId,
        /// Where it came from.
        from: IpAddr,
    },
    /// The runner of a container, by its certificate.
    Runner {
        /// The container.
        container: ContainerId,
        /// Where it came from.
        from: IpAddr,
    },
    /// The holder of an API token that is limited to namespaces, or that came from single sign-on.
    Member(Box<Member>),
}

/// The holder of a token, with the limits that apply enforces even if the token has been revoked meanwhile.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Member {
    /// The token's id.
    pub id: TokenId,
    /// The token's name.
    pub name: Name,
    /// The address of the client.
    pub from: Option<IpAddr>,
    /// The token's namespaces.
    pub scope: Scope,
    /// The person or job that signed in.
    pub identity: Option<Arc<SsoIdentity>>,
}

impl Principal {
    /// Whether it is a client of the API, and no part of the cluster.
    pub fn is_client(&self) -> bool {
        self.token().is_some()
    }

    /// The id of a client's token.
    pub fn token(&self) -> Option<TokenId> {
        match self {
            Self::Token { id, .. } => Some(*id),
            Self::Member(member) => Some(member.id),
            _ => None,
        }
    }

    /// The namespaces that it is limited to, or `None` if it is not limited.
    pub fn scope(&self) -> Option<&Scope> {
        match self {
            Self::Member(member) if !member.scope.is_cluster() => Some(&member.scope),
            _ => None,
        }
    }
}

/// The controller on the leader that proposed a command.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub enum ControllerKind {
    /// Places replicas, and puts them to sleep.
    Schedule,
    /// Detects failed containers from missed heartbeats.
    Liveness,
    /// Opens and closes the circuit breaker.
    Breaker,
    /// Watches engines.
    Discover,
    /// Installs runners in containers.
    Adopt,
    /// Scans networks.
    Scan,
    /// Removes the records of containers that stopped long ago, and unused bundles and secrets of environment files.
    Forget,
    /// Rotates the cluster's CA.
    Authority,
    /// Replaces replicas that are outdated or crash.
    Rollout,
    /// Moves replicas for drains and rebalances.
    Migrate,
    /// Grows and shrinks pools.
    Pool,
    /// Expires the deadlines, delays and TTLs of messages, fires timers and schedules, and deletes expired keys.
    Expire,
    /// Makes scheduled backups.
    Backup,
}

impl fmt::Display for Principal {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Manager => f.write_str("a manager"),
            Self::Loop(which) => write!(f, "the leader's `{which}` controller"),
            Self::Token { id, name, from } => {
                write!(f, "token `{name}` ({id})")?;
                from.map_or(Ok(()), |from| write!(f, " from {from}"))
            }
            Self::Member(member) => {
                write!(f, "token `{}` ({})", member.name, member.id)?;
                member.from.map_or(Ok(()), |from| write!(f, " from {from}"))
            }
            Self::Newcomer { token, from } => {
                write!(f, "a new runner or manager with join token {token} from {from}")
            }
            Self::Runner { container, from } => write!(f, "the runner of container {container} from {from}"),
        }
    }
}

impl fmt::Display for ControllerKind {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::Schedule => "schedule",
            Self::Liveness => "liveness",
            Self::Breaker => "breaker",
            Self::Discover => "discover",
            Self::Adopt => "adopt",
            Self::Scan => "scan",
            Self::Forget => "forget",
            Self::Authority => "authority",
            Self::Rollout => "rollout",
            Self::Migrate => "migrate",
            Self::Pool => "pool",
            Self::Expire => "expire",
            Self::Backup => "backup",
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_principal_reads_as_a_person_would_say_it_and_is_small() {
        let from = IpAddr::from([10, 0, 0, 7]);
        let token = Principal::Token {
            id: TokenId(7),
            name: "ops".parse().unwrap(),
            from: Some(from),
        };
        assert_eq!(
            token.to_string(),
            format!("token `ops` ({}) from 10.0.0.7", TokenId(7))
        );
        assert_eq!(
            Principal::Loop(ControllerKind::Scan).to_string(),
            "the leader's `scan` controller"
        );
        // Every entry carries one.
        assert!(size_of::<Principal>() <= 64, "{}", size_of::<Principal>());
        assert!(postcard::to_vec(&token).unwrap().len() <= 16);
    }
}
