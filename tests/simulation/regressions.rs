//! Scripted runs of situations in which the simulation once found a bug.
//!
//! The test of a product bug runs its script twice: the run must pass, and it must fail with the planted bug that
//! disables the fix. The seed only varies the timing.

use std::{collections::BTreeMap, time::Duration};

use futures::FutureExt;
use openraft::{
    EntryPayload, Membership,
    storage::{IOFlushed, RaftLogStorage},
};
use quorate_consensus::RaftSettings;
use quorate_model::{ManagerId, Member};
use serde::{Deserialize, Serialize};

use crate::{
    child::run_scenario,
    net,
    plan::{Plan, Trouble},
    run::Report,
    script::Script,
    truth::Entry,
    world::{ManagerRequest, World},
};

const SEED: u64 = 1;

/// Names a script for the process that runs it.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub enum Scenario {
    JoinAtDeposedLeader,
    RemovalDuringJointConsensus,
    DepartingVoterElected,
    RestartWithEmptyLearners,
    SnapshotReceiverVanishes,
    NoFaults,
    LongOutage,
}

impl Scenario {
    pub fn plan(self) -> Plan {
        // Raft purges its log in batches of 1,024 entries, and sends no snapshot before that.
        let busy = self == Self::SnapshotReceiverVanishes;
        Plan {
            managers: 3,
            raft: RaftSettings {
                heartbeat: Duration::from_millis(50),
                election_min: Duration::from_millis(150),
                election_max: Duration::from_millis(300),
                snapshot_every: 200,
                keep_logs: 0,
            },
            clients: if busy { 3 } else { 1 },
            pause: if busy { 20 } else { 200 },
            disk: 1,
            latency: 3,
            every: 2_000,
            // For the random rounds that may follow the script. A transfer of leadership does not count as a fault.
            troubles: vec![Trouble::Transfer],
            skew: 0,
            drops: true,
        }
    }

    pub fn play(self, script: &mut Script) -> Result<(), String> {
        match self {
            Self::JoinAtDeposedLeader => join_at_deposed_leader(script),
            Self::RemovalDuringJointConsensus => removal_during_joint_consensus(script),
            Self::DepartingVoterElected => departing_voter_elected(script),
            Self::RestartWithEmptyLearners => restart_with_empty_learners(script),
            Self::SnapshotReceiverVanishes => snapshot_receiver_vanishes(script),
            Self::NoFaults => script.form_cluster().map(drop),
            Self::LongOutage => long_outage(script),
        }
    }
}

#[track_caller]
fn passes(scenario: Scenario) -> Report {
    let report = run_scenario(scenario, SEED, "");
    assert_eq!(report.verdict, Ok(()), "trace:\n{}", report.trace);
    report
}

#[track_caller]
fn fails_only_with(scenario: Scenario, bug: &str, symptom: &str) {
    passes(scenario);
    let verdict = run_scenario(scenario, SEED, bug).verdict;
    let caught = verdict.as_ref().is_err_and(|why| why.contains(symptom));
    assert!(caught, "with {bug}, expected {symptom:?} but got {verdict:?}");
}

/// A partitioned leader does not know the ids that its successor has allocated. It rejected such a manager, which exited.
#[test]
fn a_deposed_leader_does_not_reject_a_joining_manager() {
    let bug = "deposed-leader-rejects-join";
    fails_only_with(Scenario::JoinAtDeposedLeader, bug, "not allowed to join");
}

fn join_at_deposed_leader(script: &mut Script) -> Result<(), String> {
    let (deposed, followers) = script.form_cluster()?;
    script.cut(deposed, &followers);
    let leader = script.await_leader(&followers)?;
    let joiner = script.add_manager(leader, &followers)?;
    // It asks each manager in turn, and only the deposed leader answers.
    script.wait(4_000)?;
    script.require("the deposed leader still claims to lead", |world| {
        world.claims_to_lead(deposed)
    })?;
    script.repair_network();
    script.until("the manager joins", |world| {
        world.truth.members().contains(&joiner)
    })
}

/// Restarts the leader between the two steps of the removal of `voter`, and waits until it is elected again.
///
/// Since 0.10.2, openraft removes a voter in one step. A log that an earlier release wrote can still end in a joint
/// configuration, so this appends one directly to the leader's log.
fn restart_during_removal(
    script: &mut Script,
    leader: ManagerId,
    followers: &[ManagerId],
    voter: ManagerId,
) -> Result<(), String> {
    // Raft does not know of the entry, so it must not append another one before the restart.
    script.world_mut().quiet = true;
    script.wait(500)?;
    append_joint_configuration(&script.world(), leader, voter);
    script.wait(10)?;
    // The followers cannot elect each other, so the entry survives.
    script.cut(followers[0], &followers[1..]);
    script.power_off(leader);
    script.start(leader);
    let elections = script.world().happened.leaders;
    script.until("the leader is elected again", |world| {
        world.happened.leaders > elections && world.claims_to_lead(leader)
    })?;
    script.repair_network();
    Ok(())
}

