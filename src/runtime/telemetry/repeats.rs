//! Warnings and errors that repeat: the first one is shown, and the others are counted.
//!
//! Two lines are the same if they come from one place in the code with the same message and the same fields. Fields
//! that tell circumstances are not compared ([`CIRCUMSTANCES`]), and neither is the port that somebody called from
//! ([`CALLERS`]). One line tells the counts of all, after pauses that grow. Another one says when a line has stopped
//! coming; if it comes again after that, it is shown again. Lines below `warn` are never left out.

use std::{
    collections::HashMap,
    fmt,
    net::SocketAddr,
    sync::{Arc, Mutex, MutexGuard, PoisonError},
    time::Duration,
};

use tokio::time::{Instant, sleep};
use tracing::{
    Event, Level, Subscriber,
    callsite::Identifier,
    field::{Field, Visit},
};
use tracing_subscriber::layer::{Context, Layer};

/// Fields that may differ between lines that are the same.
const CIRCUMSTANCES: [&str; 3] = ["error", "left_out", "tried"];

/// Fields with the address of somebody who called.
const CALLERS: [&str; 2] = ["address", "from"];

/// Targets that complain of what an orderly end takes away from them.
const UPSET_BY_THE_END: [&str; 2] = ["openraft", "quorate_consensus::replication::network"];

/// A line that has not come for so long has stopped. Some come once a minute.
const OVER: Duration = Duration::from_secs(150);

/// The pauses between two lines with counts: the first, how much longer each next one is, and the longest.
const FIRST_PAUSE: Duration = Duration::from_secs(60);
const GROWTH: u32 = 5;
const LONGEST_PAUSE: Duration = Duration::from_secs(3600);

/// Between two looks at the counts.
const LOOK: Duration = Duration::from_secs(15);

/// Different lines that are kept in mind, and the bytes of one, at most. Others are shown each time.
const KEPT: usize = 512;
const LONGEST: usize = 2048;

/// Different lines that a line with counts quotes, at most.
const QUOTED: usize = 5;

/// Leaves out what was just said. Clones share what they know.
#[derive(Debug, Clone, Default)]
pub struct Repeats(Arc<Mutex<Known>>);

#[derive(Debug, Default)]
struct Known {
    lines: HashMap<(Identifier, String), Repeated>,
    /// When the counts are told next, and the pause before that. `None` while nothing repeats.
    next: Option<(Instant, Duration)>,
    is_ending: bool,
}

#[derive(Debug)]
struct Repeated {
    /// Its words when it came last, and when that was.
    words: String,
    at: Instant,
    /// How often it was left out, in all and since that was told.
    total: u64,
    untold: u64,
}

impl Repeats {
    /// Tells the counts when they are due, for ever.
    pub async fn sum_up(self) {
        loop {
            sleep(LOOK).await;
            let now = Instant::now();
            // Nothing is logged while the lock is held.
            let (over, going_on) = {
                let mut known = self.lock();
                (known.take_over(now), known.take_due(now))
            };
            if let Some(lines) = over {
                tracing::info!("these warnings have stopped: {lines}");
            }
            tell(going_on);
        }
    }

    /// Tells what was left out and is not told yet. It is for the end of a process.
    pub fn flush(&self) {
        let untold = self.lock().take_untold();
        tell(untold);
    }

    /// From now on the process ends in order, and who only complains of that is not heard.
    pub fn expect_end(&self) {
        self.lock().is_ending = true;
    }

    fn lock(&self) -> MutexGuard<'_, Known> {
        // Nothing panics while it is held.
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

fn tell(untold: Option<String>) {
    if let Some(lines) = untold {
        tracing::warn!("these warnings were repeated: {lines}");
    }
}

impl<S: Subscriber> Layer<S> for Repeats {
    fn event_enabled(&self, event: &Event<'_>, _: Context<'_, S>) -> bool {
        let about = event.metadata();
        // The more a level says, the greater it is.
        if *about.level() > Level::WARN || about.target() == module_path!() {
            return true;
        }
        let mut line = Line::default();
        event.record(&mut line);
        let mut known = self.lock();
        let is_upset = |target: &&str| about.target().starts_with(target);
        if known.is_ending && UPSET_BY_THE_END.iter().any(is_upset) {
            return false;
        }
        known.is_news(about.callsite(), line)
    }
}

impl Known {
    fn is_news(&mut self, place: Identifier, Line { compared, words }: Line) -> bool {
        if words.len() > LONGEST {
            return true;
        }
        let (key, at) = ((place, compared), Instant::now());
        if let Some(line) = self.lines.get_mut(&key) {
            (line.words, line.at) = (words, at);
            line.total += 1;
            line.untold += 1;
            self.next.get_or_insert((at + FIRST_PAUSE, FIRST_PAUSE));
            return false;
        }
        if self.lines.len() < KEPT {
            let (total, untold) = (0, 0);
            self.lines.insert(
                key,
                Repeated {
                    words,
                    at,
                    total,
                    untold,
                },
            );
        }
        true
    }

    /// Forgets the lines that have stopped, and quotes those of them that were ever left out.
    fn take_over(&mut self, now: Instant) -> Option<String> {
        let over = self
            .lines
            .extract_if(|_, line| now.saturating_duration_since(line.at) >= OVER);
        let over = over.filter(|(_, line)| line.total > 0);
        let over = quote(over.map(|(_, line)| (line.total + 1, line.words)).collect());
        if self.lines.values().all(|line| line.total == 0) {
            self.next = None;
        }
        over
    }

    fn take_due(&mut self, now: Instant) -> Option<String> {
        let (_, pause) = self.next.filter(|(due, _)| *due <= now)?;
        let pause = (pause * GROWTH).min(LONGEST_PAUSE);
        self.next = Some((now + pause, pause));
        self.take_untold()
    }

    fn take_untold(&mut self) -> Option<String> {
        let untold = self.lines.values_mut().filter(|line| line.untold > 0);
        quote(
            untold
                .map(|line| (std::mem::take(&mut line.untold), line.words.clone()))
                .collect(),
        )
    }
}

/// Lines with their counts, the most frequent ones first; `None` for none.
fn quote(mut lines: Vec<(u64, String)>) -> Option<String> {
    lines.sort_unstable_by(|a, b| b.cmp(a));
    let others = lines.split_off(lines.len().min(QUOTED));
    let mut parts: Vec<_> = lines
        .iter()
        .map(|(count, words)| format!("{count} x [{words}]"))
        .collect();
    if !others.is_empty() {
        let count: u64 = others.iter().map(|(count, _)| count).sum();
        parts.push(format!("{count} x others"));
    }
    (!parts.is_empty()).then(|| parts.join(", "))
}

/// What a line says, and what of that is compared.
#[derive(Default)]
struct Line {
    compared: String,
    words: String,
}

impl Visit for Line {
    fn record_debug(&mut self, field: &Field, value: &dyn fmt::Debug) {
        let (name, value) = (field.name(), format!("{value:?}"));
        if !self.words.is_empty() {
            self.words.push(' ');
        }
        if name != "message" {
            self.words.extend([name, "="]);
        }
        self.words.push_str(&value);
        if !CIRCUMSTANCES.contains(&name) {
            let caller = value
                .parse::<SocketAddr>()
                .ok()
                .filter(|_| CALLERS.contains(&name));
            let value = caller.map_or(value, |caller| caller.ip().to_string());
            self.compared.extend([value.as_str(), "\n"]);
        }
    }
}
