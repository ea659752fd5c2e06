//! `quorate join`: makes this machine a worker or a manager of an existing cluster.

use clap::Args;
use quorate_runtime::interfaces;
use serde_json::json;

use super::{
    MachineOptions, checks,
    defaults::GATEWAY_PORTS,
    host::{MachineRole, Record, Service},
    invite,
    membership::Inquiry,
    plan::Plan,
    ports, step,
};
use crate::{
    CliError, Global,
    client::Client,
    output::Output,
    security::{Admission, Invitation, JoinToken},
};

/// The arguments of `quorate join`.
#[derive(Debug, Args)]
pub struct JoinArgs {
    /// Token from `quorate setup` or `quorate invite`, or `-` for standard input; --token-file reads it from a file,
    /// and --endpoint replaces the managers' addresses in it
    #[arg(id = "invitation", value_name = "TOKEN")]
    token: Option<String>,
    /// Join as a manager, which also runs agents; this needs a token for managers
    #[arg(long)]
    manager: bool,
    #[command(flatten)]
    machine: MachineOptions,
}

/// Returns the token for the manager, if this machine becomes one, and that for the runner.
fn tokens(admission: &Admission, as_manager: bool) -> Result<(Option<&JoinToken>, &JoinToken), CliError> {
    let (what, next) = match (admission, as_manager) {
        (Admission::Manager { manager, runner }, true) => return Ok((Some(manager), runner)),
        (Admission::Worker(runner), false) => return Ok((None, runner)),
        (Admission::Manager { .. }, false) => (
            "managers",
            "add --manager, or get a token for workers with `quorate invite worker`",
        ),
        (Admission::Worker(_), true) => (
            "workers",
            "omit --manager, or get a token for managers with `quorate invite manager`",
        ),
        (Admission::Login(_), _) => (
            "`quorate login`",
            "get a token for this machine with `quorate invite worker` or `quorate invite manager`",
        ),
    };
    Err(CliError::usage(format!("this token is for {what}"), next))
}

/// Fails unless this machine is new, or this same command has run on it before. Returns whether it has.
async fn check_membership(plan: &Plan, invitation: &Invitation, role: MachineRole) -> Result<bool, CliError> {
    let host = &plan.host;
    let record = host.record()?;
    // A join that was rejected leaves keys without an identity.
    let has_manager = match record {
        Some(_) => host.has_identity(Service::Manager)?,
        None => host.has_data(Service::Manager)?,
    };
    let service = match (has_manager, host.has_identity(Service::Runner)?) {
        (true, _) => Service::Manager,
        (false, true) => Service::Runner,
        (false, false) => return Ok(false),
    };
    let dir = host.data_dir(service)?;
    let refuse_with = |why: &str, next: &str| {
        Err(CliError::local(
            format!(
                "this machine {why}, with its data in {}; nothing was changed",
                dir.display()
            ),
            next,
        ))
    };
    let refuse = |why: &str| {
        refuse_with(
            why,
            "take it out of that cluster first with `quorate leave`, which keeps the data",
        )
    };
    let Some(record) = record else {
        return refuse("was set up by hand");
    };
    let is_same_cluster = match record.ca.and_then(|ca| ca.parse().ok()) {
        Some(ca) => checks::has_ca(&invitation.sessions, ca).await,
        None => false,
    };
    match record.role {
        MachineRole::Founder => refuse("has created a cluster with `quorate setup`"),
        // The certificates cannot tell these two apart, and joining another cluster would stop this machine's agents.
        _ if !is_same_cluster => refuse_with(
            "belongs to another cluster, or has a CA that is newer than the backup from which the token's cluster was restored",
            "after a restore, run `sudo quorate leave --local`, and then this command again; otherwise, first take the machine \
             out of its cluster with `quorate leave`; both keep its data",
        ),
        MachineRole::Worker if role != record.role => refuse("is already a worker"),
        MachineRole::Manager if role != record.role => refuse("is already a manager"),
        _ => Ok(true),
    }
}

