//! Runners that say of themselves what is another's: labels, capacity, a name.

use crate::{
    command::ClusterCommand,
    model::{JoinBounds, NamePattern},
    tests::*,
};

/// A join token that lets anybody in.
const COMMON: u64 = 7;

fn with_tokens(bounds: JoinBounds) -> StateFixture {
    let mut bench = StateFixture::new();
    for (id, bounds) in [(COMMON, JoinBounds::default()), (8, bounds)] {
        let token = JoinToken {
            id: JoinTokenId(id),
            bounds,
            ..property::commands::token(None)
        };
        bench
            .apply(Command::Cluster(ClusterCommand::CreateJoinToken(token)))
            .unwrap();
    }
    bench
}

fn named(pattern: &str) -> JoinBounds {
    JoinBounds {
        name: Some(pattern.parse::<NamePattern>().unwrap()),
        ..JoinBounds::default()
    }
}

fn of(cpu_millis: u64, memory_bytes: u64) -> Resources {
    Resources {
        cpu_millis,
        memory_bytes,
        gpus: 0,
    }
}

fn labels(key: &str, value: &str) -> Labels {
    Labels::lenient([(key.to_owned(), value.to_owned())]).0
}

impl StateFixture {
    fn joins(&mut self, id: u64, token: u64, name: &str) -> Result {
        self.container_command(ContainerCommand::Enroll {
            id: ContainerId(id),
            token: JoinTokenId(token),
            name: name.parse().unwrap(),
            engine_container: None,
        })
    }

    /// Its runner opens a session, and says that it is secure and large.
    fn boasts(&mut self, id: u64) {
        let mut connect = self.connecting(id, 1, None, of(64_000, 1 << 40));
        if let Command::Container(ContainerCommand::Connect { labels: own, .. }) = &mut connect {
            let all = ["quorate.tier", "tier"].map(|key| (key.to_owned(), "secure".to_owned()));
            *own = Labels::lenient(all).0;
        }
        self.apply(connect).unwrap();
    }

    fn operator_says(&mut self, id: u64, labels: Labels) {
        self.container_command(ContainerCommand::Label {
            id: ContainerId(id),
            labels,
            condition: Precondition::Any,
        })
        .unwrap();
    }
}

/// A rogue with the common join token got the record that was registered for another, by its name, and with it the agent and
/// the password that were meant for that one.
#[test]
fn what_was_registered_is_for_who_has_a_token_for_it() {
    let mut bench = with_tokens(named("db"));
    bench.register(1, "db").unwrap();
    bench.operator_says(1, labels("quorate.tier", "secure"));

    assert_eq!(
        bench.joins(0xabc, COMMON, "db"),
        Ok(Outcome::Enrolled(ContainerId(0xabc)))
    );
    bench.boasts(0xabc);
    let rogue = bench.container(0xabc);
    assert_eq!(
        (
            rogue.name.as_str(),
            rogue.labels.get("quorate.tier"),
            rogue.labels.get("tier")
        ),
        ("db-abc", None, Some("secure"))
    );

    assert!(matches!(bench.joins(3, 8, "web"), Err(Rejection::Refused(why)) if why.contains("`db`")));
    assert_eq!(bench.joins(3, 8, "db"), Ok(Outcome::Enrolled(ContainerId(1))));
    assert_eq!(bench.container(1).labels.get("quorate.tier"), Some("secure"));
}

#[test]
fn a_name_stays_with_the_key_that_had_it_first_also_when_that_is_dead() {
    let mut bench = with_tokens(named("w*"));
    bench.joins(1, COMMON, "web").unwrap();
    bench.boasts(1);
    bench.operator_says(1, labels("zone", "a"));
    bench.joins(2, COMMON, "web").unwrap();
    bench.judge(1, ContainerState::Lost, true).unwrap();
    bench.joins(3, COMMON, "web").unwrap();
    let names = [1, 2, 3].map(|id| bench.container(id).name.to_string());
    assert_eq!(names, ["web", "web-2", "web-3"]);
    assert!(
        [2, 3]
            .iter()
            .all(|id| bench.container(*id).labels.get("zone").is_none())
    );
    // The first one is itself again.
    bench.connect(1, 2, None).unwrap();
    assert_eq!(bench.named("web").state, ContainerState::Ready);

    bench.judge(1, ContainerState::Lost, true).unwrap();
    bench.joins(4, 8, "web").unwrap();
    assert_eq!(
        (bench.named("web").id, bench.named("web").labels.get("zone")),
        (ContainerId(4), Some("a"))
    );
}

#[test]
fn a_runner_hosts_no_more_than_its_token_and_an_operator_say() {
    let mut bench = with_tokens(JoinBounds {
        capacity: of(8_000, 0),
        ..JoinBounds::default()
    });
    bench.joins(1, 8, "web").unwrap();
    bench.boasts(1);
    assert_eq!(bench.container(1).capacity(), of(8_000, 1 << 40));
    let mut limit = |capacity| {
        bench
            .container_command(ContainerCommand::Limit {
                id: ContainerId(1),
                capacity,
                condition: Precondition::Any,
            })
            .unwrap();
        bench.container(1).capacity()
    };
    assert_eq!(limit(of(9_000, 1 << 30)), of(8_000, 1 << 30));
    assert_eq!(limit(of(2_000, 0)), of(2_000, 1 << 40));

    // Agents are placed by what counts.
    bench.deploy(1, |spec| spec.resources = of(3_000, 0)).unwrap();
    assert!(!bench.place(1, 1));
    bench.deploy(2, |spec| spec.resources = of(2_000, 0)).unwrap();
    assert!(bench.place(2, 1));

    // Another runner comes with another token.
    bench.judge(1, ContainerState::Lost, true).unwrap();
    bench.joins(2, TOKEN.0, "web").unwrap();
    bench.boasts(2);
    assert_eq!(bench.container(2).capacity(), of(2_000, 1 << 40));
    assert_eq!(bench.container(2).bounds.token, Resources::default());
}
