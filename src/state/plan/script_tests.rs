//! Scripts: what a cluster is asked, line by line, and what became of it, as people read it.
//!
//! `scripts/*.script` holds them. A line that begins with `> ` is a command; what stands below it, indented, is
//! what the state or the plan answered. `UPDATE_SCRIPTS=1` writes what is answered now over it: read the
//! difference before you keep it. [`Play::command`] lists the commands.

use std::{
    fmt::{Display, Write as _},
    fs,
    path::Path,
    time::Duration,
};

use super::{agents::place::place, explain};
use crate::{
    command::{
        AgentCommand, Binding, Command, ConfigCommand, ContainerCommand, IdempotencyKey, Outcome,
        Precondition, Principal, Proposal,
    },
    fixture::{StateFixture, TERM, spec},
    model::{
        Agent, AgentId, Capabilities, Container, ContainerId, ContainerState, Desired, DisconnectPolicy,
        EventId, IncarnationClaim, Labels, ReplicaId, Resources, Revision, TokenId, session::PlacementReport,
    },
};

const UPDATE: &str = "UPDATE_SCRIPTS";

/// What a script has brought about so far.
#[derive(Default)]
struct Play {
    bench: StateFixture,
    /// The last plan, which is proposed later.
    planned: Vec<Binding>,
    /// What the command under way is repeated with.
    key: Option<IdempotencyKey>,
    /// What was answered to the command under way.
    answer: String,
}

/// The words of a line: `key=value` pairs, and the others.
struct Words<'a> {
    plain: Vec<&'a str>,
    pairs: Vec<(&'a str, &'a str)>,
}

impl<'a> Words<'a> {
    fn of(line: &'a str) -> Self {
        let (pairs, plain): (Vec<_>, Vec<_>) = line
            .split_whitespace()
            .map(|word| (word, word.split_once('=')))
            .partition(|(_, pair)| pair.is_some());
        Self {
            plain: plain.into_iter().map(|(word, _)| word).collect(),
            pairs: pairs.into_iter().filter_map(|(_, pair)| pair).collect(),
        }
    }

    /// Takes the value of `key` out.
    fn take(&mut self, key: &str) -> Option<&'a str> {
        let at = self.pairs.iter().position(|(known, _)| *known == key)?;
        Some(self.pairs.remove(at).1)
    }

    fn number(&mut self, key: &str) -> Option<u64> {
        self.take(key).map(|value| value.parse().unwrap())
    }

    fn resources(&mut self) -> Resources {
        Resources {
            cpu_millis: self.number("cpu").unwrap_or(0),
            memory_bytes: self.number("mib").unwrap_or(0) << 20,
            gpus: 0,
        }
    }
}