fn append_joint_configuration(world: &World, leader: ManagerId, voter: ManagerId) {
    let old = world.truth.members();
    let new = old.iter().copied().filter(|id| *id != voter).collect();
    let member = |id| Member {
        info: net::info(id),
        incarnation: world.nodes[&id].incarnation,
    };
    let members: BTreeMap<_, _> = old.iter().map(|id| (*id, member(*id))).collect();
    let mut log = world.nodes[&leader].live.as_ref().unwrap().log.clone();
    let state = log.get_log_state().now_or_never().unwrap().unwrap();
    let mut log_id = state.last_log_id.unwrap();
    log_id.index += 1;
    let payload = EntryPayload::Membership(Membership::new(vec![old, new], members).unwrap());
    let appended = log.append([Entry { log_id, payload }], IOFlushed::noop());
    appended.now_or_never().unwrap().unwrap();
}

/// A leader that was elected between the two steps of a membership change began the next change at once.
#[test]
fn a_new_leader_finishes_a_membership_change_before_it_begins_another() {
    let bug = "joint-change-not-finished";
    fails_only_with(Scenario::RemovalDuringJointConsensus, bug, "in one step");
}

fn removal_during_joint_consensus(script: &mut Script) -> Result<(), String> {
    let (leader, followers) = script.form_cluster()?;
    restart_during_removal(script, leader, &followers, followers[0])?;
    script.ask(leader, ManagerRequest::Remove(followers[1]));
    script.until("both removals are committed", |world| {
        followers.iter().all(|id| world.truth.lost_member(*id))
    })
}

/// A leader that had removed itself went on to promote a learner, which violates an assertion of Raft. A voter can be
/// elected while it is being removed, and must then leave the last step to another leader.
#[test]
fn a_new_leader_does_not_commit_its_own_removal() {
    let bug = "leader-removes-itself";
    fails_only_with(
        Scenario::DepartingVoterElected,
        bug,
        "another leader has committed",
    );
}

fn departing_voter_elected(script: &mut Script) -> Result<(), String> {
    let (departing, followers) = script.form_cluster()?;
    restart_during_removal(script, departing, &followers, departing)?;
    script.until("the removal is committed", |world| {
        world.truth.lost_member(departing)
    })?;
    script.require("another leader has committed the removal", |world| {
        world.leader() != Some(departing)
    })
}

/// A restarted voter asks the other managers whether a caller is still a member. Learners without a log know no members,
/// which counted as proof of a removal: the voters rejected each other and never elected a leader.
#[test]
fn learners_without_a_log_do_not_prevent_an_election() {
    let bug = "unknown-taken-as-removed";
    fails_only_with(Scenario::RestartWithEmptyLearners, bug, "a new leader is elected");
}

fn restart_with_empty_learners(script: &mut Script) -> Result<(), String> {
    let (old, voters) = script.form_cluster()?;
    // They join through a follower, and the leader cannot send them its log. Two are a majority of those who are asked.
    let learners = [script.add_manager(old, &[old])?, script.add_manager(old, &[old])?];
    script.until("the voters know both learners", |world| {
        let knows = |voter| learners.iter().all(|id| knows_member(world, voter, *id));
        voters.iter().copied().all(knows)
    })?;
    // The voters must still know them after the power cut.
    script.wait(100)?;
    script.power_off(old);
    for id in &voters {
        script.power_off(*id);
        script.start(*id);
    }
    script.require("the learners have no log", |world| {
        learners.iter().all(|id| !knows_member(world, *id, old))
    })?;
    script.await_leader(&voters).map(drop)
}

fn knows_member(world: &World, manager: ManagerId, member: ManagerId) -> bool {
    let live = world.nodes[&manager].live.as_ref();
    live.is_some_and(|live| live.consensus.is_member(member))
}

/// The leader waited a minute for the receiver's answer, and sent it no entries in that time.
#[test]
fn a_snapshot_transfer_to_a_vanished_manager_is_abandoned() {
    let bug = "silent-snapshot-receiver-awaited";
    fails_only_with(Scenario::SnapshotReceiverVanishes, bug, "not recovered");
}

fn snapshot_receiver_vanishes(script: &mut Script) -> Result<(), String> {
    let (leader, followers) = script.form_cluster()?;
    let receiver = followers[0];
    script.power_off(receiver);
    script.until("the leader has purged its log", |world| {
        world.nodes[&leader].seen.purged().is_some()
    })?;
    script.slow_down(leader, &[receiver]);
    script.start(receiver);
    script.until("a snapshot transfer has begun", |world| {
        world.nodes[&receiver].storage.has_temporary_file()
    })?;
    // The cut comes first, so the leader does not see the connection close.
    script.cut(receiver, &[leader]);
    script.power_off(receiver);
    script.wait(100)
}

/// A bug of the harness: a seed that happened to draw no fault failed, because its run proved nothing.
#[test]
fn a_run_without_faults_gets_a_kill() {
    assert_eq!(passes(Scenario::NoFaults).happened.kills, 1);
}

/// A bug of the harness: a seed that kept the cluster down for most of a round failed, because its run proved nothing.
#[test]
fn a_run_with_too_few_answers_gets_another_round() {
    let trace = passes(Scenario::LongOutage).trace;
    let rounds = trace.lines().filter(|line| line.ends_with(" heals")).count();
    assert!(rounds > 1, "the first round had enough answers");
}

fn long_outage(script: &mut Script) -> Result<(), String> {
    let managers = script.world().running();
    managers.into_iter().for_each(|id| script.power_off(id));
    script.wait(60_000)
}
