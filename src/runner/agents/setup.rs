//! All that a process is given before it starts: its user, limit, GPUs, inputs and local API.
//!
//! A process that is taken up gets the same again from its record, and nothing that it has is changed.

use std::{fs::DirBuilder, io, os::unix::fs::DirBuilderExt, path::Path, sync::Arc};

use super::{
    context::AgentContext,
    dirs::passable,
    free_port,
    inputs::InputFiles,
    local_api,
    placement::{DesiredPlacement, TargetState},
    record::Record,
};
use crate::{
    connection::reason::Reason,
    files::{
        disk::ownership::give,
        image,
        kept::{self, local_checkpoint},
        layout,
        store::{CHECKPOINT_FILE, TMP},
    },
    http::Listener,
    isolation::{
        account::Account,
        gpus,
        user_db::{User, user_name},
    },
    liveness::boot_instant::BootInstant,
    model::{AgentSpec, OutputPolicy},
    ports::{firewall::ReplicaRules, links::Links, ownership::Ownership, relay::Relay},
    process::{
        handle::{Launch, Wiring},
        output::{Dropped, LogLabels},
        program::AgentIdentity,
        shim_link::NewTether,
    },
    streams::proxy,
};

/// The variable that tells a web application where to listen.
const PORT: &str = "PORT";

/// The variable that tells an inferred command to listen on all addresses, because others are meant to connect to it directly.
const LISTEN_HOST: &str = "QUORATE_LISTEN_HOST";

const TMPDIR: &str = "TMPDIR";

/// What one process has.
pub(crate) struct Setup {
    pub record: Record,
    /// Without its command.
    pub launch: Arc<Launch>,
    pub files: InputFiles,
    /// Where its output may be dropped.
    pub dropped: Option<Dropped>,
    pub links: Links,
    pub relay: Relay,
    pub ownership: Ownership,
    firewall_rules: Option<Arc<ReplicaRules>>,
    /// The notes about its kept files.
    notes: Vec<String>,
}

impl Setup {
    /// For a process that is still to start; also gives what starts it. Blocks.
    ///
    /// # Errors
    /// Why it can't be started, for a person to act on.
    pub(crate) fn fresh(
        context: &AgentContext,
        who: AgentIdentity,
        order: &DesiredPlacement,
        restarts: u32,
    ) -> Result<(Self, Listener, Launch, Wiring), String> {
        let (id, dirs) = (who.placement, &context.facilities.dirs);
        let (mut setup, listener) = Self::without_program(context, who, order, restarts)?;
        let mut launch = setup.launch.of_spec(&order.spec)?;
        launch
            .args
            .iter_mut()
            .for_each(|arg| *arg = setup.links.expand(arg));
        setup.close_ports(context, &order.spec)?;
        // In this order no record ever stands beside the ending of the process before it.
        let tether = NewTether::make(&dirs.home(id), &dirs.memory(id)).map_err(failed)?;
        setup.record.save(&dirs.home(id)).map_err(failed)?;
        context.facilities.export.watch(&labels(who, order));
        Ok((setup, listener, launch, Wiring::Tether(tether, dirs.log(id))))
    }

    /// All of [`Self::fresh`] that neither looks for the program nor leaves a record of a process. Blocks.
    ///
    /// # Errors
    /// Why it can't be started, for a person to act on.
    pub(crate) fn without_program(
        context: &AgentContext,
        who: AgentIdentity,
        order: &DesiredPlacement,
        restarts: u32,
    ) -> Result<(Self, Listener), String> {
        let (id, spec) = (who.placement, &order.spec);
        let gpus = context.facilities.gpus.take(id, spec.resources.gpus);
        let chosen_port = choose_port(spec).map_err(failed)?;
        let record = Record {
            container: who.container,
            replica: who.replica,
            epoch: who.epoch,
            restarts,
            started: BootInstant::now().0,
            own_user: None,
            gpus: gpus.ok_or("not enough GPUs are free in the container")?,
            token: format!("{:032x}", rand::random::<u128>()),
            port: 0,
            chosen_port,
            link_ports: Vec::new(),
            earlier_listeners: Ownership::listeners_on(&Ownership::ports_of(spec, chosen_port)),
            inputs: order
                .inputs
                .iter()
                .map(|(key, value)| (key.to_string(), value.version))
                .collect(),
            healthy: spec.health.is_none() && !spec.must_listen(),
            oom_kills: 0,
        };
        let (mut setup, listener) = Self::of(context, who, order, record)?;
        setup.record.oom_kills = setup.launch.options.limit.oom_kills();
        setup.files.provide(spec, &order.inputs)?;
        Ok((setup, listener))
    }

