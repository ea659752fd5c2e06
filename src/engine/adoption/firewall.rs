//! Installs the runner's nftables rules in the network of a container, from a second container that lives for a moment.
//!
//! Only that one has `CAP_NET_ADMIN`, so the first cannot remove the rules. It runs its own copy of the binary, because root in the
//! first container could replace the copy there. The rules have no effect until a runner uses them.

use std::collections::HashMap;

use bollard::{
    models::{ContainerCreateBody, HealthConfig, HostConfig},
    query_parameters::{
        CreateContainerOptionsBuilder, RemoveContainerOptionsBuilder, StartContainerOptions,
        WaitContainerOptions,
    },
};
use futures::TryStreamExt;

use super::{
    archive::Upload,
    inside::{InsideError, RunningContainer},
};
use crate::{
    Program,
    connection::{error::CallError, responses::Inspection, timeouts::Step},
    model::{
        FIREWALL_SUBCOMMAND, MAY_ADOPT, POOL_LABEL, RELAY_TABLE_ARGUMENT, SERVICE_LABEL, SHARED_NETWORK,
    },
    switches::ENABLE,
};

const BINARY: &str = "/.quorate-firewall";

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Table {
    /// Closes the ports of agents.
    Firewall,
    /// Sends the connections to a service through its runner.
    Relay,
}

/// The table that a container of this user needs.
pub(super) fn needed(found: &Inspection, user: u32) -> Option<Table> {
    let labels = found.config.as_ref().and_then(|config| config.labels.as_ref());
    let has_label = |key: &str| labels.is_some_and(|labels| labels.contains_key(key));
    let networks = found
        .network_settings
        .as_ref()
        .and_then(|settings| settings.networks.as_ref());
    let is_shielded = networks.is_some_and(|networks| networks.keys().eq([SHARED_NETWORK]));
    // Adopting a container must not change the firewall of its machine.
    let is_on_host = networks.is_some_and(|networks| networks.contains_key("host"));
    if is_on_host {
        None
    } else if has_label(POOL_LABEL) && has_label(SERVICE_LABEL) {
        Some(Table::Relay)
    } else {
        // Only a root runner gives its agents the users that the firewall needs. A pool's container holds one namespace, and the
        // shared network keeps others out.
        (user == 0 && !(has_label(POOL_LABEL) && is_shielded)).then_some(Table::Firewall)
    }
}

fn body(container: &str, image: Option<String>, table: Table) -> ContainerCreateBody {
    // The image's own labels may ask for adoption.
    let unlisted = [MAY_ADOPT, ENABLE].into_iter();
    let mut arguments = vec![FIREWALL_SUBCOMMAND.to_owned()];
    arguments.extend((table == Table::Relay).then(|| RELAY_TABLE_ARGUMENT.into()));
    ContainerCreateBody {
        image,
        entrypoint: Some(vec![BINARY.into()]),
        cmd: Some(arguments),
        user: Some("0:0".into()),
        working_dir: Some("/".into()),
        labels: Some(
            unlisted
                .map(|key| (key.to_owned(), "false".to_owned()))
                .collect::<HashMap<_, _>>(),
        ),
        healthcheck: Some(HealthConfig {
            test: Some(vec!["NONE".into()]),
            ..Default::default()
        }),
        host_config: Some(HostConfig {
            network_mode: Some(format!("container:{container}")),
            cap_drop: Some(vec!["ALL".into()]),
            cap_add: Some(vec!["NET_ADMIN".into()]),
            ..Default::default()
        }),
        ..Default::default()
    }
}

async fn remove(helper: &RunningContainer) -> Result<(), CallError> {
    let options = RemoveContainerOptionsBuilder::new().force(true).v(true).build();
    let call = helper
        .connection
        .docker
        .remove_container(&helper.container, Some(options));
    match helper
        .connection
        .call(Step::change("removing a container"), call)
        .await
    {
        Err(error) if error.is_not_found() => Ok(()),
        removed => removed,
    }
}

/// It may be repeated. The second container has a fixed name, so a repeat also removes what an interrupted attempt has left.
pub(super) async fn install(
    target: &RunningContainer,
    found: &Inspection,
    program: &Program,
    table: Table,
) -> Result<(), InsideError> {
    let helper = RunningContainer {
        connection: target.connection.clone(),
        container: format!("quorate-firewall-{}", super::adopt::short(&target.container)),
    };
    let (connection, name) = (&helper.connection, helper.container.as_str());
    remove(&helper).await?;
    let run = async {
        let options = CreateContainerOptionsBuilder::new().name(name).build();
        let create = connection
            .docker
            .create_container(Some(options), body(&target.container, found.image.clone(), table));
        connection
            .call(Step::change("creating a container"), create)
            .await?;
        helper.upload("/", Upload::new(), BINARY, program.path()).await?;
        let start = connection
            .docker
            .start_container(name, None::<StartContainerOptions>);
        connection
            .call(Step::change("starting a container"), start)
            .await?;
        // An exit code other than 0 is an error.
        let exit = connection
            .docker
            .wait_container(name, None::<WaitContainerOptions>)
            .try_collect::<Vec<_>>();
        Ok(connection
            .call(Step::inside("installing the firewall"), exit)
            .await
            .map(drop)?)
    };
    let result = run.await;
    result.and(remove(&helper).await.map_err(InsideError::from))
}