impl Play {
    /// Carries one line out. Any of them takes `key=KEY`, its idempotency key, and `by=N`, whose key it is.
    fn command(&mut self, line: &str) -> String {
        let mut words = Words::of(line);
        let by = words.number("by").unwrap_or(1);
        let key = words.take("key").map(str::to_owned);
        self.key = key.map(|key| IdempotencyKey {
            principal: TokenId(by),
            key,
            fingerprint: crc32fast::hash(format!("{:?} {:?}", words.plain, words.pairs).as_bytes()).into(),
        });
        let verb = words.plain.remove(0);
        let name = words.plain.first().copied().unwrap_or_default();
        let rest = || words.plain.iter().skip(1).copied().collect::<Vec<_>>().join(" ");
        match verb {
            // container NAME [cpu=MILLIS] [mib=N] [LABEL=VALUE…]: its runner connects for the first time.
            "container" => self.container(name, words),
            // runner NAME [boot=N] [after=N] [claim=N] [lock=N] [session=N] [as_of=N]: its runner asks for a session;
            // unless said otherwise it has started anew in the same place.
            "runner" => self.runner(name, words),
            // answers NAME: the runner that has its place, when another start wants it.
            "answers" => {
                let Container { id, boot, starts, .. } = self.found(name);
                let rival = starts.rival.unwrap_or_default().boot;
                self.container_command(ContainerCommand::Expose { id, boot, rival });
            }
            // suspect | lost | fenced | back NAME: what the leader says of its silence.
            "suspect" => self.judge(name, ContainerState::Suspect, false),
            "lost" => self.judge(name, ContainerState::Lost, false),
            "fenced" => self.judge(name, ContainerState::Lost, true),
            "back" => self.judge(name, ContainerState::Ready, false),
            // leaves NAME: its runner says goodbye.
            "leaves" => {
                let Container { id, boot, .. } = self.found(name);
                self.container_command(ContainerCommand::Leave { id, boot });
            }
            // cordon NAME [REASON…], uncordon NAME, remove NAME
            "cordon" => {
                let (id, reason) = (self.found(name).id, rest());
                let condition = Precondition::Any;
                self.container_command(ContainerCommand::Cordon {
                    id,
                    reason,
                    condition,
                });
            }
            "uncordon" => {
                let (id, condition) = (self.found(name).id, Precondition::Any);
                self.container_command(ContainerCommand::Uncordon { id, condition });
            }
            "remove" => {
                let (id, condition) = (self.found(name).id, Precondition::Any);
                self.container_command(ContainerCommand::Remove { id, condition });
            }
            // agent NAME [cpu=MILLIS] [mib=N] [constraints=SELECTOR] [strategy=WORD] [at_least_once]
            "agent" => self.deploy(name, words),
            // start | stop | delete NAME
            "start" => self.desire(name, Desired::Running),
            "stop" => self.desire(name, Desired::Stopped),
            "delete" => self.desire(name, Desired::Removed),
            // report NAME STATE [from=CONTAINER] [epoch=N] [number=N]: by the runner that has it, and later than the
            // last one, unless said otherwise.
            "report" => self.report(name, words),
            // plan: what should be done. propose: the last plan, however old, and even if it was proposed before.
            "plan" => self.plan(),
            "propose" => self.apply(Command::Agent(AgentCommand::Place(self.planned.clone()))),
            // put NAME VALUE [version=N]: writes a config. read NAME: what it holds.
            "put" => self.put(name, words),
            "read" => {
                let config = self.bench.state.config(name).unwrap();
                let (value, version) = (config.value.clone(), config.version);
                self.say(format_args!("{} by {version}", String::from_utf8_lossy(&value)));
            }
            // hours N: so much time goes by.
            "hours" => (0..name.parse().unwrap()).for_each(|_| self.hour()),
            // explain NAME: what is said of each container.
            "explain" => self.explain(name),
            // show: all containers and agents.
            "show" => self.show(),
            _ => panic!("there is no command `{verb}`"),
        }
        std::mem::take(&mut self.answer)
    }

    fn say(&mut self, what: impl Display) {
        writeln!(self.answer, "  {what}").unwrap();
    }

    /// Applies a command and tells what became of it.
    fn apply(&mut self, command: Command) {
        let before = EventId::end_of(self.bench.revision);
        let key = self.key.take();
        let reply = self.bench.reply(key, command);
        let at = reply.revision;
        if reply.replayed {
            let now = self.bench.revision;
            self.say(format_args!("{now}: repeats what was answered at {at}"));
        }
        let events = self.bench.state.events(Some(before)).unwrap();
        match reply.result {
            Err(why) => self.say(format_args!("{at}: refused: {why}")),
            Ok(Outcome::Placed { made, refused }) => {
                self.say(format_args!("{at}: {made} placed, {refused} refused"));
            }
            Ok(Outcome::NotAdmitted { reason, retry }) => {
                let until = if retry { "for now" } else { "for good" };
                self.say(format_args!("{at}: refused {until}: {reason}"));
            }
            Ok(_) if events.is_empty() => self.say(format_args!("{at}: done")),
            Ok(_) => {}
        }
        for event in events {
            let (kind, name) = (event.subject.kind(), event.name.as_ref().unwrap());
            let what = word(&event.what);
            self.say(format_args!("{at}: {kind} {name} is {what}: {}", event.reason));
        }
    }

    fn put(&mut self, name: &str, mut words: Words<'_>) {
        self.apply(Command::Config(ConfigCommand::Put {
            name: name.parse().unwrap(),
            content_type: "text/plain".into(),
            value: words.plain[1].to_owned().into(),
            condition: words
                .number("version")
                .map_or(Precondition::Any, |version| Precondition::Version(vec![version])),
        }));
    }

