//! `quorate example-agent`: a tiny agent for demonstrations and tests.
//!
//! It prints a line a second with the name and epoch it was given and ends on SIGTERM, or earlier as
//! its arguments say.

use std::{
    env,
    io::{self, Write},
    path::PathBuf,
    time::Duration,
};

use clap::Args;
use tokio::{
    runtime::Builder,
    time::{Instant, MissedTickBehavior, interval, sleep_until},
};
use tokio_util::sync::CancellationToken;

use super::{block_on, counter, end, shutdown, talker};
use crate::model::hub::Address;

/// `quorate example-agent`.
#[derive(Debug, Clone, Args)]
pub struct ExampleAgentArgs {
    /// Exit with code 0 after this many seconds
    #[arg(long, value_name = "SECONDS")]
    exit_after: Option<u64>,
    /// Exit with code 1 after this many seconds
    #[arg(long, value_name = "SECONDS")]
    fail_after: Option<u64>,
    /// Interval in milliseconds between output lines, counts or batches of messages
    #[arg(long, value_name = "MILLIS", default_value_t = 1000, value_parser = clap::value_parser!(u64).range(1..))]
    every: u64,
    /// Append this text to each line
    #[arg(long, value_name = "WORDS")]
    say: Option<String>,
    /// Append the first line of this file to each line
    #[arg(long, value_name = "FILE", conflicts_with_all = ["say", "work"])]
    say_file: Option<PathBuf>,
    /// Increment a counter and save it as the checkpoint
    #[arg(long, group = "work", conflicts_with_all = ["exit_after", "fail_after", "say"])]
    count: bool,
    /// Send numbered messages to this address, in batches of 100
    #[arg(long, value_name = "ADDRESS", group = "work", conflicts_with_all = ["exit_after", "fail_after", "say"])]
    send: Option<Address>,
    /// Receive numbered messages, and reject every thousandth one
    #[arg(long, group = "work", conflicts_with_all = ["exit_after", "fail_after", "say"])]
    receive: bool,
    /// Pad each checkpoint to this size
    #[arg(long, value_name = "BYTES", default_value_t = 0, requires = "count")]
    fill: usize,
    /// Also append the output lines to this existing file
    #[arg(long, value_name = "FILE", requires = "work")]
    evidence: Option<PathBuf>,
}

/// Runs until it is told to stop or its time is over; gives its exit code.
pub fn run(args: &ExampleAgentArgs) -> u8 {
    block_on(Builder::new_current_thread(), act(args.clone()))
}

async fn act(args: ExampleAgentArgs) -> io::Result<u8> {
    let shutdown = shutdown()?;
    let (every, evidence) = (Duration::from_millis(args.every), args.evidence.as_deref());
    let worked = match &args.send {
        Some(to) => talker::send(to, every, evidence, shutdown).await,
        None if args.receive => talker::receive(evidence, shutdown).await,
        None if args.count => counter::count(every, args.fill, evidence, shutdown).await,
        None => return print_lines(args, shutdown).await,
    };
    worked.map(|()| end::OK)
}

async fn print_lines(args: ExampleAgentArgs, shutdown: CancellationToken) -> io::Result<u8> {
    let told = |name| env::var(name).unwrap_or_else(|_| "-".into());
    let (agent, epoch) = (told("QUORATE_AGENT"), told("QUORATE_EPOCH"));
    let text = args.say_file.map(std::fs::read_to_string).transpose()?;
    let words = text
        .as_deref()
        .and_then(|text| text.lines().next())
        .or(args.say.as_deref());
    let words = words.map(|words| format!(": {words}")).unwrap_or_default();
    let begin = Instant::now();
    let mut lines = interval(Duration::from_millis(args.every));
    lines.set_missed_tick_behavior(MissedTickBehavior::Delay);
    let mut line = 0_u64;
    loop {
        tokio::select! {
            _ = lines.tick() => {
                line += 1;
                // A reader that went away is no reason to end: it may come back with the runner.
                let _ = writeln!(io::stdout(), "agent {agent} epoch {epoch} line {line}{words}");
            }
            () = after(begin, args.exit_after) => return Ok(end::OK),
            () = after(begin, args.fail_after) => {
                let _ = writeln!(io::stderr(), "failing, as requested by --fail-after");
                return Ok(end::FAILED);
            }
            () = shutdown.cancelled() => return Ok(end::OK),
        }
    }
}

async fn after(begin: Instant, seconds: Option<u64>) {
    match seconds {
        Some(seconds) => sleep_until(begin + Duration::from_secs(seconds)).await,
        None => std::future::pending().await,
    }
}
