//! Roll-outs, preemptions and pools interrupt no replica without need.

use serde_json::json;

use crate::{
    MAX_MOVING,
    command::{AgentCommand, AgentEdit, Command, MigrationCommand, PoolStep, Precondition},
    fixture::{StateFixture, found},
    model::{AgentId, AgentState, Labels, ObservedState, POOL_LABEL, RolloutState},
    plan::{
        drains, handovers,
        migrations::tests::{POOL, demand, grow, healthy, planned, run, step, with_pool},
    },
};

fn edit(bench: &mut StateFixture, change: AgentEdit) {
    let (id, condition) = (AgentId(1), Precondition::Any);
    bench
        .apply(Command::Agent(AgentCommand::Change {
            id,
            change,
            condition,
        }))
        .unwrap();
}

fn resize(bench: &mut StateFixture, cpu_millis: u64) {
    let mut spec = (*bench.state.agent(AgentId(1)).unwrap().spec).clone();
    spec.resources.cpu_millis = cpu_millis;
    edit(bench, AgentEdit::Update(spec.into()));
}

fn finish(bench: &mut StateFixture) {
    run(bench, 1, 100);
    let rollout = bench.state.agent(AgentId(1)).unwrap().rollout.as_ref().unwrap();
    assert_eq!((rollout.state, &rollout.obstacle), (RolloutState::Done, &None));
}

#[test]
fn a_pool_grows_for_an_update_while_the_old_replica_runs() {
    for handover in ["cold", "standby"] {
        let mut bench = with_pool().at_version(2);
        bench.ready_with(1, "", 500);
        bench.running_in(&[1], 1, 100, json!({"handover": handover}));
        resize(&mut bench, 800);
        assert_eq!((run(&mut bench, 1, 10), demand(&bench)), (1, Some(1)));
        bench.ready_with(2, "", 1_000);
        finish(&mut bench);
    }
}

#[test]
fn an_update_can_use_the_room_of_its_predecessor_and_of_less_important_replicas() {
    let mut bench = StateFixture::with_room(1);
    bench.running_in(&[1], 1, 500, json!({"priority": 9, "ports": [80]}));
    bench.running_in(&[1], 2, 500, json!({"preemptible": true}));
    resize(&mut bench, 900);
    finish(&mut bench);
}

#[test]
fn a_preemption_waits_until_another_replica_has_settled() {
    for version in [1, 2] {
        let mut bench = StateFixture::with_room(1).at_version(version);
        bench.ready_with(2, "disk=fast", 1_000);
        bench.running_in(
            &[2],
            1,
            800,
            json!({"preemptible": true, "update": {"min_healthy": 1}}),
        );
        edit(&mut bench, AgentEdit::Scale(2));
        bench.apply(bench.placing()).unwrap();
        bench.runners_report();
        bench.deploy_with(2, 800, json!({"priority": 9, "constraints": "disk=fast"}));
        assert_eq!(planned(&bench).is_some(), version == 1);
        bench.pass(6);
        bench.apply(planned(&bench).unwrap()).unwrap();
        assert_eq!(healthy(&bench), 1);
    }
}

#[test]
fn a_standby_roll_out_waits_while_the_cluster_is_at_its_limit_of_migrations() {
    let mut bench = StateFixture::with_room(2);
    bench.unchecked = true;
    bench.running_in(&[2], 1, 1, json!({"handover": "standby"}));
    bench.running_in(
        &[1; MAX_MOVING],
        2,
        1,
        json!({"update": {"max_parallel": MAX_MOVING}}),
    );
    bench.drain(1);
    for begin in drains(&bench.state) {
        bench.apply(Command::Migration(begin)).unwrap();
    }
    bench.update_command(1);
    assert!(handovers(&bench.state).is_empty());
    let first = bench.state.moving().next().unwrap().id;
    bench
        .apply(Command::Migration(MigrationCommand::Cancel(first)))
        .unwrap();
    assert!(matches!(
        handovers(&bench.state)[..],
        [MigrationCommand::Begin(_)]
    ));
}

#[test]
fn a_finished_job_does_not_keep_the_container_of_a_pool() {
    for version in [1, 2] {
        let mut bench = with_pool().at_version(version);
        bench.apply(grow(1, 1, 2)).unwrap();
        let name = bench.state.pool(POOL).unwrap().member_name(1);
        let mut one = found("aa", &name, ObservedState::Running);
        one.labels = Labels::lenient([(POOL_LABEL.to_owned(), POOL.to_string())]).0;
        bench.register(1, &name).unwrap();
        bench.observe_as_of(bench.revision, 1, one).unwrap();
        bench.connect(1, 1, Some("aa")).unwrap();
        bench.running_in(&[1], 1, 0, json!({"kind": "job"}));
        let retire = step(PoolStep::Retire {
            number: 1,
            idle: true,
            reason: "idle".into(),
        });
        bench.apply(retire.clone()).unwrap_err();
        bench.report(1, 1, AgentState::Stopped).unwrap();
        assert_eq!(bench.apply(retire).is_ok(), version == 2);
        assert_eq!(bench.agent(1).state, AgentState::Stopped);
    }
}
