//! Defines and runs the `quorate cluster` subcommands.

use std::{
    path::{Path, PathBuf},
    time::Duration,
};

use clap::{Args, Subcommand};
use serde::Serialize;

use super::{activity, finalize, managers, settings, snapshot, topology};
use crate::{
    CliError, Context,
    access::{audit, authority, join_token},
    args::{
        confirm::ConfirmArgs,
        listing::{Labelled, Listing},
        removal,
    },
    client::types::{BreakerView, CacheView, Check, CheckSet, ClusterStatus},
    containers::container::condition,
    liveness,
    migrations::drain,
    model::{ManagerId, Revision, error_chain},
    output::{Output, Row, age, destination::Destination, or_dash},
    security::{Bundle, CA_CERT_FILE, SecurityError, files::Access},
    terminal::units::lifetime,
};

/// The subcommands of `quorate cluster`.
#[derive(Debug, Subcommand)]
pub enum ClusterCommand {
    /// Show the cluster status as one manager sees it; works without a quorum
    Status,
    /// Run the cluster health checks; exits with 1 if any check fails
    Health {
        /// Which checks count: `all`; `basic`, without services, schedules, pools and workers' disks; or only those of the `managers`
        #[arg(long, value_name = "SET", default_value = "all")]
        checks: CheckSet,
    },
    /// List managers, the servers of the control plane
    #[command(visible_alias = "members")]
    Managers(Listing),
    /// Show managers, Docker Engines, containers and agents as a tree, with measured round-trip times
    Topology,
    /// Show recent requests, server errors, latency and messages, in steps of five seconds; works without a quorum
    Activity(activity::ActivityArgs),
    /// Transfer Raft leadership to another manager
    Transfer {
        /// Id of the new leader [default: the most up-to-date manager]
        #[arg(long)]
        to: Option<ManagerId>,
    },
    /// Finalize an upgrade once all managers run the new version; older versions cannot rejoin afterwards. Lists the
    /// agents that lack the defaults of new ones
    Finalize(ConfirmArgs),
    /// Remove a manager permanently; rejected if that would lose the quorum or the only copy of a checkpoint or message
    RemoveManager {
        /// Manager id
        id: ManagerId,
        /// Do not verify that the remaining managers have every checkpoint and message
        #[arg(long)]
        force: bool,
        #[command(flatten)]
        sure: ConfirmArgs,
    },
    /// Rebuild the cluster from one surviving manager after the quorum is permanently lost. Stop that manager, and
    /// run this on its machine
    Recover(Recover),
    /// Save, inspect and restore cluster backups
    #[command(subcommand)]
    Snapshot(snapshot::SnapshotCommand),
    /// Move replicas from busy containers to less loaded ones, and show the imbalance score (the standard deviation of
    /// container load) before and after
    Rebalance(drain::Rebalance),
    /// Show the circuit breaker. It opens when too many machines miss heartbeats at once; while it is open, their
    /// failover starts after 30 s and proceeds at a limited rate
    Breaker {
        /// Only with it the breaker is changed
        #[command(subcommand)]
        verb: Option<BreakerVerb>,
    },
    /// Show the liveness timeouts, which control what happens when a runner misses heartbeats
    Liveness {
        /// Only with it anything is changed
        #[command(subcommand)]
        verb: Option<liveness::LivenessCommand>,
    },
    /// Show the audit log, newest first (requires the admin role)
    Audit(audit::AuditArgs),
    /// Show the certificate authority (CA) that issues the certificates of managers and runners
    Ca {
        /// Only with it anything is done
        #[command(subcommand)]
        verb: Option<authority::CaCommand>,
    },
    /// Create the bootstrap directory for a new cluster: its CA and initial tokens
    Init(Init),
    /// Manage join tokens, which runners and managers use to join the cluster
    #[command(subcommand, visible_alias = "join-tokens")]
    JoinToken(join_token::JoinTokenCommand),
    /// Convert the data directories of stopped managers from release 0d13ebb; the originals are not changed
    UpgradeData(UpgradeData),
    /// Show or change the configuration that all managers share: the gateway, certificates, discovery, adoption, rebalancing, backups and telemetry
    Settings(settings::SettingsArgs),
}

/// What can be done with the breaker.
#[derive(Debug, Clone, Copy, Subcommand)]
pub enum BreakerVerb {
    /// Confirm that the unresponsive containers are down. Normal failure detection resumes for them, and their agents
    /// are rescheduled
    Lift {
        /// Fail unless the circuit breaker, which slows down failover, is at this version
        #[arg(long, value_name = "VERSION")]
        if_version: Option<Revision>,
        #[command(flatten)]
        sure: ConfirmArgs,
    },
}

