//! The processor time of a runner whose agents keep files and do nothing.

use std::time::{Duration, Instant};

use anyhow::{Result, ensure};
use quorate_client::Condition;
use serde_json::{from_value, json, to_value};
use tokio::time::sleep;

use super::stage::{PATIENCE, Settings, Stage};
use crate::{family, figure::Figure, hub::until_within};

/// Writes one file into its project's directory, and sleeps.
const COMMAND: [&str; 4] = ["--", "sh", "-c", "date >notes; exec sleep 86400"];

/// The time from the last first save until the measurement.
const SETTLE: Duration = Duration::from_secs(5);

/// The measurement is one window of so many turns for each round. A median of short ones would hide periodic work.
const TURNS_PER_ROUND: u32 = 3;

pub async fn measure(stage: &Stage<'_>) -> Result<Vec<Figure>> {
    let options = stage.options;
    let api = &stage.base.api;
    let names = Vec::from_iter((1..=options.agents).map(|number| format!("idle-{number}")));
    // The others are copies of the first, because so many runs of `quorate deploy` would take longer than the measurement.
    stage.deploy(&names[0], Settings::Default, &COMMAND).await?;
    let mut spec = to_value(&*api.agent(&names[0]).await?.spec)?;
    for name in &names[1..] {
        spec["name"] = json!(name);
        api.deploy_agent(&from_value(spec.clone())?).await?;
    }
    for name in &names {
        stage.check_settings(name, Settings::Default).await?;
        stage.until_saved(name, 1).await?;
    }
    sleep(SETTLE).await;

    let runner = stage.runner().pid();
    let before = family::processor_time(runner);
    let began = Instant::now();
    sleep(options.turn() * options.rounds * TURNS_PER_ROUND).await;
    let used = family::processor_time(runner).saturating_sub(before);
    let percent = 100.0 * used.div_duration_f64(began.elapsed());

    // A runner has too little time at its exit to stop so many processes.
    for name in &names {
        let agent = api.agent(name).await?;
        ensure!(agent.counts.running == 1, "{name} does not run: {}", agent.reason);
        api.delete_agent(name, Condition::Any).await?;
    }
    for name in &names {
        until_within(PATIENCE, &format!("the deletion of {name}"), async || {
            ensure!(api.agent(name).await.is_err(), "it still exists");
            Ok(())
        })
        .await?;
    }
    let name = format!("{} idle agents: the runner's share of a core", options.agents);
    Ok(vec![Figure::new(name, "%", Some(0.5)).with(percent)])
}