    /// An entry that changes nothing, an hour after the one before.
    fn hour(&mut self) {
        self.bench.revision += 1;
        let proposal = Proposal {
            at: self.bench.state.now().after(Duration::from_secs(3600)),
            by: Principal::Manager,
            key: None,
            command: Command::Agent(AgentCommand::Place(Vec::new())),
        };
        self.bench.state.apply(self.bench.revision, TERM, &proposal);
    }

    fn container_command(&mut self, command: ContainerCommand) {
        self.apply(Command::Container(command));
    }

    fn found(&self, name: &str) -> Container {
        let found = self.bench.state.find_container(name);
        (**found.unwrap_or_else(|| panic!("there is no container `{name}`"))).clone()
    }

    fn agent(&self, name: &str) -> Agent {
        let found = self.bench.state.find_agent(name);
        (**found.unwrap_or_else(|| panic!("there is no agent `{name}`"))).clone()
    }

    fn container(&mut self, name: &str, mut words: Words<'_>) {
        let resources = words.resources();
        let id = ContainerId(self.bench.revision + 1);
        let labels = words
            .pairs
            .iter()
            .map(|(k, v)| ((*k).to_owned(), (*v).to_owned()));
        self.container_command(ContainerCommand::Register {
            id,
            name: name.parse().unwrap(),
            labels: Labels::lenient(labels).0,
        });
        let start = IncarnationClaim {
            lock: 1,
            session: 1,
            ..IncarnationClaim::default()
        };
        self.connect(&self.found(name), 1, start, self.bench.revision, resources);
    }

    fn runner(&mut self, name: &str, mut words: Words<'_>) {
        let known = self.found(name);
        let boot = words.number("boot").unwrap_or(known.starts.last + 1);
        let start = IncarnationClaim {
            after: words.number("after").unwrap_or(known.starts.number),
            claim: words.number("claim").unwrap_or(0),
            lock: words.number("lock").unwrap_or(known.starts.shown.lock),
            session: words.number("session").unwrap_or(1),
        };
        let as_of = words.number("as_of").unwrap_or(self.bench.revision);
        self.connect(&known, boot, start, as_of, known.resources);
    }

    fn connect(
        &mut self,
        known: &Container,
        boot: u64,
        start: IncarnationClaim,
        as_of: Revision,
        resources: Resources,
    ) {
        self.container_command(ContainerCommand::Connect {
            id: known.id,
            boot,
            manager: 1,
            // Each connection has a port of its own.
            address: format!("10.0.0.{}:{}", start.lock, self.bench.revision),
            engine_container: None,
            labels: known.labels.runner.clone(),
            capabilities: Capabilities::default(),
            resources,
            start,
            as_of,
        });
    }

    fn judge(&mut self, name: &str, state: ContainerState, fenced: bool) {
        let Container { id, version, .. } = self.found(name);
        let reason = match (state, fenced) {
            (ContainerState::Ready, _) => "heartbeats arrive",
            (_, true) => "its runner has stopped its agents by its own clock",
            (_, false) => "no heartbeat",
        };
        self.container_command(ContainerCommand::Judge {
            id,
            version,
            term: self.bench.state.term(),
            state,
            fenced,
            reason: reason.into(),
        });
    }

    fn deploy(&mut self, name: &str, mut words: Words<'_>) {
        let mut spec = spec(name);
        spec.resources = words.resources();
        spec.constraints = words.take("constraints").unwrap_or_default().parse().unwrap();
        let strategy = words.take("strategy").unwrap_or("least_loaded");
        spec.strategy = serde_json::from_value(strategy.into()).unwrap();
        if words.plain.contains(&"at_least_once") {
            spec.on_disconnect = DisconnectPolicy::AtLeastOnce;
        }
        let id = AgentId(self.bench.revision + 1);
        self.apply(Command::Agent(AgentCommand::Deploy {
            id,
            spec: spec.into(),
        }));
    }

    fn desire(&mut self, name: &str, desired: Desired) {
        let (id, condition) = (self.agent(name).id, Precondition::Any);
        self.apply(Command::Agent(AgentCommand::SetDesired {
            id,
            desired,
            condition,
        }));
    }

