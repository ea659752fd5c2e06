//! Many replicas that each append to a file once a second, and the latency of other API writes meanwhile.
//!
//! Polling all replicas would cost more than their saves. So the lag is that of a sample, and the managers' histogram covers all.

use std::time::{Duration, SystemTime};

use anyhow::{Context, Result};
use futures::future::try_join_all;
use quorate_runtime::telemetry::SAVE_LAG;
use serde_json::json;
use tokio::time::{Instant, sleep_until};

use super::{
    Run,
    lag::{self, Observer},
    stage::{AGENT, Stage},
};
use crate::{
    cluster::{Client, MEMBERS, Target},
    figure::Figure,
    scale::{Times, metric},
    spread::grouped,
    workload::KEYS,
};

/// The replicas of [`AGENT`]. The rest belong to [`OTHERS`].
const SAMPLE: u32 = 20;
const OTHERS: &str = "others";

const RUNNERS: usize = 4;

/// The interval between the other writes.
const PUT_EVERY: Duration = Duration::from_millis(20);

/// It waits by reading from a silent pipe, because starting `sleep` a thousand times a second would take a whole core.
const SCRIPT: &str = r#"exec 3<> <(:) 4>>"$STAGE/$LOG.$QUORATE_REPLICA"
pause=0.$((RANDOM % 10))$((RANDOM % 10))1
while :; do
    read -rt "$pause" -u 3 || pause=1
    echo "$EPOCHREALTIME" >>notes
    echo "${EPOCHREALTIME/./}" >&4
done"#;

pub async fn measure(run: &Run<'_>) -> Result<Vec<Figure>> {
    let (replicas, duration) = (run.options.replicas, run.options.duration());
    let mut stage = Stage::start(run, "crowd").await?;
    for _ in 1..RUNNERS {
        stage.add_runner().await?;
    }
    let idle = put_p99(&stage, duration).await?;
    let sample = SAMPLE.min(replicas);
    let mut agents = vec![(OTHERS, replicas - sample), (AGENT, sample)];
    agents.retain(|(_, count)| *count > 0);
    for (name, count) in &agents {
        let spec = json!({"replicas": count, "spread": "container", "checkpoint": {"directory": true}, "env": {"LOG": name}});
        stage.deploy(name, SCRIPT, spec).await?;
    }
    let mut observer = Observer::new(&stage)?;
    observer.until_saved(sample, SystemTime::now()).await?;

    let what = format!("{} replicas", grouped(replicas.into()));
    let figure = |name: &str, unit, goal| Figure::new(format!("{what}: {name}"), unit, goal);
    let round = async |_| {
        let (before, window) = (count_saves(&stage).await?, lag::window(duration));
        let busy = observer.during(put_p99(&stage, duration)).await??;
        let after = observer.during(count_saves(&stage)).await??;
        let seconds = window.start.elapsed()?.as_secs_f64();
        observer.until_saved(sample, window.end).await?;
        let mut lags = Vec::new();
        for replica in 1..=sample {
            let writes = lag::read_writes(&stage.dir.join(format!("{AGENT}.{replica}")))?;
            lags.extend(lag::of_writes(&writes, &window, observer.saves(replica))?);
        }
        let [all, timely] = [0, 1].map(|at| after[at] - before[at]);
        let mut figures = Vec::from(lag::figures(
            &format!("{what}, sample of {sample}"),
            lags,
            Some(3.0),
        )?);
        figures.extend([
            figure("saves", "/s", None).with(all / seconds),
            figure("saves with a lag above 2.5 s", "%", None).with(100.0 * (all - timely) / all),
            figure("other writes p99", "ms", Some(50.0)).with(busy),
            figure("other writes p99, to an idle cluster's", "x", None).with(busy / idle),
        ]);
        Ok(figures)
    };
    let figures = run.rounds(round).await;
    // A runner has too little time at its exit to stop so many processes.
    for (name, _) in agents {
        stage.delete(name).await?;
    }
    stage.end().await?;
    figures
}

/// Writes configs at the leader, and returns the p99 in milliseconds. No write waits for another, so a stall counts in full.
async fn put_p99(stage: &Stage, duration: Duration) -> Result<f64> {
    let count = duration.div_duration_f64(PUT_EVERY) as usize;
    let clients = stage.cluster.target.connect(stage.leader, count).await?;
    let began = Instant::now();
    let puts = clients
        .into_iter()
        .enumerate()
        .map(|(number, mut client)| async move {
            sleep_until(began + PUT_EVERY * number as u32).await;
            let sent = Instant::now();
            client.put(number % KEYS).await.map(|()| sent.elapsed())
        });
    Ok(Times::of(try_join_all(puts).await?)
        .context("there were no writes")?
        .p99_ms)
}

/// The number of saves so far, and of those with a lag of at most 2.5 s, which is the bucket below the goal.
async fn count_saves(stage: &Stage) -> Result<[f64; 2]> {
    let mut counts = [0.0; 2];
    for member in 0..MEMBERS {
        let response = stage.cluster.target.api(member)?.get("/metrics").await?;
        let text = String::from_utf8_lossy(&response.body);
        counts[0] += metric(&text, &format!("{SAVE_LAG}_count"));
        counts[1] += metric(&text, &format!("{SAVE_LAG}_bucket{{le=\"2.5\"}}"));
    }
    Ok(counts)
}
