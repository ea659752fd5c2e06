//! The cluster itself: identity, managers' ids, tokens. The breaker is in `breaker`, and how long runners may be silent
//! in `liveness`.

use std::sync::Arc;

use super::quota::{MAX_TOKENS, room};
use crate::{
    command::{ClusterCommand, Outcome, Rejection},
    model::{JoinRole, JoinToken, JoinTokenId, ManagerId, ManagerPin, ObjectKind, Token, TokenId},
    state::{Decision, State},
};

impl State {
    pub(in crate::state) fn decide_cluster(&mut self, command: &ClusterCommand) -> Decision {
        match command {
            ClusterCommand::Bootstrap {
                cluster_id,
                admin,
                join,
                next_manager,
            } => {
                if let Some(id) = self.cluster_id() {
                    return Err(Rejection::Exists {
                        kind: ObjectKind::Cluster,
                        name: id.to_owned(),
                    });
                }
                self.cluster_id = cluster_id.clone();
                self.next_manager = *next_manager;
                self.insert_token(admin);
                self.insert_join_token(join);
                Ok(Outcome::Done)
            }
            ClusterCommand::AllocateManager { token, incarnation } => {
                self.use_join_token(*token, JoinRole::Manager)?;
                let id = self.next_manager;
                self.next_manager += 1;
                self.allocated.insert(id, *incarnation);
                Ok(Outcome::ManagerAllocated(id))
            }
            ClusterCommand::RetireManager(id) => {
                self.retire_manager(*id);
                Ok(Outcome::Done)
            }
            ClusterCommand::PinManager { id, key } => self.pin_manager(*id, *key),
            ClusterCommand::AskForCa { reason } => self.ask_for_ca(reason),
            ClusterCommand::TrustCa { fingerprint, version } => self.trust_ca(*fingerprint, *version),
            ClusterCommand::DropEndedCas { version } => self.drop_ended_cas(*version),
            ClusterCommand::CreateToken(token) => {
                room(self.tokens.len(), MAX_TOKENS, ObjectKind::Token)?;
                let taken = self.tokens.contains_key(&token.id)
                    || self.tokens.values().any(|other| other.name == token.name);
                if taken {
                    return Err(Rejection::Exists {
                        kind: ObjectKind::Token,
                        name: token.name.to_string(),
                    });
                }
                self.insert_token(token);
                Ok(Outcome::TokenCreated(token.id))
            }
            ClusterCommand::RevokeToken(id) => self.revoke_token(*id),
            ClusterCommand::CreateJoinToken(token) => {
                room(self.join_tokens.len(), MAX_TOKENS, ObjectKind::JoinToken)?;
                if self.join_tokens.contains_key(&token.id) {
                    return Err(Rejection::Exists {
                        kind: ObjectKind::JoinToken,
                        name: token.id.to_string(),
                    });
                }
                self.insert_join_token(token);
                Ok(Outcome::JoinTokenCreated(token.id))
            }
            ClusterCommand::RevokeJoinToken(id) => match self.join_tokens.remove(id) {
                Some(_) => Ok(Outcome::Done),
                None => Err(Rejection::NotFound {
                    kind: ObjectKind::JoinToken,
                    name: id.to_string(),
                }),
            },
            ClusterCommand::OpenBreaker { .. } => self.open_breaker(command),
            ClusterCommand::CloseBreaker { term, version } => self.close_breaker(*term, *version),
            ClusterCommand::LiftBreaker { condition } => self.lift_breaker(condition),
            ClusterCommand::Finalize { version } => {
                self.cluster_version = self.cluster_version.max(*version);
                Ok(Outcome::Done)
            }
            ClusterCommand::SetWindows { windows, condition } => self.set_windows(windows, condition),
            ClusterCommand::DropEarlierFence { term, version } => self.drop_earlier_fence(*term, *version),
            ClusterCommand::NoteRequest { .. } => Ok(Outcome::Done),
            #[cfg(feature = "planted")]
            ClusterCommand::Newer(_) => Ok(Outcome::Done),
        }
    }