    /// For the process of a record. Blocks.
    ///
    /// # Errors
    /// What can't be had, for a person to act on.
    pub(crate) fn of(
        context: &AgentContext,
        who: AgentIdentity,
        order: &DesiredPlacement,
        mut record: Record,
    ) -> Result<(Self, Listener), String> {
        let (id, spec, facilities) = (who.placement, &order.spec, &context.facilities);
        let mut place = facilities.separation.prepare(
            &facilities.dirs.home(id),
            who.replica,
            spec.user.as_deref(),
            facilities.state.user_of(who.replica),
        )?;
        record.own_user = place.own_user;
        let files = InputFiles {
            dir: facilities.dirs.memory(id),
            in_memory: facilities.dirs.has_memory(),
            owner: place.confinement.user,
            is_world_readable: spec.container.as_ref().is_some_and(|one| !one.secrets.is_empty()),
        };
        passable(&files.dir).map_err(failed)?;
        let (listener, api) =
            local_api::listen(spec.local_api, &files.dir, files.owner, &mut record).map_err(failed)?;
        let mut env = files.variables(spec, &order.inputs);
        env.extend(api);
        env.push(proxy::prepare(&files.dir, files.owner).map_err(failed)?);
        let (home, kept_dir) = (facilities.dirs.home(id), facilities.state.files(who.replica));
        let saved = match spec.keeps_files() && !spec.has_state_dir() {
            true => kept_dir.join(local_checkpoint::FILE),
            false => home.join(CHECKPOINT_FILE),
        };
        env.push(("QUORATE_CHECKPOINT".into(), saved.into()));
        let state_dir = facilities.state.path(&home, who.replica);
        env.extend(
            spec.has_state_dir()
                .then(|| ("QUORATE_STATE_DIR".into(), state_dir.clone().into())),
        );
        if spec.keeps_home() {
            place.dir = kept_dir.join(kept::HOME);
        }
        // These are the processes that may record a path, and have it after a move.
        let is_lasting = spec.has_saves() && order.want != TargetState::Prepare;
        let view = facilities.view.clone().filter(|_| is_lasting);
        let scratch = if is_lasting {
            facilities.state.parent(&home, who.replica)
        } else {
            home.clone()
        };
        // A program with privileges or with a container of its own may switch to a user that could not enter it.
        if place.confinement.unprivileged && !spec.has_own_containers() && !spec.env.contains_key(TMPDIR) {
            let dir = if is_lasting {
                facilities.state.tmp(&facilities.state.entry(who.replica))
            } else {
                home.join(TMP)
            };
            provide_private(&dir, files.owner).map_err(failed)?;
            env.insert(0, (TMPDIR.into(), dir.into()));
        }
        if !record.gpus.is_empty() {
            env.extend(
                ["QUORATE_GPU", gpus::VISIBLE].map(|name| (name.into(), gpus::devices(&record.gpus).into())),
            );
        } else if !facilities.gpus.is_empty() && !spec.env.contains_key(gpus::VISIBLE) {
            // At the front, so that a config or a secret can override it.
            env.insert(0, (gpus::VISIBLE.into(), "".into()));
        }
        env.push(("QUORATE_WORK_DIR".into(), place.dir.clone().into()));
        let named = files
            .owner
            .filter(|_| spec.user.is_some() && !spec.env.contains_key("HOME"));
        if let Some(home) = named.and_then(Account::home) {
            env.insert(0, ("HOME".into(), home.into()));
        }
        // The user of a move's target is registered at its start, with the home that it then has.
        if let Some((users, id)) = facilities
            .users
            .zip(place.own_user)
            .filter(|_| order.want != TargetState::Prepare)
        {
            let shown = view.as_ref().map(|view| view.show(place.dir.as_os_str()));
            users.add(&User {
                id,
                name: user_name(who.replica),
                home: shown.as_ref().map_or(&place.dir, Path::new),
                placement: &home,
            });
        }
        let user = place.confinement.user.unwrap_or_else(Account::of_runner).user;
        let user = place.confinement.unprivileged.then_some(user);
        // Outside an image's container, other users are other people's programs even if the agent could become them.
        let link_user = user.or(spec.image.is_none().then(|| Account::of_runner().user));
        let links = Links::open(facilities, spec, link_user, &record.link_ports)?;
        record.link_ports = links.ports();
        if !spec.closes_ports() || !spec.published().is_empty() {
            env.insert(0, (LISTEN_HOST.into(), "0.0.0.0".into()));
        }
        let mut launch = facilities.inherited.launch_of(spec, who, place, env);
        launch.options.view = view;
        if is_told_port(spec) && launch.variable(PORT).is_none() {
            let port = record.chosen_port.or(spec.ports.first().copied());
            launch
                .env
                .extend(port.map(|port| (PORT.into(), port.to_string().into())));
        } else {
            // A `$PORT` of the container may belong to another server, which the gateway must not expose.
            record.chosen_port = None;
        }
        links.configure(&mut launch);
        let ownership = Ownership {
            user,
            earlier: record.earlier_listeners.clone(),
            ports: Ownership::ports_of(spec, record.chosen_port)
                .into_iter()
                .filter(|_| spec.needs_own_listener())
                .collect(),
        };
        if spec.exposes_keys() {
            launch.env.extend([("QUORATE_EXPOSE".into(), "keys".into())]);
        }
        facilities.export.add_variables(&labels(who, order), &mut launch);
        facilities
            .bundles
            .configure(spec, [&home, &state_dir, &scratch], files.owner, &mut launch)?;
        if let Some(dir) = facilities.inherited.dir_of_default_command(spec) {
            launch.dir = dir;
        }
        if let Some(account) = files.owner {
            launch.options.groups = facilities.groups.of(account, !record.gpus.is_empty());
        }
        launch.options.limit =
            facilities
                .cgroups
                .limit(id, spec.resources, record.own_user.is_some(), &files.dir);
        launch.fence = order.is_exclusive().then(|| context.lease.fence().clone());
        let mut notes = Vec::from_iter(
            spec.keeps_code()
                .then(|| layout::notes(&kept_dir))
                .into_iter()
                .flatten(),
        );
        if spec.keeps_image_changes() {
            notes.extend(kept_dir.parent().into_iter().flat_map(image::notes));
        } else if spec.keeps_home()
            && launch
                .variable("HOME")
                .is_none_or(|home| *home != *kept_dir.join(kept::HOME))
        {
            notes.push("$HOME is not kept, because it is not the private home, $QUORATE_WORK_DIR".into());
        }
        let drops = spec.output == OutputPolicy::Drop;
        Ok((
            Self {
                record,
                launch: Arc::new(launch),
                files,
                links,
                ownership,
                relay: Relay::default(),
                firewall_rules: None,
                notes,
                dropped: drops.then(|| Dropped::from_now(facilities.dirs.log(id))),
            },
            listener,
        ))
    }

