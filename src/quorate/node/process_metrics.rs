//! The standard metrics of a process.

use std::{fmt::Write, time::SystemTime};

use crate::{machine, telemetry::process};

/// Those of this process in the text form of Prometheus, without what the system does not tell.
pub(super) fn render(started: SystemTime) -> String {
    let used = machine::usage();
    let whole = |count: Option<u64>| count.map(|count| count as f64);
    let started = started.duration_since(SystemTime::UNIX_EPOCH).ok();
    let mut text = String::new();
    for ((name, kind, help), value) in [
        (process::CPU, whole(used.cpu_micros).map(|micros| micros / 1e6)),
        (process::RESIDENT, whole(used.resident)),
        (process::VIRTUAL, whole(used.mapped)),
        (process::THREADS, whole(used.threads)),
        (process::OPEN_FDS, whole(used.files)),
        (process::MAX_FDS, whole(used.file_limit)),
        (process::START, started.map(|since| since.as_secs_f64())),
    ] {
        if let Some(value) = value {
            let _ = writeln!(text, "# HELP {name} {help}\n# TYPE {name} {kind}\n{name} {value}");
        }
    }
    text
}