pub(crate) async fn run(global: &Global, args: &JoinArgs, output: &Output) -> Result<(), CliError> {
    let text = global
        .connect
        .token_argument(args.token.as_deref())?
        .ok_or_else(|| {
            CliError::usage(
                "there is no token to join with",
                "pass the one that `quorate setup` or `quorate invite` has printed",
            )
        })?;
    let mut invitation = invite::read(&text)?;
    let (manager_token, runner_token) = tokens(&invitation.admission, args.manager)?;
    let options = &args.machine;
    if !args.manager && (options.address.is_some() || options.port.is_some()) {
        return Err(CliError::usage(
            "--address and --port are only for managers",
            "omit them: a worker only makes outgoing connections",
        ));
    }
    if options.foreground && args.token.as_deref().is_some_and(|token| token != "-") {
        return Err(CliError::usage(
            "with --foreground, agents could read the token in the list of processes",
            "pass it with --token-file FILE, or as `-` on standard input",
        ));
    }
    let (role, skew) = match args.manager {
        true => (MachineRole::Manager, checks::MANAGER_SKEW),
        false => (MachineRole::Worker, checks::WORKER_SKEW),
    };
    let mut plan = Plan::new(options).await?;
    let _lock = (!options.dry_run).then(|| plan.host.lock()).transpose()?;
    // A supervisor repeats this command at each boot, when the token has expired and the managers may be down.
    let record = plan.host.record()?;
    let ca = invitation.ca.to_string();
    let record = record.filter(|record| record.role == role && record.ca.as_ref() == Some(&ca));
    let given = Some(global.connect.endpoint_option()).filter(|given| !given.is_empty());
    let endpoints = given
        .or(record.as_ref().map(|record| record.endpoints.clone()))
        .unwrap_or_default();
    if !endpoints.is_empty() {
        (invitation.api, invitation.sessions) = ports::of_endpoints(&endpoints)?;
        if plan.docker.is_some() {
            step(&format!(
                "note: containers here need {} in the cluster setting `adoption.managers`",
                invitation.sessions.join(",")
            ));
        }
    }
    let is_restart = record.is_some()
        && plan.host.has_identity(Service::Runner)?
        && (!args.manager || plan.host.has_identity(Service::Manager)?);
    let mut own_address = None;
    if !is_restart {
        invite::check_expiry(&invitation)?;
        step("checking the managers, the clock and the ports");
        let (ca, address) = checks::reach(&invitation.sessions, invitation.ca).await?;
        own_address = interfaces::for_source(address);
        let endpoints = invitation.api.iter().map(|address| format!("https://{address}"));
        let client = Client::builder().endpoints(endpoints).ca_pem(ca).build()?;
        // A manager that was interrupted while it joined may be the one that the quorum lacks.
        if !check_membership(&plan, &invitation, role).await? {
            checks::clock_and_quorum(&client, skew).await?;
        }
    }
    let mut sessions = invitation.sessions.clone();
    if args.manager {
        plan.add_manager(options, own_address, &sessions).await?;
        if !plan.host.has_identity(Service::Manager)? {
            for (port, key) in invitation.gateway_ports.iter().zip(GATEWAY_PORTS) {
                let remedy = format!("change `{key}` with `quorate cluster settings`, and get a new token");
                checks::port_is_free("::", *port, "the gateway", &remedy).await?;
            }
        }
        let own = plan.address("sessions");
        sessions.retain(|address| *address != own);
        sessions.insert(0, plan.local_address("sessions"));
    }
    if options.dry_run {
        return plan.describe(&sessions, "", output);
    }

    plan.host.write_record(&Record {
        ca: Some(ca),
        endpoints,
        ..plan.record(role)
    })?;
    if is_restart && options.foreground && !Inquiry::was_interrupted(&plan.host.data_dir(Service::Runner)?) {
        return plan.resume(&sessions).await;
    }
    let mut manager = None;
    if args.manager {
        plan.start_manager(manager_token).await?;
        manager = Some(plan.host.manager_id()?);
    }
    let runner = plan.start_runner(&sessions, runner_token, manager).await?;
    let name = &plan.name;
    let sentence = match manager {
        Some(id) => format!(
            "machine {name} is in the cluster as manager {id}, and runs agents; `quorate cluster status` shows when it votes"
        ),
        None => format!("machine {name} is in the cluster as a worker"),
    };
    output.print_result(
        &sentence,
        &json!({"machine": name, "runner": runner, "manager": manager}),
    )?;
    plan.services.supervise(&plan.host).await
}
