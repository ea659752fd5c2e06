//! `quorate setup`: creates a cluster on this machine, or restores one, and prints the commands that add machines and users.

use std::{
    collections::BTreeMap,
    os::unix::fs::MetadataExt,
    time::{Duration, Instant},
};

use clap::Args;
use nix::unistd::Uid;
use quorate_runtime::interfaces;
use serde::Serialize;
use tokio::time::sleep;

use super::{
    MachineOptions, checks,
    defaults::{self, SettingsOptions},
    host::{MachineRole, Record, RestoreStep, Service},
    invite::{self, DEFAULT_LIFE, Invited, Invitee},
    plan::Plan,
    restore::RestoreOptions,
    step,
};
use crate::{
    CliError, Global,
    access::login,
    client::Client,
    config::Address,
    connection::connect::Target,
    output::{Format, Output, print_on},
    security::{ADMIN_TOKEN_FILE, backup, files},
};

/// How long the gateway may take to come up.
const CONFIRM_TIMEOUT: Duration = Duration::from_secs(60);

const RECIPIENTS: &str = "backups.recipients";

/// The arguments of `quorate setup`.
#[derive(Debug, Args)]
pub struct SetupArgs {
    #[command(flatten)]
    settings: SettingsOptions,
    #[command(flatten)]
    machine: MachineOptions,
    #[command(flatten)]
    restore: RestoreOptions,
}

#[derive(Serialize)]
struct Summary {
    cluster_id: Option<String>,
    machine: String,
    manager: Invited,
    worker: Invited,
    admin: Invited,
    /// The age identity for backups, if this run has created one.
    backup_key: Option<String>,
}

impl Summary {
    fn text(&self) -> String {
        let id = self.cluster_id.as_deref().unwrap_or_default();
        let mut text = format!(
            "\nCluster {id} is ready, and machine {} runs agents.\n\n\
             Add two managers, so that the cluster survives the loss of a machine. Run this on each:\n\n    {}\n\n\
             Add workers:\n\n    {}\n\n\
             Log in from your own computer:\n\n    {}\n\n\
             These tokens are secret, and expire in 24 hours. `quorate invite` prints new ones.",
            self.machine, self.manager.command, self.worker.command, self.admin.command
        );
        if let Some(key) = &self.backup_key {
            text += &format!(
                "\n\nDaily backups are encrypted for the key below. It is shown only now, and no backup can be restored \
                 without it.\nStore it away from these machines, and send the backups to S3 with `quorate backup s3`.\n\n    {key}"
            );
        }
        text
    }
}

/// Fails unless this machine is new, or `setup` has run on it before.
fn check_membership(plan: &Plan) -> Result<(), CliError> {
    let host = &plan.host;
    let record = host.record()?;
    let (why, service) = match record.map(|record| record.role) {
        Some(MachineRole::Founder) => return Ok(()),
        Some(_) if host.has_identity(Service::Manager)? => ("is already a manager", Service::Manager),
        None if host.has_data(Service::Manager)? => {
            ("has a manager that was set up by hand", Service::Manager)
        }
        _ if host.has_identity(Service::Runner)? => ("is already a worker", Service::Runner),
        _ => return Ok(()),
    };
    let dir = host.data_dir(service)?;
    Err(CliError::local(
        format!(
            "this machine {why}, with its data in {}; nothing was changed",
            dir.display()
        ),
        "use `quorate invite` and `quorate cluster settings` with that cluster; to start another one here, first run \
         `quorate leave --local`, which keeps the data",
    ))
}

async fn check_gateway(settings: &BTreeMap<String, String>) -> Result<(), CliError> {
    for key in defaults::GATEWAY_PORTS {
        if let Some(address) = settings.get(key).and_then(|text| text.parse::<Address>().ok()) {
            let remedy = format!("choose another port with `--set '{key}=[::]:PORT'`");
            checks::port_is_free(address.host(), address.port(), "the gateway", &remedy).await?;
        }
    }
    Ok(())
}

