//! Logs, from the pipes to their readers.

use std::{fs, io::Write, path::Path};

use super::{write::LogWriter, *};
use crate::model::{OutputPolicy, OutputQuery, PlacementId};

fn reader(dir: &Path, tail: Option<u64>) -> LogReader {
    let query = OutputQuery {
        placement: PlacementId(1),
        after: 0,
        since: Timestamp(0),
        tail,
    };
    LogReader::open(dir.to_owned(), &query)
}

fn rest(reader: &mut LogReader) -> Vec<OutputLine> {
    let mut lines = Vec::new();
    loop {
        let batch = reader.batch();
        lines.extend(batch.lines);
        if !batch.more {
            return lines;
        }
    }
}

/// The lines that become of what a program prints.
fn captured(dir: &Path, policy: OutputPolicy, printed: &[u8]) -> Vec<OutputLine> {
    let ((out, mut program), (err, _)) = (std::io::pipe().unwrap(), std::io::pipe().unwrap());
    let capture = Capture::start(dir.to_owned(), policy, out.into(), err.into()).unwrap();
    program.write_all(printed).unwrap();
    drop(program);
    capture.finish("ended");
    rest(&mut reader(dir, None))
}

#[test]
fn a_reader_gets_each_line_once_over_rotations_and_restarts() {
    let dir = tempfile::tempdir().unwrap();
    let (mut following, mut seen) = (reader(dir.path(), None), Vec::new());
    for n in 1..=50 {
        let mut log = LogWriter::open(dir.path().to_owned(), 150);
        log.push(OutputSource::Stdout, false, format!("line {n}").as_bytes());
        log.flush();
        if n % 2 == 0 {
            seen.extend(rest(&mut following).iter().map(|line| line.number));
        }
    }
    assert_eq!(seen, Vec::from_iter(1..=50));
    for name in [CURRENT, ROTATED] {
        let file = fs::read(dir.path().join(name)).unwrap();
        assert!(file.len() <= 151 && file.ends_with(b"\n"), "{name}");
    }
    let last: Vec<_> = rest(&mut reader(dir.path(), Some(2)))
        .into_iter()
        .map(|line| line.text)
        .collect();
    assert_eq!(last, ["line 49", "line 50"]);
}

#[test]
fn output_comes_back_byte_for_byte_and_passes_for_no_note() {
    let dir = tempfile::tempdir().unwrap();
    let printed = [
        &b"\n9 9 n forged\n\xff\0\r\n"[..],
        &[b'x'; 3 * LINE_BYTES],
        b"\nlast\x1b[0m",
    ]
    .concat();
    let mut back = Vec::new();
    for line in captured(dir.path(), OutputPolicy::Block, &printed) {
        if line.source == OutputSource::Stdout {
            back.extend(line.text.into_iter().chain((!line.partial).then_some(b'\n')));
        }
    }
    assert!(back == printed);
    assert_eq!(last_words(dir.path()).as_deref(), Some("last [0m"));
    captured(dir.path(), OutputPolicy::Block, b"");
    assert_eq!(last_words(dir.path()), None, "those were another process's");
}

#[test]
fn what_is_dropped_is_counted_to_the_byte() {
    let dir = tempfile::tempdir().unwrap();
    let printed = format!("{}\n", "x".repeat(999)).repeat(30_000);
    let (mut kept, mut dropped) = (0, 0);
    for line in captured(dir.path(), OutputPolicy::Drop, printed.as_bytes()) {
        match (
            line.source,
            str::from_utf8(&line.text).unwrap().split_once(" bytes"),
        ) {
            (OutputSource::Stdout, _) => kept += line.text.len() + usize::from(!line.partial),
            (_, Some((count, _))) => dropped += count.parse::<usize>().unwrap(),
            _ => {}
        }
    }
    assert!(dropped > 0);
    assert_eq!(kept + dropped, printed.len());
}

#[test]
fn the_oldest_logs_of_placements_that_left_go() {
    let (dir, archive) = (tempfile::tempdir().unwrap(), Archive::default());
    for n in 0..=archive::MOST_LOGS {
        fs::create_dir(dir.path().join(n.to_string())).unwrap();
        archive.keep(dir.path().join(n.to_string()));
    }
    assert!(!dir.path().join("0").exists() && dir.path().join("1").exists());
}

#[test]
fn a_large_pipe_of_short_lines_is_drained_after_the_exit() {
    let dir = tempfile::tempdir().unwrap();
    let ((out, mut program), (err, _)) = (std::io::pipe().unwrap(), std::io::pipe().unwrap());
    nix::fcntl::fcntl(&program, nix::fcntl::FcntlArg::F_SETPIPE_SZ(1 << 20)).unwrap();
    program.write_all(&b"1\n".repeat(400_000)).unwrap();
    drop(program);
    let capture = Capture::start(dir.path().to_owned(), OutputPolicy::Block, out.into(), err.into());
    capture.unwrap().finish("ended");
    assert_eq!(rest(&mut reader(dir.path(), None)).len(), 400_002);
}

#[test]
fn since_selects_whole_lines() {
    let dir = tempfile::tempdir().unwrap();
    fs::write(dir.path().join(CURRENT), "1 10 O slow\n2 20 E old\n3 30 o ly\n").unwrap();
    let query = OutputQuery {
        placement: PlacementId(1),
        after: 0,
        since: Timestamp(25),
        tail: None,
    };
    let lines = rest(&mut LogReader::open(dir.path().to_owned(), &query));
    let lines: Vec<_> = lines.iter().map(|line| (line.number, &line.text[..])).collect();
    assert_eq!(lines, [(2, &b"slow"[..]), (3, &b"ly"[..])]);
}