    /// It has the keys of the CA, which is therefore replaced, and may know every join token.
    pub(super) fn retire_manager(&mut self, id: ManagerId) {
        self.allocated.remove(&id);
        let pin = self.manager_pin(id);
        if !pin.retired {
            let retired = true;
            self.manager_pins.insert(id, ManagerPin { retired, ..pin });
            self.want_ca(&format!("manager {id} was removed"));
            // One that brings a runner into a container stays: it is good there alone, and that one would wait for ever. Who
            // was approved can be approved again.
            let brings_in = |id: &JoinTokenId| {
                let record = self
                    .index
                    .invitations
                    .get(id)
                    .and_then(|id| self.containers.get(id));
                record.is_some_and(|record| record.invited != Some(*id))
            };
            let tokens = self.join_tokens.iter().filter(|(id, _)| brings_in(id));
            self.join_tokens = tokens.map(|(id, token)| (*id, token.clone())).collect();
        }
        planted!(IdReusedOnRejoin => self.next_manager = self.next_manager.min(id););
    }

    fn insert_token(&mut self, token: &Token) {
        let token = Token {
            version: self.revision,
            ..token.clone()
        };
        self.tokens.insert(token.id, Arc::new(token));
    }

    pub(in crate::state) fn insert_join_token(&mut self, token: &JoinToken) {
        let token = JoinToken {
            version: self.revision,
            ..token.clone()
        };
        self.join_tokens.insert(token.id, Arc::new(token));
    }

    /// The last admin token stays: without one nobody could make another.
    fn revoke_token(&mut self, id: TokenId) -> Decision {
        let token = self.tokens.get(&id).ok_or_else(|| Rejection::NotFound {
            kind: ObjectKind::Token,
            name: id.to_string(),
        })?;
        let admin = crate::model::Role::Admin;
        let others = self
            .tokens
            .values()
            .any(|t| t.id != id && t.role == admin && t.expires_at.is_none());
        if token.role == admin && !others {
            return Err(Rejection::Busy(format!(
                "{id} is the last admin token without an expiry: create another one first"
            )));
        }
        self.tokens.remove(&id);
        Ok(Outcome::Done)
    }

    /// Spends one use of a join token, and gives it as it was before.
    pub(in crate::state) fn use_join_token(
        &mut self,
        id: JoinTokenId,
        role: JoinRole,
    ) -> Result<Arc<JoinToken>, Rejection> {
        let refused = |why: &str| Rejection::Refused(format!("join token {id} {why}"));
        let token = self.join_tokens.get(&id).cloned();
        let token = token.ok_or_else(|| refused("is unknown or revoked"))?;
        if token.role != role {
            return Err(refused("is for a different role"));
        }
        if token.expires_at.is_some_and(|at| at <= self.now) {
            return Err(refused("has expired"));
        }
        match token.uses_left {
            None => {}
            Some(0) => return Err(refused("is used up")),
            Some(left) => {
                let spent = JoinToken {
                    uses_left: Some(left - 1),
                    version: self.revision,
                    ..(*token).clone()
                };
                self.join_tokens.insert(id, Arc::new(spent));
            }
        }
        Ok(token)
    }

    /// An API token by its public half.
    pub fn token(&self, id: TokenId) -> Option<&Arc<Token>> {
        self.tokens.get(&id)
    }

    /// All API tokens.
    pub fn tokens(&self) -> impl Iterator<Item = &Arc<Token>> {
        self.tokens.values()
    }

    /// A join token by its public half.
    pub fn join_token(&self, id: JoinTokenId) -> Option<&Arc<JoinToken>> {
        self.join_tokens.get(&id)
    }

    /// All join tokens.
    pub fn join_tokens(&self) -> impl Iterator<Item = &Arc<JoinToken>> {
        self.join_tokens.values()
    }

    /// Whether a manager may join under this id with this data directory.
    pub fn may_join(&self, id: ManagerId, incarnation: u64) -> bool {
        self.allocated.get(&id) == Some(&incarnation)
    }

    /// The lowest version that all managers speak: nothing that came with a later one may be used. See
    /// [`Versions::of_managers`](crate::model::Versions::of_managers).
    pub fn cluster_version(&self) -> u16 {
        // Of a state from before it was first raised.
        self.cluster_version.max(1)
    }

    /// Whether the rules of cluster version 2 apply. Until the cluster is finalized at that version, every entry must have
    /// the same effect as it has on a manager of version 1.
    pub fn is_v2(&self) -> bool {
        self.cluster_version >= 2
    }

    /// The id the next manager gets.
    pub fn next_manager(&self) -> ManagerId {
        self.next_manager
    }
}