/// Why this machine's gateway is not in service yet, if it is not.
async fn obstacle(client: &Client, plan: &Plan) -> Result<Option<String>, CliError> {
    let manager = plan.host.manager_id()?;
    let gateway = client.gateway().await?;
    if let Some(own) = gateway.problems.iter().find(|one| one.manager == manager) {
        return Ok(Some(format!("the gateway has a problem: {}", own.problem)));
    }
    let is_wanted = client.settings().await?.values.contains_key("gateway.listen");
    if is_wanted && !gateway.listeners.iter().any(|one| one.manager == manager) {
        return Ok(Some("the gateway does not listen".into()));
    }
    Ok(None)
}

async fn confirm(client: &Client, plan: &Plan) -> Result<(), CliError> {
    let started = Instant::now();
    while let Some(obstacle) = obstacle(client, plan).await? {
        if started.elapsed() > CONFIRM_TIMEOUT {
            return Err(CliError::local(
                format!("the cluster runs, but {obstacle}"),
                "fix that, and run the command again",
            ));
        }
        sleep(Duration::from_millis(250)).await;
    }
    Ok(())
}

/// Whether the home directory is this user's. `sudo -E` keeps that of the caller, whose logins root must not take over.
fn is_at_home() -> bool {
    let home = std::env::var_os("HOME").and_then(|home| std::fs::metadata(home).ok());
    home.is_none_or(|home| home.uid() == Uid::effective().as_raw())
}

/// Logs this user in with the manager's first admin token, or uses the current login if that token was removed.
async fn admin(global: &Global, plan: &Plan, ca: String) -> Result<(Client, Option<String>), CliError> {
    let file = plan.host.data_dir(Service::Manager)?.join(ADMIN_TOKEN_FILE);
    // With the advertised address, the login follows the cluster's membership.
    let addresses = [plan.local_address("api"), plan.address("api")];
    let mut endpoints = addresses.map(|address| format!("https://{address}")).to_vec();
    endpoints.dedup();
    let first = files::read(&file).ok();
    let token = match &first {
        Some(token) => Some(token.clone()),
        None => global.connect.target()?.token,
    };
    let target = Target {
        endpoints,
        ca: Some(ca),
        token,
        found: None,
        context: None,
    };
    let client = global.client(&target)?;
    let cluster = client.cluster_status().await?.cluster_id;
    if first.is_some() {
        // A service has no home directory, and can do without a login.
        let saved = match is_at_home() {
            true => login::save(&client, target, None, true).await.ok(),
            false => None,
        };
        step(&match saved {
            Some((name, _)) => format!("logged in as an admin, with the context `{name}`"),
            None => format!(
                "no login was saved for this user; the admin token is in {}",
                file.display()
            ),
        });
    }
    Ok((client, cluster))
}