/// The manager that goes on alone.
#[derive(Debug, Args)]
pub struct Recover {
    /// Data directory of the surviving manager; if several survive, use the one with the highest applied revision
    #[arg(long, value_name = "DIR")]
    pub data_dir: PathBuf,
    /// Continue even if something is listening at another manager's address
    #[arg(long)]
    pub force: bool,
    /// Do not restart `at_least_once` agents that have a mailbox; they keep their newer state, and may receive messages again
    #[arg(long)]
    pub keep_running: bool,
    /// Minimum time to wait for runners' leases (their right to run `exclusive` agents) to expire, such as `2m`; needed if
    /// this manager may have missed an increase of the fence timeout (`cluster liveness set --fence`)
    #[arg(long, value_name = "TIME", value_parser = lifetime)]
    wait: Option<u64>,
    /// Whether to ask first.
    #[command(flatten)]
    pub sure: ConfirmArgs,
}

impl Recover {
    /// The least time to wait.
    pub fn wait(&self) -> Duration {
        Duration::from_secs(self.wait.unwrap_or(0))
    }
}

/// The data directories to convert.
#[derive(Debug, Args)]
pub struct UpgradeData {
    /// Old data directory to convert, or a copy of it; repeat for each manager
    #[arg(long, value_name = "DIR", required = true)]
    pub data_dir: Vec<PathBuf>,
    /// Output directory, which must not exist yet; each new data directory is written to DIR/manager-ID
    #[arg(long, value_name = "DIR")]
    pub to: PathBuf,
    /// Id of a manager whose directory is lost or damaged; the remaining managers must be a majority
    #[arg(long, value_name = "ID")]
    pub without: Vec<ManagerId>,
}

/// The arguments of `cluster init`.
#[derive(Debug, Args)]
pub struct Init {
    /// Where to write the bootstrap directory (the CA and initial tokens); must not already contain one, unless --keep is set
    #[arg(long, value_name = "DIR")]
    out: PathBuf,
    /// Reuse the CA and tokens that are in --out instead of failing
    #[arg(long)]
    keep: bool,
    /// Also write the runner join token to this file (`-` for standard output), for machines that must not have the
    /// other files
    #[arg(long, value_name = "FILE")]
    join_token_to: Option<PathBuf>,
}

impl Row for BreakerView {
    fn head(wide: bool) -> Vec<&'static str> {
        let mut head = vec!["BREAKER", "SUSPECT", "SINCE", "REASON"];
        if wide {
            head.extend(["SILENT", "FLEET", "VERSION", "SETTLED"]);
        }
        head
    }

    fn cells(&self, wide: bool) -> Vec<String> {
        let silence = self.silence.as_ref();
        let mut cells = vec![
            if self.open { "open" } else { "closed" }.to_owned(),
            self.suspect.to_string(),
            or_dash(silence.map(|silence| age(silence.opened_at))),
            or_dash(silence.map(|silence| &silence.reason)),
        ];
        if wide {
            cells.extend([
                or_dash(silence.map(|silence| silence.silent)),
                or_dash(silence.map(|silence| silence.fleet)),
                self.version.to_string(),
                self.settled.to_string(),
            ]);
        }
        cells
    }
}

impl Row for Check {
    fn head(_: bool) -> Vec<&'static str> {
        vec!["CHECK", "HEALTHY", "DETAIL"]
    }

    fn cells(&self, _: bool) -> Vec<String> {
        let healthy = if self.warning {
            "warning".into()
        } else {
            yes(self.healthy)
        };
        vec![self.name.clone(), healthy, self.detail.clone()]
    }
}

pub(crate) fn yes(yes: bool) -> String {
    if yes { "yes" } else { "no" }.to_owned()
}

pub(crate) async fn run(context: &Context, verb: ClusterCommand) -> Result<(), CliError> {
    let (client, output) = (&context.client, &context.output);
    match verb {
        ClusterCommand::Status => status(&client.cluster_status().await?, output),
        ClusterCommand::Health { checks } => {
            let mut health = client.cluster_health().await?;
            health.select(checks);
            output.rows(&health.checks, &health)?;
            if health.healthy {
                return Ok(());
            }
            Err(CliError::local(
                "the cluster is not healthy",
                "see the details of the failed checks",
            ))
        }
        ClusterCommand::Managers(listing) => {
            listing
                .show(output, Labelled::Not, async |_: &_| client.managers().await)
                .await
        }
        ClusterCommand::Rebalance(asked) => drain::rebalance(context, asked).await,
        ClusterCommand::Snapshot(snapshot::SnapshotCommand::Save(asked)) => {
            snapshot::save(context, &asked).await
        }
        ClusterCommand::Topology => topology::show(&client.topology().await?, output),
        ClusterCommand::Activity(args) => activity::activity(context, args).await,
        ClusterCommand::Transfer { to } => {
            let changed = client.transfer_leadership(to).await?;
            output.changed("leadership was transferred", &changed)
        }
        ClusterCommand::Finalize(sure) => finalize::run(context, sure).await,
        ClusterCommand::RemoveManager { id, force, sure } => {
            sure.ask(async || removal::of_manager(client, id).await).await?;
            let changed = managers::remove(client, id, force).await?;
            let said = format!(
                "manager {id} was removed permanently, and join tokens were revoked, except those of adoptions in progress; \
                 revoke any API tokens that it may have seen (`quorate token ls`), and make a new backup unless they are scheduled, because the CA is being replaced"
            );
            output.changed(&said, &changed)
        }
        ClusterCommand::Breaker { verb: None } => output.one(&client.breaker().await?),
        ClusterCommand::Breaker {
            verb: Some(BreakerVerb::Lift { if_version, sure }),
        } => {
            sure.warn("Containers that stay unresponsive will be treated as down, and their agents will be started elsewhere.").await?;
            let changed = client.lift_breaker(condition(if_version)).await?;
            output.changed(
                "the circuit breaker was lifted; failure detection resumes for unresponsive containers",
                &changed,
            )
        }
        ClusterCommand::Liveness { verb } => liveness::run(context, verb).await,
        ClusterCommand::Settings(args) => settings::run(context, args).await,
        ClusterCommand::JoinToken(verb) => join_token::run(context, verb).await,
        ClusterCommand::Audit(asked) => audit::run(context, asked).await,
        ClusterCommand::Ca { verb } => authority::run(context, verb).await,
        ClusterCommand::Init(asked) => init(&asked, output),
        // These are taken care of before a client is made.
        ClusterCommand::Recover(_) | ClusterCommand::UpgradeData(_) | ClusterCommand::Snapshot(_) => Ok(()),
    }
}

