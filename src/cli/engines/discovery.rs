//! `quorate discovery`.

use std::{io::IsTerminal, time::Duration};

use clap::{Args, Subcommand};
use indicatif::{ProgressBar, ProgressStyle};

use crate::{
    CliError, Context,
    args::listing::{Labelled, Listing},
    client::{
        Client, ClientError, Page,
        types::{ContainerView, DiscoveryView, FindingView, List, ScanRequest, ScanView},
    },
    connection::timeouts::patiently,
    model::{Cidr, ContainerState, ScanId},
    output::{Row, age, all_pages, or_dash, word},
};

/// Between two looks at a scan that is waited for.
const LOOK: Duration = Duration::from_millis(500);

/// The subcommands of `quorate discovery`.
#[derive(Debug, Subcommand)]
pub enum DiscoveryCommand {
    /// Scan networks for containers whose runners have not joined yet, and wait for the scan to finish
    Scan(Scan),
    /// Show queued, running and recently finished network scans, and their findings
    Status,
    /// Cancel a network scan immediately; its results so far are retained
    Cancel {
        /// Scan id, `s-…`
        id: ScanId,
    },
    /// List discovered containers that are waiting for `quorate container approve`
    Candidates(Listing),
}

/// What to look at.
#[derive(Debug, Args)]
pub struct Scan {
    /// Networks to scan, such as 10.1.0.0/24 or fd00::/120; at most 65536 addresses in total
    #[arg(required = true, value_name = "CIDR")]
    cidrs: Vec<Cidr>,
    /// Port to probe on each address; repeatable or comma-separated. Runners that wait to join use 7997, and Docker Engines
    /// without TLS use 2375 [default: 7997,2375]
    #[arg(long = "port", value_name = "PORT", value_delimiter = ',')]
    ports: Vec<u16>,
    /// Print the scan id and exit without waiting
    #[arg(long)]
    no_wait: bool,
}

impl Row for ScanView {
    fn head(wide: bool) -> Vec<&'static str> {
        let mut head = vec![
            "SCAN",
            "STATE",
            "DONE",
            "PROVEN",
            "CANDIDATES",
            "FINDINGS",
            "AGE",
            "NETWORKS",
        ];
        if wide {
            head.extend(["PORTS", "SCHEDULED", "REASON"]);
        }
        head
    }

    fn cells(&self, wide: bool) -> Vec<String> {
        let joined = |texts: Vec<String>| texts.join(",");
        let mut cells = vec![
            self.id.to_string(),
            word(&self.state),
            format!("{}/{}", self.done, self.total),
            self.proven.to_string(),
            self.candidates.to_string(),
            self.findings.to_string(),
            age(self.asked_at),
            joined(self.cidrs.iter().map(ToString::to_string).collect()),
        ];
        if wide {
            cells.extend([
                joined(self.ports.iter().map(ToString::to_string).collect()),
                self.scheduled.to_string(),
                self.reason.clone(),
            ]);
        }
        cells
    }
}

impl Row for FindingView {
    fn head(_: bool) -> Vec<&'static str> {
        vec!["ADDRESS", "FINDING", "DETAIL", "SEEN", "WHAT TO DO"]
    }

    fn cells(&self, _: bool) -> Vec<String> {
        vec![
            self.address.to_string(),
            word(&self.kind),
            self.detail.clone(),
            age(self.seen_at),
            self.advice.clone(),
        ]
    }
}

/// A container that waits for approval.
#[derive(Debug, serde::Serialize)]
#[serde(transparent)]
struct Candidate(ContainerView);

impl Row for Candidate {
    fn head(_: bool) -> Vec<&'static str> {
        vec!["NAME", "ADDRESS", "AGE", "FINGERPRINT", "REASON"]
    }

    fn cells(&self, _: bool) -> Vec<String> {
        let Candidate(found) = self;
        vec![
            found.name.to_string(),
            or_dash(found.address.as_ref()),
            age(found.registered_at),
            or_dash(found.fingerprint.as_ref()),
            found.reason.clone(),
        ]
    }
}