    fn report(&mut self, name: &str, mut words: Words<'_>) {
        let now = self.bench.agent(self.agent(name).id.0);
        let (container, boot) = match words.take("from") {
            Some(other) => (self.found(other).id, self.found(other).boot),
            None => {
                let id = now.container.unwrap();
                (id, self.bench.state.container(id).unwrap().boot)
            }
        };
        let state = serde_json::from_value(words.plain[1].into()).unwrap();
        let report = PlacementReport {
            epoch: words.number("epoch").unwrap_or(now.epoch),
            reason: "its runner says so".into(),
            number: words.number("number").unwrap_or(self.bench.revision),
            ..self.bench.seen(self.agent(name).id.0, state)
        };
        self.apply(Command::Agent(AgentCommand::Report {
            container,
            boot,
            reports: vec![report],
        }));
    }

    fn plan(&mut self) {
        let plan = place(&self.bench.state, 1_000);
        for binding in &plan.bindings {
            let agent = self.agent_of(binding.replica);
            let container = self.name_of(binding.container);
            self.say(format_args!("{agent} to {container}"));
        }
        for waiting in &plan.waiting {
            let agent = self.agent_of(waiting.replica);
            let more = match waiting.more {
                0 => String::new(),
                more => format!(", with {more} more"),
            };
            self.say(format_args!("{agent} waits{more}: {}", waiting.reason));
        }
        if plan.bindings.is_empty() && plan.waiting.is_empty() {
            self.say("nothing to do");
        }
        self.planned = plan.bindings;
    }

    fn explain(&mut self, name: &str) {
        let agent = self.agent(name);
        let state = self.bench.state.clone();
        for (id, verdict) in explain(&state, &agent) {
            let container = self.name_of(id);
            self.say(format_args!("{container}: {verdict}"));
        }
    }

    fn show(&mut self) {
        let state = self.bench.state.clone();
        for container in state.containers(None) {
            let used = state.placed(container.id).map(|placed| placed.used);
            let used = used.unwrap_or_default();
            let (name, is) = (&container.name, word(&container.state));
            let of = container.resources;
            self.say(format_args!("container {name} is {is}: {used} of {of} in use"));
        }
        for agent in state.agents(None) {
            let now = self.bench.agent(agent.id.0);
            let (name, is, reason) = (&agent.spec.name, word(&now.state), &now.reason);
            let place = match now.container {
                Some(id) => format!(" in {} by epoch {}", self.name_of(id), now.epoch),
                None => String::new(),
            };
            self.say(format_args!("agent {name} is {is}{place}: {reason}"));
        }
    }

    fn agent_of(&self, replica: ReplicaId) -> String {
        self.bench
            .state
            .agent(replica.agent)
            .unwrap()
            .spec
            .name
            .to_string()
    }

    fn name_of(&self, id: ContainerId) -> String {
        self.bench.state.container(id).unwrap().name.to_string()
    }
}

/// A state or an event as data has it.
fn word(what: &impl serde::Serialize) -> String {
    serde_json::json!(what).as_str().unwrap().to_owned()
}

/// The script with what is answered now.
fn played(text: &str) -> String {
    let (mut play, mut now) = (Play::default(), String::new());
    for line in text.lines() {
        if let Some(command) = line.strip_prefix("> ") {
            writeln!(now, "{line}").unwrap();
            now += &play.command(command);
        } else if !line.starts_with("  ") {
            writeln!(now, "{line}").unwrap();
        }
    }
    now
}

#[test]
fn scripts_are_answered_as_they_say() {
    let dir = Path::new(env!("CARGO_MANIFEST_DIR")).join("plan/scripts");
    let mut paths: Vec<_> = fs::read_dir(dir)
        .unwrap()
        .map(|file| file.unwrap().path())
        .collect();
    paths.sort();
    assert!(paths.len() >= 5, "scripts were not found: {paths:?}");
    for path in paths {
        let text = fs::read_to_string(&path).unwrap();
        let now = played(&text);
        if std::env::var_os(UPDATE).is_some() {
            fs::write(&path, &now).unwrap();
            continue;
        }
        let name = path.display();
        for (n, (expected, line)) in (1..).zip(text.lines().zip(now.lines())) {
            assert_eq!(
                expected, line,
                "{name}:{n}; {UPDATE}=1 writes what is answered now"
            );
        }
        assert_eq!(
            text.lines().count(),
            now.lines().count(),
            "{name}; {UPDATE}=1 writes what is answered now"
        );
    }
}
