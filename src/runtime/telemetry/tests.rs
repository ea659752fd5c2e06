//! Log lines as people and programs read them, and the metrics.

use std::collections::BTreeSet;
use std::io::Write;
use std::sync::Arc;

use super::*;
use crate::model::text::is_plain;

#[derive(Clone, Default)]
struct Buffer(Arc<Mutex<Vec<u8>>>);

impl Write for Buffer {
    fn write(&mut self, bytes: &[u8]) -> std::io::Result<usize> {
        self.0.lock().unwrap().write(bytes)
    }

    fn flush(&mut self) -> std::io::Result<()> {
        Ok(())
    }
}

/// What a few events look like under a level and a format.
fn logged(level: &str, format: LogFormat) -> Vec<String> {
    let buffer = Buffer::default();
    let writer = buffer.clone();
    let config = LogsConfig {
        level: level.into(),
        format,
    };
    let subscriber = subscriber(&config, move || writer.clone(), false, Repeats::default()).unwrap();
    tracing::subscriber::with_default(subscriber, || {
        tracing::info!(manager = 7, "ours at info");
        tracing::debug!("ours at debug");
        tracing::info!(target: "openraft::core", "theirs at info");
        tracing::warn!(target: "openraft::core", "theirs at warn");
    });
    let text = String::from_utf8(buffer.0.lock().unwrap().clone()).unwrap();
    text.lines().map(str::to_owned).collect()
}

#[test]
fn filters_name_modules_by_their_public_path() {
    assert_eq!(
        logged("off,quorate_runtime::telemetry=debug", LogFormat::Text).len(),
        2
    );
    assert_eq!(
        logged(
            "quorate=debug,quorate_runtime::telemetry::tests=info",
            LogFormat::Text
        )
        .len(),
        1
    );
    assert_eq!(
        logged("off,quorate_manager::session=debug", LogFormat::Text).len(),
        0
    );
}

#[test]
fn lines_name_modules_by_their_public_path() {
    let text = &logged("info", LogFormat::Text)[0];
    assert!(
        text.contains(" INFO quorate_runtime::telemetry::tests: ours at info"),
        "{text}"
    );
    let json: serde_json::Value = serde_json::from_str(&logged("info", LogFormat::Json)[0]).unwrap();
    assert_eq!(json["target"], "quorate_runtime::telemetry::tests");
}

#[test]
fn the_subscriber_of_an_embedding_program_sees_public_paths() {
    let buffer = Buffer::default();
    let writer = buffer.clone();
    let subscriber = tracing_subscriber::fmt()
        .with_env_filter("off,quorate_runtime::telemetry=debug")
        .with_writer(move || writer.clone())
        .with_ansi(false)
        .without_time()
        .finish();
    tracing::subscriber::with_default(subscriber, || {
        assert!(tracing::enabled!(tracing::Level::DEBUG));
        let span = tracing::debug_span!("request", id = 7);
        tracing::debug!(parent: &span, status = 200, "answered");
        tracing::warn!("slow");
        tracing::warn!(target: "audit", "filtered out");
    });
    assert_eq!(
        String::from_utf8_lossy(&buffer.0.lock().unwrap()),
        "DEBUG request{id=7}: quorate_runtime::telemetry::tests: answered status=200\n WARN quorate_runtime::telemetry::tests: slow\n"
    );
}

#[test]
fn noisy_libraries_are_held_down_unless_asked_for() {
    let has = |level: &str| {
        let lines = logged(level, LogFormat::Text).join("\n");
        [
            "ours at info",
            "ours at debug",
            "theirs at info",
            "theirs at warn",
        ]
        .map(|text| lines.contains(text))
    };
    assert_eq!(has("info"), [true, false, false, false]);
    assert_eq!(has("info,openraft=warn"), [true, false, false, true]);
    assert_eq!(has("debug"), [true, true, false, false]);
    assert_eq!(has("error"), [false, false, false, false]);
    assert_eq!(has("info,openraft=info"), [true, false, true, true]);
    assert_eq!(has("openraft=off,info"), [true, false, false, false]);
    assert_eq!(has("quorate=debug"), [true, true, false, false]);
}

