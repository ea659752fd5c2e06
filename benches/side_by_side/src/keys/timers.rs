//! The lateness of timers at their handlers, while many more timers are set.
//!
//! Timer `n` belongs to key `n % keys`. All timers are first set for the next day, because the duration of that is unknown.
//! The measured ones are then moved to the near future.

use std::time::{Duration, SystemTime, UNIX_EPOCH};

use anyhow::{Context, Result, bail, ensure};
use quorate_runtime::telemetry;
use serde_json::{Value, json};
use tokio::time::{Instant, timeout};

use super::{
    Options,
    handlers::{Event, Handlers},
    report::Report,
    stage::{Keyed, States, key, share},
};
use crate::{
    hub::{Containers, PATIENCE},
    progress::Progress,
    scale::Times,
    spread::grouped,
};

const GOAL_P99_MS: f64 = 100.0;

const DAY: Duration = Duration::from_secs(86_400);

/// The least time between moving the last timer and the first firing, in which the handlers connect.
const MARGIN: Duration = Duration::from_secs(1);

/// Evenly spaced timers.
#[derive(Clone, Copy)]
struct Schedule {
    /// The time of timer 0, in milliseconds since the Unix epoch.
    first_ms: u64,
    per_second: usize,
}

impl Schedule {
    fn starting_in(lead: Duration, per_second: usize) -> Result<Self> {
        let first_ms = (SystemTime::now() + lead).duration_since(UNIX_EPOCH)?.as_millis() as u64;
        Ok(Self { first_ms, per_second })
    }

    fn due_ms(self, timer: usize) -> u64 {
        self.first_ms + (timer * 1000 / self.per_second) as u64
    }

    fn due(self, timer: usize) -> SystemTime {
        UNIX_EPOCH + Duration::from_millis(self.due_ms(timer))
    }

    fn timer(self, timer: usize) -> Value {
        json!({"name": timer.to_string(), "at": self.due_ms(timer)})
    }
}

pub async fn run(containers: &Containers, options: &Options, report: &mut Report) -> Result<()> {
    let (agent, states) = (Keyed::deploy(containers, options).await?, States::new(100));
    let (timers, rate) = (options.timers, options.rate);
    let keys = timers.div_ceil(options.timers_per_key);
    let due = timers.min((options.seconds * rate as f64).ceil() as usize);
    let name = format!("{} timers", grouped(timers as f64));

    let (tomorrow, began) = (Schedule::starting_in(DAY, rate)?, Instant::now());
    let commit = |number| {
        let set: Vec<_> = (number..timers)
            .step_by(keys)
            .map(|timer| tomorrow.timer(timer))
            .collect();
        json!({"key": key(number), "state": states.of(number, 0), "timers": {"set": set}})
    };
    report
        .phase(containers, &format!("{name}: setting"), async |progress| {
            agent.commit_all(keys, progress, commit).await
        })
        .await?;
    let estimate = began.elapsed().mul_f64(due as f64 / keys as f64);
    agent.expect_gauge(telemetry::TIMERS, timers).await?;

    let schedule = bring_forward(&agent, (due, keys), rate, estimate, &report.progress).await?;
    let handlers = Handlers::start(&agent).await?;
    let name = format!("{name}, {} due a second", grouped(rate as f64));
    let times = report
        .phase(containers, &name, async |_| {
            lateness(handlers, schedule, due).await
        })
        .await?;
    report.add_times(&format!("{name}: lateness"), times, GOAL_P99_MS);

    agent.expect_gauge(telemetry::TIMERS, timers - due).await?;
    let expected = |number| states.of(number, share(due, keys, number));
    agent.read_back(keys, expected).await
}

/// Moves the first `due` timers to the near future, which should take about `estimate`.
///
/// If it takes too long, it is repeated. Setting a timer again withdraws its firing, because no handler runs yet.
async fn bring_forward(
    agent: &Keyed<'_>,
    (due, keys): (usize, usize),
    rate: usize,
    mut estimate: Duration,
    progress: &Progress,
) -> Result<Schedule> {
    loop {
        let schedule = Schedule::starting_in(2 * (estimate + MARGIN), rate)?;
        let commit = |timer| json!({"key": key(timer % keys), "timers": {"set": [schedule.timer(timer)]}});
        let began = Instant::now();
        agent.commit_all(due, progress, commit).await?;
        if SystemTime::now() + MARGIN <= schedule.due(0) {
            return Ok(schedule);
        }
        estimate = began.elapsed();
    }
}

/// Waits until the first `due` timers are handled, and checks that each one fires once and not early.
async fn lateness(mut handlers: Handlers, schedule: Schedule, due: usize) -> Result<Times> {
    let patience = PATIENCE
        + schedule
            .due(0)
            .duration_since(SystemTime::now())
            .unwrap_or_default();
    let (mut late, mut committed) = (vec![None; due], 0);
    while committed < due {
        let event = timeout(patience, handlers.next()).await;
        match event.with_context(|| format!("only {committed} of {due} timers were handled"))?? {
            Event::Committed => committed += 1,
            Event::Started { timer: None, .. } => bail!("a key received a message that is not a timer"),
            Event::Started {
                at,
                timer: Some(firing),
                ..
            } => {
                let timer: usize = firing.name.parse().context("an unknown timer fired")?;
                let lateness = match at.duration_since(schedule.due(timer)) {
                    Ok(lateness) => lateness,
                    Err(early) => bail!("timer {timer} fired {:?} early", early.duration()),
                };
                let slot = late
                    .get_mut(timer)
                    .with_context(|| format!("timer {timer} fired a day early"))?;
                ensure!(slot.replace(lateness).is_none(), "timer {timer} fired twice");
            }
        }
    }
    Times::of(late.into_iter().flatten()).context("no timer fired")
}
