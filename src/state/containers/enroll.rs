//! A runner without a certificate joins with a token and takes a record.
//!
//! Which one: the record that its token is for, if it is for one alone; else the one that an operator registered
//! under its name; else the one that its engine reported, or the one of its name, if that one is proven dead or was
//! never alive; else a new one. In which container of an engine it is managers have looked up there: see
//! [`locate`](crate::engines::locate).
//!
//! A name belongs to the key that had it first, and what operators have said of a container to that container. A token
//! is no proof of either, unless it was made for names ([`crate::model::JoinBounds`]): whoever else asks for one that
//! is taken gets a record of its own, whose name differs.

use std::sync::Arc;

use super::{container::vacant, naming::DIGITS};
use crate::{
    Decision, State,
    cluster::quota::MAX_JOINED,
    command::{Outcome, Rejection},
    engines::{adopt, observe::is_promised},
    model::{
        Container, ContainerId, ContainerState, IncarnationRecord, JoinRole, JoinTokenId, Name, ObjectKind,
    },
};

impl State {
    pub(crate) fn enroll(
        &mut self,
        fresh: ContainerId,
        token: JoinTokenId,
        name: &Name,
        theirs: Option<&str>,
    ) -> Decision {
        let record = |id: Option<&ContainerId>| id.and_then(|id| self.containers.get(id));
        let names = self.join_tokens.get(&token);
        let names = names.and_then(|token| token.bounds.name.as_ref());
        if let Some(names) = names.filter(|names| !names.matches(name)) {
            return Err(Rejection::Refused(format!(
                "join token {token} only admits runners named `{names}`, but this runner is named `{name}`: set its `name`"
            )));
        }
        let named = record(self.index.container_names.get(name)).filter(|_| names.is_some());
        let there = record(theirs.and_then(|theirs| self.index.engine_containers.get(theirs)));
        // What an operator has registered counts more than what was merely found.
        let found = there.is_none_or(|there| there.state == ContainerState::Candidate);
        let promised = named.filter(|known| found && is_promised(known));
        // Who was approved by its key, or was brought in, becomes that record and no other, whatever it
        // calls itself.
        let invited = record(self.index.invitations.get(&token));
        let known = invited.or(promised).or(there).or(named).cloned();
        match known {
            Some(known) => self.take_over(&known, fresh, token, theirs),
            None => self.enroll_new(fresh, token, name, theirs),
        }
    }

    fn enroll_new(
        &mut self,
        fresh: ContainerId,
        token: JoinTokenId,
        name: &Name,
        theirs: Option<&str>,
    ) -> Decision {
        self.room_for_container()?;
        self.room_for_joined(token)?;
        self.unused(fresh)?;
        let name = match self.index.container_names.contains_key(name) {
            false => name.clone(),
            true => self
                .name_aside(fresh, name, &format!("{:x}", fresh.0), DIGITS)
                .ok_or_else(|| Rejection::Exists {
                    kind: ObjectKind::Container,
                    name: name.to_string(),
                })?,
        };
        let token = self.use_join_token(token, JoinRole::Runner)?;
        let reason = self.reasons().runner_enrolled();
        let mut container = self.blank_container(fresh, name, ContainerState::Registered, reason);
        container.engine_container = theirs.map(str::to_owned);
        container.enrolled = true;
        container.joined_with = Some(token.id);
        container.may_add_engine = token.bounds.engine;
        container.labels.token = token.labels.clone();
        container.bounds.token = token.bounds.capacity;
        self.insert_container(container);
        Ok(Outcome::Enrolled(fresh))
    }

    fn take_over(
        &mut self,
        known: &Arc<Container>,
        fresh: ContainerId,
        token: JoinTokenId,
        theirs: Option<&str>,
    ) -> Decision {
        let approved = known.invited == Some(token);
        let brought_in = !approved && known.tokens().any(|it| it == token);
        // What else runs in the container may read the token of who is brought in, and take it elsewhere.
        if brought_in && theirs != known.engine_container.as_deref() {
            return Err(Rejection::Refused(format!(
                "join token {token} is only valid in container `{}`",
                known.name
            )));
        }
        if !known.waits_for_runner() && !known.fenced {
            return Err(Rejection::Busy(format!(
                "container `{}` is in use by a runner that may still be running: use another name, or wait",
                known.name
            )));
        }
        // Another runner may hold a certificate for the old id, and may yet come back with it.
        let id = if known.enrolled { fresh } else { known.id };
        if id != known.id {
            self.unused(id)?;
        }
        let token = self.use_join_token(token, JoinRole::Runner)?;
        let mut taken = Container {
            id,
            enrolled: true,
            fingerprint: None,
            invited: None,
            // Another key.
            starts: IncarnationRecord::default(),
            cloned: None,
            cut_off: None,
            joined_with: Some(token.id),
            may_add_engine: token.bounds.engine,
            ..vacant(
                known,
                ContainerState::Registered,
                self.reasons().runner_enrolled(),
            )
        };
        // A runner that was found in no container must not live and die with one that it may not be in.
        // Who was approved will say it again in its session, and take an engine's candidate over.
        let theirs = theirs.filter(|_| !approved);
        self.move_in(&mut taken, theirs);
        taken.labels.token = token.labels.clone();
        taken.bounds.token = token.bounds.capacity;
        adopt::joined(&mut taken);
        self.drop_container(known);
        self.insert_container(taken);
        Ok(Outcome::Enrolled(id))
    }

    /// Refuses one more new record by a token that has made as many as one may: whoever has a common one could fill the
    /// registry with names.
    fn room_for_joined(&self, token: JoinTokenId) -> Result<(), Rejection> {
        let joined = self.index.joined.get(&token).copied().unwrap_or_default();
        if joined < MAX_JOINED {
            return Ok(());
        }
        Err(Rejection::Quota(format!(
            "join token {token} has reached its limit of {joined} containers: remove containers that no longer exist, \
             or create another token with `quorate cluster join-token create`"
        )))
    }

    fn unused(&self, id: ContainerId) -> Result<(), Rejection> {
        if self.containers.contains_key(&id) {
            return Err(Rejection::Exists {
                kind: ObjectKind::Container,
                name: id.to_string(),
            });
        }
        Ok(())
    }
}
