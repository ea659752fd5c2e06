//! The cluster's part of `quorate leave`: drains a machine, and removes its manager, its containers and its engine.
//!
//! A machine is found by its runner, whose name is unique, and not by its machine name, which a replacement or a clone may share.

use std::time::Duration;

use tokio::time::sleep;

use super::{
    copies,
    host::Host,
    plan::{MANAGER_ID_LABEL, MANAGER_LABEL},
    step,
};
use crate::{
    CliError, Global,
    args::confirm::ConfirmArgs,
    client::ChangeGate,
    client::{
        Client, Condition, Page,
        types::{ContainerView, DrainRequest, EngineView},
    },
    cluster::managers,
    connection::{connect::Target, membership},
    migrations::drain,
    model::{ContainerState, LabelSource, ManagerId, OnDeadline, POOL_LABEL},
    output::all_pages,
};

/// How many seconds the leader gets to delete its empty containers, while their engine is still connected.
const CLEAN_UP_SECONDS: u32 = 30;

/// How many seconds the replicas on a running machine get to move, with `--force`.
const FORCED_DRAIN_SECONDS: u32 = 130;

pub(super) struct Request {
    /// The name or the id of the container of the machine's runner.
    pub runner: String,
    /// The machine's manager, if the caller knows it.
    pub manager: Option<ManagerId>,
    pub force: bool,
    pub sure: ConfirmArgs,
}

struct Machine {
    runner: ContainerView,
    engine: Option<EngineView>,
}

async fn all_containers(client: &Client) -> Result<Vec<ContainerView>, CliError> {
    let all = all_pages(Page::default(), async |page: &Page| client.containers(page).await);
    Ok(all.await?.items)
}

impl Machine {
    async fn find(client: &Client, name: &str) -> Result<Self, CliError> {
        let runner = match client.container(name).await {
            Err(error) if error.status() == Some(404) => {
                let next = "`quorate container ls` lists the runners; remove a manager without one with `quorate cluster \
                            remove-manager ID`; on a machine that has already left, run `sudo quorate leave --local`";
                let missing = CliError::missing(format!("the cluster has no runner `{name}`"));
                return Err(missing.advised(Some(next.into())));
            }
            found => found?,
        };
        let engines = all_pages(Page::default(), async |page: &Page| client.engines(page).await).await?;
        let engine = engines
            .items
            .into_iter()
            .find(|engine| engine.runner == Some(runner.id));
        Ok(Self { runner, engine })
    }

    fn has(&self, container: &ContainerView) -> bool {
        self.engine
            .as_ref()
            .is_some_and(|engine| container.engine == Some(engine.id))
    }

    /// The containers on its engine, and then its own. Removing that last one also removes the engine.
    async fn containers(&self, client: &Client) -> Result<Vec<ContainerView>, CliError> {
        let mut all = all_containers(client).await?;
        all.retain(|container| self.has(container) && container.id != self.runner.id);
        all.push(self.runner.clone());
        Ok(all)
    }

    /// The id of its manager is the runner's claim, which counts only if the runner joined with a manager's invitation.
    fn manager(&self) -> Option<ManagerId> {
        let source = self.runner.label_sources.get(MANAGER_LABEL)?;
        let id = self.runner.labels.get(MANAGER_ID_LABEL)?.parse().ok();
        id.filter(|_| matches!(source, LabelSource::Token | LabelSource::Operator))
    }

    fn is_up(&self) -> bool {
        self.runner.state == ContainerState::Ready
    }

    /// Describes the data that exists only on this machine.
    async fn only_copies(
        &self,
        client: &Client,
        containers: &[ContainerView],
    ) -> Result<Vec<String>, CliError> {
        let set_aside = containers.iter().filter_map(|container| {
            let dir = container.assessment.as_ref()?.set_aside.as_ref()?;
            Some(format!(
                "unsaved state directories in {dir} of container {}",
                container.name
            ))
        });
        let mut found: Vec<_> = set_aside.collect();
        if let Some(engine) = &self.engine {
            let projects = client.projects().await?.projects.into_iter();
            let tied = projects.filter(|(_, home)| home.has_volumes && home.engine == engine.name);
            found.extend(tied.map(|(project, _)| format!("the volumes of project {project}")));
        }
        Ok(found)
    }

