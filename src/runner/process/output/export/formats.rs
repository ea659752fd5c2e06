//! The two forms of exported lines: OTLP log records, and JSON lines on standard output.

use std::{
    borrow::Cow,
    io::{self, Write},
};

use serde::Serialize;

use super::{LogLabels, cursors::Chunk};
use crate::{
    model::{OutputSource, RunnerTelemetry, TelemetrySignal, text::escaped_json},
    otlp::{AnyValue, Batch, KeyValue, LogRecord, Records, Resource, Severity},
};

/// A write of up to this size is atomic in a pipe, so the runner's own log cannot end up inside a line.
const PIPE_BUF: usize = 4096;

fn stream(source: OutputSource) -> &'static str {
    match source {
        OutputSource::Stdout => "stdout",
        OutputSource::Stderr => "stderr",
        OutputSource::Note => "note",
    }
}

pub(super) fn batch(chunks: &[Chunk], settings: &RunnerTelemetry) -> Batch {
    Batch::new(chunks.iter().filter(|one| !one.entries.is_empty()).map(|chunk| {
        let service = ("service.name".to_owned(), chunk.labels.agent.to_string());
        let resource = Resource::new([service].into_iter().chain(chunk.labels.attributes(settings)));
        (resource, records(chunk))
    }))
}

fn records(chunk: &Chunk) -> Records {
    // All records use the same vector, and their keys are constants, so a line needs no allocation here.
    let (mut records, mut attributes) = (Records::new(TelemetrySignal::Output), Vec::new());
    for entry in &chunk.entries {
        let line = &entry.line;
        attributes.clear();
        attributes.push(KeyValue::new("log.iostream", stream(line.source)));
        attributes.push(KeyValue::new("quorate.line", line.number));
        if line.partial {
            attributes.push(KeyValue::new("quorate.partial", true));
        }
        // Many programs write all their logs to standard error, so the stream says nothing about the severity.
        let mut severity = Severity::Unspecified;
        if entry.lost > 0 {
            attributes.push(KeyValue::new("quorate.lost_lines", entry.lost));
            severity = Severity::Warn;
        }
        let record = LogRecord::new(line.at, severity, AnyValue::lossy(&line.text), attributes);
        records.push(&record);
        attributes = record.attributes;
    }
    records
}

#[derive(Serialize)]
struct JsonLine<'a> {
    time: std::fmt::Arguments<'a>,
    #[serde(flatten)]
    labels: &'a LogLabels,
    stream: &'static str,
    line: u64,
    #[serde(skip_serializing_if = "Option::is_none")]
    partial: Option<bool>,
    #[serde(skip_serializing_if = "Option::is_none")]
    lost_lines: Option<u64>,
    message: Cow<'a, str>,
}

/// Writes one JSON object for each line. Blocks.
pub(super) fn print(chunks: &[Chunk], to: &mut impl Write) -> io::Result<()> {
    let mut unwritten = Vec::with_capacity(PIPE_BUF);
    for Chunk { labels, entries, .. } in chunks {
        for entry in entries {
            let line = &entry.line;
            let time = jiff::Timestamp::from_millisecond(line.at.0.cast_signed()).unwrap_or_default();
            let json = serde_json::to_string(&JsonLine {
                time: format_args!("{time:.3}"),
                labels,
                stream: stream(line.source),
                line: line.number,
                partial: line.partial.then_some(true),
                lost_lines: (entry.lost > 0).then_some(entry.lost),
                message: String::from_utf8_lossy(&line.text),
            })?;
            let json = escaped_json(&json);
            if unwritten.len() + json.len() >= PIPE_BUF {
                to.write_all(&unwritten)?;
                unwritten.clear();
            }
            unwritten.extend_from_slice(json.as_bytes());
            unwritten.push(b'\n');
        }
    }
    to.write_all(&unwritten)?;
    to.flush()
}