pub(crate) async fn run(context: &Context, verb: DiscoveryCommand) -> Result<(), CliError> {
    let (client, output) = (&context.client, &context.output);
    match verb {
        DiscoveryCommand::Scan(asked) => scan(context, asked).await,
        DiscoveryCommand::Status => {
            let view = client.discovery().await?;
            output.rows(&view.scans, &view)?;
            findings(context, &view)
        }
        DiscoveryCommand::Cancel { id } => {
            let changed = client.cancel_scan(&id.to_string()).await?;
            output.changed(&format!("scan {id} was cancelled"), &changed)
        }
        DiscoveryCommand::Candidates(listing) => {
            listing
                .show(output, Labelled::ByApi, async |page: &Page| {
                    candidates(client, page).await
                })
                .await
        }
    }
}

/// All of them as one page: a page of containers may hold none.
async fn candidates(client: &Client, page: &Page) -> Result<List<Candidate>, ClientError> {
    let first = Page {
        limit: None,
        ..page.clone()
    };
    let all = all_pages(first, async |page: &Page| client.containers(page).await).await?;
    let waiting = all
        .items
        .into_iter()
        .filter(|one| one.state == ContainerState::Candidate);
    Ok(List {
        items: waiting.map(Candidate).collect(),
        next: None,
        revision: all.revision,
    })
}

/// For people, below the scans; as data they are in the whole.
fn findings(context: &Context, view: &DiscoveryView) -> Result<(), CliError> {
    if !context.output.is_table() || view.findings.is_empty() {
        return Ok(());
    }
    crate::output::print(b"\n")?;
    context.output.rows(&view.findings, view)
}

async fn scan(context: &Context, asked: Scan) -> Result<(), CliError> {
    let (client, output) = (&context.client, &context.output);
    let request = ScanRequest {
        cidrs: asked.cidrs,
        ports: (!asked.ports.is_empty()).then_some(asked.ports),
    };
    let begun = client.scan(&request).await?;
    if asked.no_wait {
        let sentence = format!("scan {} of {} targets was requested", begun.id, begun.total);
        return output.print_result(&sentence, &begun);
    }
    let bar = bar(begun.total);
    let ended = follow(client, begun.id, &bar).await;
    bar.finish_and_clear();
    let (scan, view) = ended?;
    output.one(&scan)?;
    findings(context, &view)?;
    if output.is_table() && scan.candidates > 0 {
        eprintln!(
            "`quorate discovery candidates` lists the containers waiting for `quorate container approve`, and their keys"
        );
    }
    match scan.state {
        crate::model::ScanState::Done => Ok(()),
        _ => Err(CliError::local(
            format!("scan {} did not finish: {}", scan.id, scan.reason),
            "its results so far are retained; scan again to cover the remaining addresses",
        )),
    }
}

/// On a terminal only, and not in the way of the answer.
fn bar(total: u64) -> ProgressBar {
    if !std::io::stderr().is_terminal() {
        return ProgressBar::hidden();
    }
    // The template is a constant, which every use of this verb checks.
    let style = ProgressStyle::with_template("{bar:30} {pos}/{len} targets, {msg}, {eta} left")
        .unwrap_or_else(|_| ProgressStyle::default_bar());
    ProgressBar::new(total).with_style(style)
}

async fn follow(
    client: &Client,
    id: ScanId,
    bar: &ProgressBar,
) -> Result<(ScanView, DiscoveryView), CliError> {
    loop {
        let view = patiently(async || client.discovery().await).await?;
        let Some(scan) = view.scans.iter().find(|scan| scan.id == id).cloned() else {
            return Err(CliError::local(
                format!("scan {id} is no longer listed: newer scans replaced it in the history"),
                "see `quorate discovery status`",
            ));
        };
        bar.set_position(scan.done);
        bar.set_message(format!(
            "{} with a join token, {} candidates, {} findings",
            scan.proven, scan.candidates, scan.findings
        ));
        if scan.state.is_terminal() {
            return Ok((scan, view));
        }
        tokio::time::sleep(LOOK).await;
    }
}