    /// Waits until the pools have deleted their containers here. A pool drops a container's record before it deletes it.
    async fn wait_for_clean_up(&self, client: &Client) -> Result<(), CliError> {
        for _ in 0..CLEAN_UP_SECONDS {
            let mut of_pools = all_containers(client).await?;
            of_pools.retain(|container| container.labels.contains_key(POOL_LABEL));
            let pools = all_pages(Page::default(), async |page: &Page| client.pools(page).await).await?;
            let members: usize = pools.items.iter().map(|pool| pool.size).sum();
            if members <= of_pools.len() && !of_pools.iter().any(|container| self.has(container)) {
                return Ok(());
            }
            sleep(Duration::from_secs(1)).await;
        }
        step(&format!(
            "warning: some Docker containers may remain; `docker ps --filter label={POOL_LABEL}` on the machine lists them"
        ));
        Ok(())
    }
}

/// With `host`, the machine must be that one, and not its original.
pub(super) async fn run(
    global: &Global,
    mut target: Target,
    request: Request,
    host: Option<&Host>,
) -> Result<(), CliError> {
    global.connect.choice().pass()?;
    let client = global.client(&target)?;
    let machine = Machine::find(&client, &request.runner).await?;
    let name = &machine.runner.name;
    // This rejects a login that is not an admin's, before anything is drained.
    client.settings().await?;
    let members = client.managers().await?.items;
    let manager = request.manager.or(machine.manager());
    if let Some(host) = host {
        let member = members.iter().find(|member| Some(member.id) == manager);
        copies::check_is_original(host, &machine.runner, member)?;
    }
    let manager = manager.filter(|id| members.iter().any(|member| member.id == *id));
    let others: Vec<_> = members
        .iter()
        .filter(|member| Some(member.id) != manager)
        .collect();
    if others.is_empty() {
        return Err(CliError::usage(
            format!("machine `{name}` has the cluster's only manager"),
            "add another manager first; to shut the cluster down, run `sudo quorate leave --local --force` on that machine",
        ));
    }
    if manager.is_some() {
        // The login may name only the manager that leaves.
        target
            .endpoints
            .extend(others.iter().map(|member| format!("https://{}", member.api)));
    }
    let client = global.client(&target)?;
    let containers = machine.containers(&client).await?;
    let only_copies = machine.only_copies(&client, &containers).await?.join(", ");
    if !only_copies.is_empty() && !request.force {
        return Err(CliError::local(
            format!("machine `{name}` has the only copy of some data: {only_copies}; nothing was changed"),
            "copy the data away, and start a project elsewhere with `quorate pool projects PROJECT --move-to ENGINE`; or add \
             --force, which leaves the data on the machine",
        ));
    }
    let replicas: usize = containers.iter().map(|container| container.agents).sum();
    let mut warning =
        format!("The {replicas} replica(s) on machine {name} will be moved, and the machine removed.");
    if let Some(id) = manager {
        warning +=
            &format!(" Manager {id} will be removed permanently, which also revokes all unused join tokens.");
    }
    request.sure.warn(&warning).await?;

    step(&format!(
        "draining machine {name}; if that does not finish, press Ctrl-C, and add --force or run `quorate container undrain {name}`"
    ));
    let drain = DrainRequest {
        deadline_seconds: request
            .force
            .then_some(if machine.is_up() { FORCED_DRAIN_SECONDS } else { 1 }),
        on_deadline: if request.force {
            OnDeadline::Force
        } else {
            OnDeadline::Pause
        },
    };
    // Its own first, so that no container is created on its engine meanwhile.
    let ids: Vec<_> = containers
        .iter()
        .rev()
        .map(|container| container.id.to_string())
        .collect();
    drain::drain_each(&client, &ids, drain).await?;
    if machine.is_up() && machine.engine.is_some() {
        machine.wait_for_clean_up(&client).await?;
    }
    // Before the runner, whose labels name it, so that an interrupted command can be repeated.
    if let Some(id) = manager {
        step(&format!("removing manager {id}"));
        managers::remove(&client, id, false).await?;
    }
    for container in machine.containers(&client).await? {
        match client
            .remove_container(&container.id.to_string(), Condition::Any)
            .await
        {
            Err(error) if error.status() != Some(404) => return Err(error.into()),
            _ => {}
        }
    }
    if let Some(context) = &target.context {
        Box::pin(membership::follow(&client, context, true)).await;
    }
    if !only_copies.is_empty() {
        step(&format!("this data stays on the machine: {only_copies}"));
    }
    Ok(())
}
