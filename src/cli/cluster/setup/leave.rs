//! `quorate leave`: takes a machine out of the cluster, and stops its services.
//!
//! The cluster's part (`removal`) needs an admin's login, and works from anywhere, also for a machine that is gone. The local
//! part needs root.

use std::{
    path::PathBuf,
    time::{Duration, SystemTime},
};

use clap::{Args, ValueHint};
use serde_json::json;
use tokio::time::sleep;

use super::{
    host::{Host, Service},
    plan, ports, removal,
    services::{self, Services},
    step,
};
use crate::{CliError, Global, args::confirm::ConfirmArgs, model::Timestamp, output::Output};

/// A removed manager exits soon after each start, so one that responds to this many probes, a second apart, is a member.
const PROBES: u32 = 8;

/// The arguments of `quorate leave`.
#[derive(Debug, Args)]
pub struct LeaveArgs {
    /// Machine to take out, by the name of its runner in `quorate container ls`; it may be down [default: this machine, whose
    /// services are then stopped]
    machine: Option<String>,
    /// Only stop this machine's services and move their data aside, without contacting the cluster
    #[arg(long, conflicts_with = "machine")]
    local: bool,
    /// Leave even if volumes or unsaved state exist only on the machine, and stop the replicas that cannot move; with --local,
    /// stop a manager that is still a member
    #[arg(long)]
    force: bool,
    /// Directory that was passed to `setup` or `join` with --prefix
    #[arg(long, value_name = "DIR", conflicts_with = "machine", value_hint = ValueHint::DirPath)]
    prefix: Option<PathBuf>,
    #[command(flatten)]
    sure: ConfirmArgs,
}

pub(crate) async fn run(global: &Global, args: &LeaveArgs, output: &Output) -> Result<(), CliError> {
    let request = |runner: String, manager| removal::Request {
        runner,
        manager,
        force: args.force,
        sure: args.sure,
    };
    if let Some(name) = &args.machine {
        removal::run(
            global,
            global.connect.target()?,
            request(name.clone(), None),
            None,
        )
        .await?;
        let sentence = format!(
            "machine {name} has left the cluster; if it still exists, run `sudo quorate leave --local` on it"
        );
        return output.print_result(&sentence, &json!({"machine": name}));
    }
    let host = Host::new(args.prefix.as_deref())?;
    if args.local {
        if !args.force {
            check_manager_has_left(&host).await?;
        }
        let warning = "This machine's manager and runner will be stopped, and their data moved aside.";
        args.sure.warn(warning).await?;
    } else {
        let next = "run `quorate leave MACHINE` where you are logged in as an admin, and then `sudo quorate leave --local` here";
        let advise = |error: CliError| error.advised(Some(next.into()));
        let target = global.connect.target().map_err(advise)?;
        let runner = host.container_id().map_err(advise)?.to_string();
        let manager = host.has_identity(Service::Manager)?.then(|| host.manager_id());
        removal::run(global, target, request(runner, manager.transpose()?), Some(&host)).await?;
    }
    let kept = retire(&host, args.prefix.is_none()).await?;
    let places: Vec<_> = kept.iter().map(|dir| dir.display().to_string()).collect();
    let sentence = match places.is_empty() {
        true => "this machine's services are stopped, and it has no data of a cluster".to_owned(),
        false => format!(
            "this machine's services are stopped, and it can join a cluster again; its old data is in {}",
            places.join(" and ")
        ),
    };
    output.print_result(&sentence, &json!({"kept": kept}))
}

/// Stopping a member could cost the cluster its quorum.
async fn check_manager_has_left(host: &Host) -> Result<(), CliError> {
    let (values, dir) = (
        host.own_values(Service::Manager)?,
        host.data_dir(Service::Manager)?,
    );
    let api = ports::local(&values, "api").to_string();
    for _ in 0..PROBES {
        match plan::probe(&api, &dir).await {
            None => return Ok(()),
            Some(true) => break,
            Some(false) => sleep(Duration::from_secs(1)).await,
        }
    }
    Err(CliError::usage(
        "this machine's manager is running, and is still a member of its cluster as far as it knows",
        "run `quorate leave MACHINE` where you are logged in, or add --force to stop it anyway",
    ))
}

/// Stops the services, and moves their data aside. Returns the new directories.
async fn retire(host: &Host, may_have_units: bool) -> Result<Vec<PathBuf>, CliError> {
    let _lock = host.lock()?;
    let mut kept = Vec::new();
    let seconds = Timestamp::from(SystemTime::now()).0 / 1000;
    for service in [Service::Runner, Service::Manager] {
        if may_have_units && services::has_unit(service).await? {
            step(&format!("stopping the {}", service.name()));
            Services::Systemd.disable(service).await?;
        }
        kept.extend(host.move_aside(service, &format!("left-{seconds}"))?);
    }
    host.remove_record()?;
    Ok(kept)
}
