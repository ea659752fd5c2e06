//! Applies cluster commands: bootstrap, manager ids and the cluster version. Token, breaker and liveness commands are dispatched
//! from here.

use super::quota::{MAX_TOKENS, room};
use crate::{
    Decision, State,
    command::{ClusterCommand, Command, Outcome, Principal, Proposal, Rejection},
    model::{JoinRole, JoinTokenId, ManagerId, ManagerPin, ObjectKind, Versions},
};

impl State {
    pub(crate) fn decide_cluster(&mut self, command: &ClusterCommand) -> Decision {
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
                room(self.static_token_count(), MAX_TOKENS, ObjectKind::Token)?;
                let taken = self.tokens.contains_key(&token.id)
                    || self.tokens.values().any(|other| other.name == token.name);
                if taken {
                    return Err(Rejection::Exists {
                        kind: ObjectKind::Token,
                        name: token.name.to_string(),
                    });
                }
                self.check_token_scope(token)?;
                self.insert_token(token);
                Ok(Outcome::TokenCreated(token.id))
            }
            ClusterCommand::SetGatewayPolicy { policy, condition } => {
                self.set_gateway_policy(policy, condition)
            }
            ClusterCommand::ChangeSettings { changes, condition } => self.change_settings(changes, condition),
            ClusterCommand::ResealSystemSecret {
                name,
                version,
                sealed,
            } => self.reseal_system_secret(name, *version, sealed),
            ClusterCommand::Acme { term, step } => self.take_acme_step(*term, step),
            ClusterCommand::RenewCertificate(host) => self.request_certificate(host),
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
                let was_v3 = self.is_v3();
                if *version >= 4 && !self.is_v4() {
                    self.count_first_attempts();
                }
                self.cluster_version = self.cluster_version.max(*version);
                if self.is_v3() && !was_v3 {
                    self.v3_since = self.revision;
                    self.retry_abandoned_services();
                    self.recheck_sleepers();
                }
                Ok(Outcome::Done)
            }
            ClusterCommand::SetWindows { windows, condition } => self.set_windows(windows, condition),
            ClusterCommand::DropEarlierFence { term, version } => self.drop_earlier_fence(*term, *version),
            ClusterCommand::Backup(command) => self.decide_backup(command),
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

    /// Whether a manager may join under this id with this data directory.
    pub fn may_join(&self, id: ManagerId, incarnation: u64) -> bool {
        self.allocated.get(&id) == Some(&incarnation)
    }

    /// The lowest version that all managers speak: nothing that came with a later one may be used. See
    /// [`Versions::of_managers`].
    pub fn cluster_version(&self) -> u16 {
        // Of a state from before it was first raised.
        self.cluster_version.max(1)
    }

    /// Finalizes a state at [`Versions::FLOOR`] if it is older, as one more entry of its log would. This is for the offline commands,
    /// which write a snapshot that no manager has loaded yet.
    pub fn raise_to_floor(&mut self) {
        let version = Versions::FLOOR;
        if self.cluster_version >= version {
            return;
        }
        let proposal = Proposal {
            at: self.now,
            by: Principal::Manager,
            key: None,
            command: Command::Cluster(ClusterCommand::Finalize { version }),
        };
        self.apply(self.revision + 1, self.term, &proposal);
    }

    /// Whether the rules of cluster version 2 apply. This is only for the replay of old logs, in which an entry must have the
    /// effect that it had when it was committed. New entries are applied at [`Versions::FLOOR`] or later.
    pub(crate) fn is_v2(&self) -> bool {
        self.cluster_version >= 2
    }

    /// Whether the rules of cluster version 3 apply. Only for replay, like [`Self::is_v2`].
    pub(crate) fn is_v3(&self) -> bool {
        self.cluster_version >= 3
    }

    /// Whether the rules of cluster version 4 apply. Only for replay, like [`Self::is_v2`].
    pub fn is_v4(&self) -> bool {
        self.cluster_version >= 4
    }

    /// Whether the cluster is finalized at version 5, so that the fields and commands of that version may be stored.
    pub fn is_v5(&self) -> bool {
        self.cluster_version >= 5
    }

    /// The id the next manager gets.
    pub fn next_manager(&self) -> ManagerId {
        self.next_manager
    }
}
