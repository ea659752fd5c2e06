//! PostgreSQL as an agent under `pgbench`, with and without `sync`.
//!
//! `pgbench` connects through a link, because `sync` does not hold a connection to the server's own port.

use anyhow::Result;
use serde_json::{from_value, json};

use super::stage::{PATIENCE, RUNNER, Settings, Stage};
use crate::{
    connect::free_ports,
    figure::Figure,
    files::Postgres,
    gateway::links::server_spec,
    hub::{Runner, until_within},
    turns::{difference, take_turns},
};

const SERVERS: [(&str, Settings); 2] = [("default", Settings::Default), ("no-sync", Settings::NoSync)];

/// The name of the second runner, and of its agent, which has the links.
const CLIENT: &str = "client";

/// The least size of the tables for each unit of the scale factor.
const BYTES_PER_SCALE: u64 = 14 << 20;

pub async fn measure(stage: &Stage<'_>) -> Result<Vec<Figure>> {
    let options = stage.options;
    let base = &stage.base;
    let postgres = Postgres::locate(options.postgres.as_deref())?;
    // Its agent has this program's user, so `pgbench` may use the links.
    let _runner = Runner::start(
        &base.binary,
        &base.dir,
        &base.cluster.target,
        CLIENT,
        stage.member,
    )
    .await?;
    let ports: [u16; 4] = free_ports()?;
    let (direct, linked) = ports.split_at(SERVERS.len());
    let mut links = Vec::new();
    for (side, (name, settings)) in SERVERS.into_iter().enumerate() {
        let mut spec = server_spec(name, RUNNER, &postgres, direct[side]);
        if settings == Settings::NoSync {
            spec["sync"] = json!(false);
        }
        base.api.deploy_agent(&from_value(spec)?).await?;
        stage.check_settings(name, settings).await?;
        links.push(json!({"agent": name, "port": direct[side], "local_port": linked[side]}));
    }
    let client = json!({
        "name": CLIENT, "command": "sleep", "args": ["86400"], "constraints": format!("side={CLIENT}"), "links": links,
    });
    base.api.deploy_agent(&from_value(client)?).await?;

    let scale = options.pgbench_scale;
    for (side, (name, _)) in SERVERS.into_iter().enumerate() {
        let ready = async || postgres.client(direct[side], "pg_isready", &[]).await;
        until_within(PATIENCE, "the start of PostgreSQL", ready).await?;
        postgres
            .client(direct[side], "pgbench", &["-i", "-s", &scale.to_string()])
            .await?;
        // With `sync`, the response also waits until the tables are saved.
        let checkpoint = async || {
            postgres
                .client(linked[side], "psql", &["-Xc", "CHECKPOINT"])
                .await
        };
        until_within(PATIENCE, "a checkpoint through the link", checkpoint).await?;
        stage
            .until_saved(name, u64::from(scale) * BYTES_PER_SCALE)
            .await?;
    }
    // An unmeasured turn, in which the first saves end.
    for &port in linked {
        postgres.rate(port, "tpcb-like", 1, 1).await?;
    }

    let what = format!("pgbench, scale {scale}, 1 client");
    let mut sides =
        ["sync", "no sync"].map(|side| Figure::new(format!("{what}: a transaction, {side}"), "ms", None));
    take_turns(options.rounds, &mut sides, async |side| {
        Ok(1e3
            / postgres
                .rate(linked[side], "tpcb-like", 1, options.seconds)
                .await?)
    })
    .await?;
    for (name, _) in SERVERS {
        base.delete(name).await?;
    }
    let [ours, plain] = sides;
    let more = difference(
        Figure::new(format!("{what}: above no sync"), "ms", Some(10.0)),
        &ours,
        &plain,
    );
    Ok(vec![ours, plain, more])
}
