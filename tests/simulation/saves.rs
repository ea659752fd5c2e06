//! Saves whose deltas travel in the log.
//!
//! The processes of exclusive replicas propose deltas on top of the latest save that their manager shows, which may be outdated. They
//! also repeat deltas, and propose folds in place of the leader. A model follows the committed log: after each entry, a replica's
//! latest save has exactly the deltas that were accepted and not folded, and only its active process has added any.

use std::{collections::BTreeMap, time::Duration};

use quorate_consensus::Consensus;
use quorate_model::{
    Blob, BlobId, ReplicaId, Revision,
    command::{
        CheckpointCommand, Command, NewSave, Outcome, Principal, Reply, SaveCommand, SaveOutcome, Stored,
        Writer,
    },
    hub::HubCaller,
    save::SaveLink,
};
use quorate_state::State;
use rand::{RngExt, rngs::StdRng, seq::IndexedRandom};
use tokio::time::sleep;

use crate::{messages::require, oracle::Verdict, runners::Session, world::Shared};

/// The longest pause between two proposals of a runner, in milliseconds.
const PAUSE: u64 = 300;

/// The model of the replicas' latest saves.
#[derive(Default)]
pub struct Saves {
    /// The unfolded deltas, each with its version.
    chains: BTreeMap<ReplicaId, Vec<(Revision, Vec<u8>)>>,
    /// The id of each save by its version, according to the log and according to the responses that processes received.
    accepted: BTreeMap<Revision, Blob>,
    confirmed: Vec<(Revision, Blob)>,
}

fn saved(reply: &Reply) -> Option<(Revision, Blob)> {
    match reply.result.as_ref().ok()? {
        Outcome::Saves(outcomes) => match outcomes.first()? {
            SaveOutcome::Saved(saved) => Some((saved.version, saved.blob)),
            _ => None,
        },
        _ => None,
    }
}

impl Saves {
    /// Takes the next committed command, with the states on both sides of it.
    pub fn take(&mut self, command: &Command, reply: &Reply, before: &State, after: &State) -> Verdict {
        match command {
            Command::Checkpoint(CheckpointCommand::Save(SaveCommand::PutInline {
                save, compressed, ..
            })) if saved(reply).is_some_and(|(version, _)| version == reply.revision) => {
                let active = before.placement(save.writer.placement);
                let latest = before.checkpoint(save.replica).map(|one| one.version);
                let is_next =
                    active.is_some_and(|one| one.epoch == save.writer.epoch) && latest == save.link.after;
                require(is_next, || {
                    format!("{save:?} is accepted after {latest:?} from {active:?}")
                })?;
                self.accepted.insert(reply.revision, save.link.save);
                let chain = self.chains.entry(save.replica).or_default();
                chain.push((reply.revision, compressed.to_vec()));
            }
            Command::Checkpoint(CheckpointCommand::Save(SaveCommand::Fold { replica, through, .. }))
                if reply.result.is_ok() =>
            {
                let chain = self.chains.entry(*replica).or_default();
                chain.retain(|(version, _)| version > through);
            }
            _ => {}
        }
        self.chains
            .retain(|replica, _| after.agent(replica.agent).is_some());
        for (replica, expected) in &self.chains {
            let latest = after.checkpoint(*replica);
            let segments = latest.and_then(|latest| after.save_segments(*replica, latest.version));
            let inline = segments.into_iter().flatten();
            let found = inline.filter_map(|one| Some((one.place.inline_version()?, one.inline?.to_vec())));
            let found = Vec::from_iter(found);
            require(found == *expected, || {
                format!("{replica} has the deltas {found:?}, not {expected:?}")
            })?;
        }
        Ok(())
    }

    /// Each save that was confirmed to a process is in the log.
    pub fn finish(&self) -> Verdict {
        let is_lost = |(version, id): &&(Revision, Blob)| self.accepted.get(version) != Some(id);
        let lost = self.confirmed.iter().find(is_lost);
        require(lost.is_none(), || format!("a confirmed save is lost: {lost:?}"))
    }
}

/// Saves for the processes in a container, until the session of its runner is over.
pub async fn run(world: &Shared, consensus: &Consensus, session: Session) -> Option<()> {
    let mut last = None;
    loop {
        let pause = world.borrow_mut().agents().rng.random_range(1..=PAUSE);
        sleep(Duration::from_millis(pause)).await;
        let callers = world.borrow_mut().agents().runners.callers(session)?;
        let command = {
            let mut here = world.borrow_mut();
            let rng = &mut here.agents().rng;
            match callers.choose(rng) {
                _ if rng.random_ratio(1, 8) => last.take(),
                Some((_, caller)) => next_command(&consensus.objects(), caller, rng),
                None => None,
            }
        };
        let Some(command) = command else { continue };
        last = Some(command.clone());
        let reply = consensus.propose(Principal::Manager, None, command.clone()).await;
        let mut here = world.borrow_mut();
        here.note(format!("m{} {command:?} -> {reply:?}", consensus.id()));
        if let Some(save) = reply.ok().as_ref().and_then(saved) {
            let agents = here.agents();
            agents.counts.saves += 1;
            agents.saves.confirmed.push(save);
        }
    }
}

fn next_command(state: &State, caller: &HubCaller, rng: &mut StdRng) -> Option<Command> {
    let HubCaller::Replica { stamp, boot, .. } = caller else {
        return None;
    };
    let replica = state.placement(stamp.placement)?.replica;
    state
        .agent(replica.agent)
        .filter(|agent| agent.spec.name.as_str() == "x")?;
    let after = state.checkpoint(replica).map(|latest| latest.version);
    let blob = Blob {
        id: BlobId(rng.random()),
        bytes: 1_000,
    };
    let quota = u64::MAX / 2;
    if let Some(through) = after.filter(|_| rng.random_ratio(1, 6)) {
        let as_of = state.revision();
        let fold = SaveCommand::Fold {
            replica,
            through,
            segments: vec![blob],
            stored: vec![Stored { blob, as_of, quota }],
        };
        return Some(fold.into());
    }
    let save = NewSave {
        replica,
        writer: Writer {
            placement: stamp.placement,
            epoch: stamp.epoch,
            boot: *boot,
        },
        link: SaveLink {
            save: blob,
            after,
            is_full: after.is_none(),
            is_last: false,
            is_blank: false,
        },
        at: state.now(),
        segments: Vec::new(),
        lag_millis: 0,
    };
    let put = SaveCommand::PutInline {
        save: save.into(),
        bytes: 100,
        compressed: rng.random::<[u8; 8]>().to_vec().into(),
        quota,
    };
    Some(put.into())
}
