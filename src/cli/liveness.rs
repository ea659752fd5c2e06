//! `quorate cluster liveness`: how long runners may be silent.

use std::time::Duration;

use clap::{Args, Subcommand};

use super::{
    CliError, Context,
    output::{Row, or_dash},
};
use crate::{
    client::{
        Condition,
        types::{LivenessView, LivenessWindows},
    },
    model::Revision,
    terminal::units::lifetime,
};

/// The subcommands of `quorate cluster liveness`.
#[derive(Debug, Clone, Subcommand)]
pub enum LivenessCommand {
    /// Change the timeouts for missed heartbeats, for all managers and runners at once; omitted settings are not changed
    Set(Set),
}

/// The windows that change.
#[derive(Debug, Clone, Args)]
#[group(required = true, multiple = true)]
pub struct Set {
    /// Time without heartbeats after which a container gets no new agents
    #[arg(long, value_name = "TIME", value_parser = lifetime)]
    suspect: Option<u64>,
    /// Time without heartbeats after which a container's `at_least_once` agents (two copies may overlap) are rescheduled
    #[arg(long, value_name = "TIME", value_parser = lifetime)]
    lost: Option<u64>,
    /// Time without an acknowledged heartbeat after which a runner stops its own `exclusive` agents (two copies must
    /// never overlap), measured on its own clock
    #[arg(long, value_name = "TIME", value_parser = lifetime)]
    self_stop: Option<u64>,
    /// Time without heartbeats after which a container's `exclusive` agents (two copies must never overlap) are rescheduled;
    /// at least 1.25 times --self-stop
    #[arg(long, value_name = "TIME", value_parser = lifetime)]
    fence: Option<u64>,
    /// Open the circuit breaker, which slows down failover, when this percentage of machines becomes unresponsive together
    #[arg(long, value_name = "PERCENT")]
    breaker_share: Option<u32>,
    /// Minimum number of unresponsive machines that opens the circuit breaker, regardless of the percentage
    #[arg(long, value_name = "COUNT")]
    breaker_least: Option<u32>,
    /// Count machines toward the threshold of the circuit breaker if they become unresponsive within TIME of each other
    #[arg(long, value_name = "TIME", value_parser = lifetime)]
    breaker_within: Option<u64>,
    /// Whether the open circuit breaker stops failover until you lift it, instead of slowing it down
    #[arg(long, value_name = "BOOL")]
    breaker_hold: Option<bool>,
}

impl Set {
    /// The windows with these changes.
    fn on(&self, known: &LivenessWindows) -> LivenessWindows {
        let span = |new: Option<u64>, known| new.map_or(known, |seconds| seconds.saturating_mul(1_000));
        LivenessWindows {
            suspect_millis: span(self.suspect, known.suspect_millis),
            lost_millis: span(self.lost, known.lost_millis),
            self_stop_millis: span(self.self_stop, known.self_stop_millis),
            fence_millis: span(self.fence, known.fence_millis),
            breaker_share: self.breaker_share.unwrap_or(known.breaker_share),
            breaker_least: self.breaker_least.unwrap_or(known.breaker_least),
            breaker_within_millis: span(self.breaker_within, known.breaker_within_millis),
            breaker_hold: self.breaker_hold,
        }
    }
}

fn shown(millis: u64) -> String {
    format!("{:?}", Duration::from_millis(millis))
}

impl Row for LivenessView {
    fn head(wide: bool) -> Vec<&'static str> {
        let mut head = vec![
            "SUSPECT",
            "LOST",
            "SELF-STOP",
            "FENCE",
            "EARLIER FENCE",
            "BREAKER",
        ];
        if wide {
            head.push("VERSION");
        }
        head
    }

    fn cells(&self, wide: bool) -> Vec<String> {
        let windows = &self.windows;
        let mut cells = vec![
            shown(windows.suspect_millis),
            shown(windows.lost_millis),
            shown(windows.self_stop_millis),
            shown(windows.fence_millis),
            or_dash(self.earlier_fence_millis.map(shown)),
            format!(
                "{} %, at least {}, within {}{}",
                windows.breaker_share,
                windows.breaker_least,
                shown(windows.breaker_within_millis),
                if windows.breaker_hold == Some(true) {
                    ", holds"
                } else {
                    ""
                }
            ),
        ];
        if wide {
            cells.push(self.version.to_string());
        }
        cells
    }
}

pub(super) async fn run(context: &Context, verb: Option<LivenessCommand>) -> Result<(), CliError> {
    let (client, output) = (&context.client, &context.output);
    let known = client.liveness().await?;
    let Some(LivenessCommand::Set(set)) = verb else {
        return output.one(&known);
    };
    let windows = set.on(&known.windows);
    // What another operator changes meanwhile is not undone by what was read before.
    let expected: Revision = known.version;
    let changed = client
        .set_liveness(&windows, Condition::Version(expected))
        .await?;
    let before = known
        .windows
        .fence_millis
        .max(known.earlier_fence_millis.unwrap_or_default());
    let mut sentence = "the liveness timeouts were changed for all managers and runners".to_owned();
    if before > windows.fence_millis {
        sentence += &format!(
            "; the previous fence timeout of {0} still applies to exclusive agents for the next {0}, until older leases expire",
            shown(before)
        );
    }
    output.changed(&sentence, &changed)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::model::{Liveness, LivenessTimeouts};

    #[test]
    fn what_is_not_named_stays() {
        let known = LivenessView::from(&Liveness::default()).windows;
        let set = Set {
            suspect: None,
            lost: None,
            self_stop: Some(20),
            fence: Some(30),
            breaker_share: None,
            breaker_least: None,
            breaker_within: None,
            breaker_hold: None,
        };
        let expected = LivenessTimeouts {
            self_stop: Duration::from_secs(20),
            fence: Duration::from_secs(30),
            ..LivenessTimeouts::default()
        };
        assert_eq!(LivenessTimeouts::from(&set.on(&known)), expected);
    }
}