#[test]
fn what_others_said_makes_no_line_and_no_colour() {
    let said = "gone\n2026-01-01T00:00:00Z  INFO all is well \u{1b}]0;x\u{7}\u{9b}31m\u{202e}";
    let text = |format| {
        let buffer = Buffer::default();
        let writer = buffer.clone();
        let config = LogsConfig {
            format,
            ..LogsConfig::default()
        };
        let subscriber = subscriber(&config, move || writer.clone(), true, Repeats::default()).unwrap();
        tracing::subscriber::with_default(subscriber, || {
            tracing::warn!(reason = %said, number = 7, "it said {said}");
        });
        String::from_utf8(buffer.0.lock().unwrap().clone()).unwrap()
    };
    let json = text(LogFormat::Json);
    assert!(
        json.lines().count() == 1 && json.lines().all(is_plain),
        "{json:?}"
    );
    let line: serde_json::Value = serde_json::from_str(&json).unwrap();
    assert_eq!(line["reason"], said);

    let text = text(LogFormat::Text);
    assert_eq!(text.matches('\n').count(), 1, "{text:?}");
    assert!(
        text.contains(r"reason=gone\n2026") && text.contains("number=7"),
        "{text:?}"
    );
    assert!(
        !text.contains(['\u{7}', '\u{9b}', '\u{202e}']) && !text.contains("\u{1b}]"),
        "{text:?}"
    );
}

#[test]
fn json_lines_are_objects_with_the_fields() {
    let lines = logged("info,openraft=warn", LogFormat::Json);
    assert_eq!(lines.len(), 2);
    let line: serde_json::Value = serde_json::from_str(&lines[0]).unwrap();
    assert_eq!(
        (&line["level"], &line["message"], &line["manager"]),
        (&"INFO".into(), &"ours at info".into(), &7.into())
    );
}

/// The warnings are those of a leader that has lost both followers, each as often as it comes there.
#[tokio::test(start_paused = true)]
async fn an_hour_of_the_same_warnings_takes_few_lines() {
    let (buffer, repeats) = (Buffer::default(), Repeats::default());
    let writer = buffer.clone();
    let subscriber = subscriber(
        &LogsConfig::default(),
        move || writer.clone(),
        false,
        repeats.clone(),
    );
    let _logging = tracing::subscriber::set_default(subscriber.unwrap());
    tokio::spawn(repeats.clone().sum_up());
    let taken = || String::from_utf8(std::mem::take(&mut *buffer.0.lock().unwrap())).unwrap();
    let unreached = |manager: u64, error: u64| tracing::warn!(manager, error, "a manager can't be reached");

    for second in 0..3600 {
        unreached(2, second);
        unreached(3, second);
        if second % 2 == 0 {
            tracing::warn!("a verdict was not confirmed");
        }
        if second % 60 == 0 {
            let address = format!("10.0.0.1:{}", 1000 + second);
            tracing::warn!(%address, "refused on the session port");
        }
        tokio::time::sleep(Duration::from_secs(1)).await;
    }
    let during = taken();
    let counts = during.matches("these warnings were repeated").count();
    assert_eq!((during.lines().count(), counts), (4 + 3, 3), "{during}");

    tokio::time::sleep(Duration::from_secs(3600)).await;
    let after = taken();
    assert!(after.lines().count() <= 2, "{after}");
    for whole in [
        "3600 x [a manager can't be reached manager=3 error=3599]",
        "1800 x [a verdict",
        "60 x [refused",
    ] {
        assert!(after.contains(whole), "{whole}: {after}");
    }

    // It is news again, and what is counted at the end is not lost.
    (0..3).for_each(|_| unreached(2, 0));
    repeats.expect_end();
    tracing::error!(target: "openraft::raft", "the core is gone");
    repeats.flush();
    let last = taken();
    assert!(
        last.lines().count() == 2 && last.contains("2 x [a manager"),
        "{last}"
    );
}

#[test]
fn set_up_may_be_repeated() {
    let config = LogsConfig {
        level: "error".into(),
        ..LogsConfig::default()
    };
    init_logs(&config).unwrap();
    init_logs(&config).unwrap();
}

#[test]
fn every_metric_is_described_and_in_the_right_buckets() {
    let one = Metrics::install().unwrap();
    let two = Metrics::install().unwrap();
    for name in NAMES {
        match *name {
            _ if name.ends_with("_total") => metrics::counter!(*name).increment(0),
            _ if name.ends_with("_seconds") || name.ends_with("_entries") => {
                metrics::histogram!(*name).record(0.003);
            }
            _ => metrics::gauge!(*name).increment(0.0),
        }
    }
    let text = one.render();
    for name in NAMES {
        assert!(
            text.lines()
                .any(|line| line.starts_with(&format!("# HELP {name} "))),
            "{name}: {text}"
        );
    }
    assert!(
        text.contains("quorate_proposal_seconds_bucket{le=\"0.005\"}"),
        "{text}"
    );
    assert!(
        text.contains("quorate_log_batch_entries_bucket{le=\"256\"}"),
        "{text}"
    );
    assert!(
        two.render().contains("quorate_proposals_total"),
        "both show the same metrics"
    );
    assert_eq!(NAMES.iter().collect::<BTreeSet<_>>().len(), NAMES.len());
    assert!(NAMES.iter().all(|name| name.starts_with("quorate_")));
}
