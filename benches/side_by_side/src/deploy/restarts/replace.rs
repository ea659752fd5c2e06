//! Restarts, wakes and moves, with and without files. Each checks the files before it reports a figure.

use std::time::{Duration, Instant};

use anyhow::{Result, ensure};
use hyper::Method;
use quorate_model::AgentState;
use tokio::time::sleep;

use super::{
    rounds, seconds,
    site::{Alone, Replacement, Site},
    stage::{Files, HOME, Stage},
};
use crate::{cluster::RunDir, figure::Figure, hub::until};

/// Lets the runner finish what follows a stop, as it would have before a real wake.
const ASLEEP_FOR: Duration = Duration::from_millis(500);

/// Watches a command that replaces the process of the agent with these files.
async fn watch(stage: &Stage<'_>, files: Files, site: &mut Site, command: &[&str]) -> Result<Replacement> {
    stage.settle(files.agent()).await?;
    let seen = site.watch(stage.command(command)).await?;
    files.verify(site).await?;
    Ok(seen)
}

pub async fn restart(stage: &Stage<'_>) -> Result<Vec<Figure>> {
    let options = stage.options;
    let mut agents = Vec::new();
    for (files, goal) in [
        (Files::None, 0.1),
        (Files::Large { mib: options.mib }, 0.2),
        (Files::Small { count: options.files }, 0.2),
    ] {
        agents.push((files, goal, stage.serve(files).await?));
    }
    // Its files would stay where they are, so it needs none.
    let (mut alone, mut direct) = Alone::start(&stage.write_server("alone", "v0")?, &stage.gateways)?;
    rounds(options, async |_| {
        let own = direct.watch(alone.restart()).await?.gap;
        let mut figures = vec![seconds("restart, the program alone: gap", None, own)];
        let mut failed_calls = 0;
        for (files, goal, site) in &mut agents {
            let seen = watch(stage, *files, site, &["agent", "restart", files.agent()]).await?;
            failed_calls += seen.failed_calls;
            figures.extend([
                seconds(format!("restart, {files}: gap"), None, seen.gap),
                seconds(
                    format!("restart, {files}: more than alone"),
                    Some(*goal),
                    seen.gap - own,
                ),
            ]);
        }
        figures.push(Figure::new("restart: failed calls", "", None).with(failed_calls.into()));
        Ok(figures)
    })
    .await
}

/// Waits until the agent sleeps, and returns the seconds that the next call takes.
async fn first_call(stage: &Stage<'_>, files: Files, site: &mut Site) -> Result<f64> {
    until("falling asleep", async || {
        let view = stage.api.agent(files.agent()).await?;
        let has_stopped = view.replicas.iter().all(|one| one.state == AgentState::Stopped);
        ensure!(view.sleeping && has_stopped, "{}", view.reason);
        Ok(())
    })
    .await?;
    sleep(ASLEEP_FOR).await;
    let began = Instant::now();
    site.call(Method::GET, "/").await?;
    let took = began.elapsed();
    files.verify(site).await?;
    Ok(took.as_secs_f64())
}

pub async fn wake(stage: &Stage<'_>) -> Result<Vec<Figure>> {
    let files = Files::Large {
        mib: stage.options.mib,
    };
    let mut empty = stage.serve(Files::None).await?;
    let mut large = stage.serve(files).await?;
    for agent in [Files::None.agent(), files.agent()] {
        stage
            .command(&["agent", "update", agent, "--set", "sleep_after=1s"])
            .await?;
    }
    rounds(stage.options, async |_| {
        let without = first_call(stage, Files::None, &mut empty).await?;
        let with = first_call(stage, files, &mut large).await?;
        Ok(vec![
            seconds("wake, no files: first call", None, without),
            seconds(format!("wake, {files}: first call"), None, with),
            seconds(
                format!("wake, {files}: more than without"),
                Some(0.05),
                with - without,
            ),
        ])
    })
    .await
}

pub async fn migrate(stage: &Stage<'_>) -> Result<Vec<Figure>> {
    let files = Files::Large {
        mib: stage.options.move_mib,
    };
    let mut empty = stage.serve(Files::None).await?;
    let mut large = stage.serve(files).await?;
    rounds(stage.options, async |round| {
        // The target is new in each round, or it would have the files in its cache.
        let target = format!("target-{round}");
        let data = RunDir::create(stage.dir.join(&target), stage.options.keep)?;
        let _runner = stage.add_runner(data.path(), &target).await?;
        let mut figures = Vec::new();
        let mut failed_calls = 0;
        for (what, to, goal) in [("move", target.as_str(), Some(0.5)), ("move back", HOME, None)] {
            let command = |files: Files| ["agent", "migrate", files.agent(), "--to", to];
            let without = watch(stage, Files::None, &mut empty, &command(Files::None)).await?;
            let with = watch(stage, files, &mut large, &command(files)).await?;
            failed_calls += without.failed_calls + with.failed_calls;
            figures.extend([
                seconds(format!("{what}, no files: gap"), None, without.gap),
                seconds(format!("{what}, {files}: gap"), None, with.gap),
                seconds(
                    format!("{what}, {files}: more than without"),
                    goal,
                    with.gap - without.gap,
                ),
                seconds(
                    format!("{what}, {files}: until the target serves"),
                    None,
                    with.until_served,
                ),
            ]);
        }
        figures.push(Figure::new("move: failed calls", "", None).with(failed_calls.into()));
        Ok(figures)
    })
    .await
}