pub(crate) async fn run(global: &Global, args: &SetupArgs, output: &Output) -> Result<(), CliError> {
    let options = &args.machine;
    let requested = args.settings.requested()?;
    let mut plan = Plan::new(options).await?;
    let _lock = (!options.dry_run).then(|| plan.host.lock()).transpose()?;
    check_membership(&plan)?;
    let record = plan.host.record()?;
    args.restore.check(&plan, record.as_ref(), options.foreground)?;
    let mut restore = record.as_ref().and_then(|record| record.restore);
    let is_new = restore == Some(RestoreStep::Started) || !plan.host.has_identity(Service::Manager)?;
    let recorded_ca = record.and_then(|record| record.ca);
    let is_finished = !is_new && recorded_ca.is_some();
    if is_new {
        restore = args.restore.source.is_some().then_some(RestoreStep::Done);
    }
    // A finished or restored cluster keeps what its admins have chosen.
    let gets_defaults = !is_finished && restore.is_none();
    let hides_key = global.quiet || matches!(global.output, Format::Name | Format::JsonPath(_));
    if hides_key && gets_defaults && !requested.contains_key(RECIPIENTS) {
        return Err(CliError::usage(
            "this output format would hide the backup key, which is printed only once",
            "use `-o json`, or pass your own public key with --backup-recipient",
        ));
    }
    plan.add_manager(options, interfaces::default_address(), &[])
        .await?;
    let settings = match gets_defaults {
        true => defaults::with_initial(&requested),
        false => requested,
    };
    if is_new {
        check_gateway(&settings).await?;
    }
    if let Some(domain) = &args.settings.domain {
        checks::domain_resolves(domain).await;
    }
    let sessions = [plan.local_address("sessions")];
    if options.dry_run {
        let keys: Vec<_> = settings.keys().map(String::as_str).collect();
        let more = format!("It would store these cluster settings: {}.\n", keys.join(", "));
        return plan.describe(&sessions, if keys.is_empty() { "" } else { &more }, output);
    }
    let begun = plan.record(MachineRole::Founder);
    let record = |ca| Record {
        ca,
        restore,
        ..begun.clone()
    };
    // A supervisor repeats this command at each boot, and its log must not collect admin tokens.
    if is_finished && options.foreground {
        step(
            "this machine is set up; change settings with `quorate cluster settings`, and get tokens with `quorate invite`",
        );
        plan.host.write_record(&record(recorded_ca))?;
        return plan.resume(&sessions).await;
    }

    match (is_new, restore) {
        (true, Some(_)) => args.restore.run(&mut plan).await?,
        (true, None) => plan.host.write_record(&record(None))?,
        (false, _) => {}
    }
    let ca = plan.start_manager(None).await?;
    let (client, cluster_id) = admin(global, &plan, ca).await?;
    args.settings.store(&client, settings).await?;
    if gets_defaults {
        defaults::allow_images(&client).await?;
    }
    let token = invite::runner_token(&client, true, Some(1), 3600).await?;
    let manager = plan.host.manager_id()?;
    plan.start_runner(&sessions, &token, Some(manager)).await?;
    confirm(&client, &plan).await?;
    hand_over(&client, cluster_id, &plan, gets_defaults, output).await?;
    plan.host.write_record(&record(Some(token.ca().to_string())))?;
    plan.services.supervise(&plan.host).await
}

/// Prints the invitations. With `wants_backups`, it also turns backups on, unless they are.
async fn hand_over(
    client: &Client,
    cluster_id: Option<String>,
    plan: &Plan,
    wants_backups: bool,
    output: &Output,
) -> Result<(), CliError> {
    let needs_key = wants_backups && !client.settings().await?.values.contains_key(RECIPIENTS);
    let key = needs_key.then(backup::generate_identity);
    let summary = Summary {
        cluster_id,
        machine: plan.name.clone(),
        manager: invite::invite(client, Invitee::Manager, DEFAULT_LIFE).await?,
        worker: invite::invite(client, Invitee::Worker, DEFAULT_LIFE).await?,
        admin: invite::invite(client, Invitee::Admin, DEFAULT_LIFE).await?,
        backup_key: key.as_ref().map(|(identity, _)| identity.clone()),
    };
    output.print_result(&summary.text(), &summary)?;
    // The key is shown first, so that no backup is ever encrypted for a key that nobody has.
    let Some((_, recipient)) = key else { return Ok(()) };
    if !print_on(b"\n")? {
        return Err(CliError::local(
            "the backup key could not be shown, because the output was closed; backups are off",
            "run the command again",
        ));
    }
    let stored = client.change_settings([(RECIPIENTS.to_owned(), Some(recipient))].into());
    let next = "backups may be off: run the command again, and keep the key above unless it prints another";
    stored
        .await
        .map(drop)
        .map_err(|error| CliError::from(error).advised(Some(next.into())))
}