fn status(status: &ClusterStatus, output: &Output) -> Result<(), CliError> {
    if output.is_table() {
        let head = format!(
            "cluster {}, version {}, leader {}, term {}, revision {} (as manager {} sees it)\n\n",
            or_dash(status.cluster_id.as_ref()),
            status.version,
            or_dash(status.leader),
            status.term,
            status.revision,
            status.answered_by,
        );
        crate::output::print_lines(&head)?;
        crate::output::print_lines(&managers::remarks(status))?;
        if let Some(open) = &status.breaker {
            let line = format!(
                "the circuit breaker has been open for {}: {}; see `quorate cluster breaker`\n\n",
                age(open.opened_at),
                open.reason
            );
            crate::output::print_lines(&line)?;
        }
        if let Some(ca) = &status.ca {
            authority::tell(ca)?;
        }
        crate::output::print_lines(&super::backup::summary(&status.backups))?;
        if let Some(cache) = &status.cache {
            crate::output::print_lines(&cache_line(cache))?;
        }
    }
    output.rows(&status.managers, status)
}

/// Redis in a sentence.
fn cache_line(cache: &CacheView) -> String {
    let reads = if cache.connected {
        "is reachable"
    } else {
        "is unreachable"
    };
    let shows = cache
        .revision
        .map_or(String::new(), |revision| format!(", at revision {revision}"));
    let why = if cache.detail.is_empty() {
        String::new()
    } else {
        format!(": {}", cache.detail)
    };
    format!("Redis {reads}{shows}; projection {}{why}\n\n", cache.projection)
}

#[derive(Serialize)]
struct Made<'a> {
    dir: &'a Path,
    ca: String,
}

/// Creates a bootstrap directory. It needs no cluster.
pub(crate) fn init(asked: &Init, output: &Output) -> Result<(), CliError> {
    let out = &asked.out;
    let failed =
        |error: SecurityError| CliError::local(error_chain(&error), "check the paths and their permissions");
    // The certificate is written last: with it, a bundle is whole.
    let bundle = if asked.keep && out.join(CA_CERT_FILE).exists() {
        Bundle::load(out)
    } else {
        Bundle::create(out)
    };
    let bundle = bundle.map_err(failed)?;
    if let Some(file) = &asked.join_token_to {
        let token = format!("{}\n", bundle.join);
        let destination = Destination::open(file)?;
        destination.write(file, token.as_bytes(), Access::Secret)?;
        if destination.is_stdout() {
            return Ok(());
        }
    }
    let dir = out.display();
    let sentence = format!(
        "The bootstrap directory for the new cluster is {dir}.\n\
         \n\
         1. Copy `ca.pem`, `ca.key` and `tokens.json` to a directory on each initial manager, \
         and set `[bootstrap] dir` to that directory.\n\
         2. Start the managers: `quorate manager --config manager.toml`.\n\
         3. Give `join.token` to the runners, and keep `admin.token` and `ca.key` secret. Managers need neither token.\n\
         \n\
         CA fingerprint (SHA-256): {}",
        bundle.ca.fingerprint()
    );
    let made = Made {
        dir: out,
        ca: bundle.ca.fingerprint().to_string(),
    };
    output.print_result(&sentence, &made)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::output::Format;

    #[test]
    fn a_bundle_is_made_once() {
        let dir = tempfile::tempdir().unwrap();
        let out = dir.path().join("bundle");
        let output = Output::new(Format::Json);
        let mut asked = Init {
            out: out.clone(),
            keep: false,
            join_token_to: None,
        };
        init(&asked, &output).unwrap();
        assert!(out.join("ca.pem").exists() && out.join("admin.token").exists());
        assert_eq!(init(&asked, &output).unwrap_err().exit_code(), 1);
        asked.keep = true;
        asked.join_token_to = Some(dir.path().join("token"));
        init(&asked, &output).unwrap();
        let read = |path| std::fs::read_to_string(path).unwrap();
        assert_eq!(read(dir.path().join("token")), read(out.join("join.token")));
    }
}