    /// Puts the rules of the firewall and of the relay into effect for the process. Blocks.
    ///
    /// # Errors
    /// Why that is impossible.
    pub(crate) fn close_ports(&mut self, context: &AgentContext, spec: &AgentSpec) -> Result<(), String> {
        let ports = Ownership::ports_of(spec, self.record.chosen_port);
        let has_own_user = self.record.own_user.is_some();
        let rules = context
            .facilities
            .firewall
            .guard(spec, &self.ownership, has_own_user, ports);
        self.firewall_rules = rules.map_err(failed)?;
        self.relay = Relay::open(spec, self.firewall_rules.as_deref())
            .map_err(|error| format!("cannot hold its direct connections: {error}"))?;
        Ok(())
    }

    /// Adds its clauses to the replica's reason. A reason is limited, and the long notes must not displace a failure to save.
    pub(crate) fn explain(&self, reason: &mut Reason, with_notes: bool) {
        let Record { gpus, inputs, .. } = &self.record;
        if let Some(limit) = self.launch.options.limit.words() {
            reason.add(limit);
        }
        if !gpus.is_empty() {
            reason.add(format!("GPU {}", gpus::devices(gpus)));
        }
        let relay = self.relay.status.borrow().clone();
        reason.details.is_relayed = relay.is_relayed;
        if with_notes {
            self.links
                .problems
                .borrow()
                .values()
                .take(1)
                .for_each(|problem| reason.add(problem));
            relay.problem.iter().for_each(|problem| reason.add(problem));
            self.notes.iter().for_each(|note| reason.add_files_note(note));
        }
        for (key, version) in inputs {
            reason.add(format!("{key} at version {version}"));
        }
    }
}

pub(super) fn labels(who: AgentIdentity, order: &DesiredPlacement) -> LogLabels {
    LogLabels {
        agent: order.spec.name.clone(),
        replica: who.replica.ordinal,
        generation: order.generation,
        placement: who.placement,
        container: who.container,
    }
}

/// Creates a directory that only the agent's user can enter, in one of the runner's.
fn provide_private(dir: &Path, owner: Option<Account>) -> io::Result<()> {
    if let Some(parent) = dir.parent().filter(|parent| parent.ends_with(TMP)) {
        passable(parent)?;
    }
    DirBuilder::new().recursive(true).mode(0o700).create(dir)?;
    give(dir, owner)
}

/// Whether the runner provides `$PORT`, if nothing else sets it.
fn is_told_port(spec: &AgentSpec) -> bool {
    spec.takes_gateway_calls() && !spec.is_bridged()
}

/// Finds a free port for an exposed agent that lists none.
fn choose_port(spec: &AgentSpec) -> io::Result<Option<u16>> {
    if !is_told_port(spec) || !spec.ports.is_empty() {
        return Ok(None);
    }
    free_port::find().map(Some)
}

fn failed(error: io::Error) -> String {
    format!("cannot prepare a process: {error}")
}
