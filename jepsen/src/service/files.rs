//! Agents that add a numbered file to their state directory for each `POST`, and whose saves can be made to fail.
//!
//! A new file gets the lowest number that has no intact file. So a number that repeats proves that a file was lost.

use std::fs::{self, File};
use std::io::{self, Write};
use std::os::unix::net::{UnixListener, UnixStream};
use std::path::{Path, PathBuf};
use std::time::Duration;
use std::{process, thread};

use anyhow::Result;
use nix::sys::signal::{SigSet, Signal};
use serde::{Deserialize, Serialize};
use serde_json::json;

use super::{NOTES, read_request, write_head};
use crate::beat;

/// A sparse file that puts the directory over its limit of 10 GiB.
const OVERSIZED: &str = "oversized";
const OVERSIZED_BYTES: u64 = 11 << 30;

/// The response to a `POST`.
#[derive(Debug, Serialize, Deserialize)]
pub(crate) struct Written {
    pub replica: u32,
    pub process: u32,
    /// The number of the new file.
    pub file: u64,
    /// Whether the directory was too large to be saved.
    pub oversized: bool,
}

/// While this file exists, the agents make their saves fail.
pub(crate) fn failing_saves(lives: &Path) -> PathBuf {
    lives.join("saves-fail")
}

fn exceed_limit(dir: &Path) -> io::Result<()> {
    File::options()
        .create(true)
        .append(true)
        .open(dir.join(OVERSIZED))?
        .set_len(OVERSIZED_BYTES)
}

fn add_file(dir: &Path) -> io::Result<u64> {
    let is_intact = |name: String| fs::read_to_string(dir.join(&name)).is_ok_and(|text| text == name);
    let mut number = 1_u64;
    while is_intact(number.to_string()) {
        number += 1;
    }
    fs::write(dir.join(number.to_string()), number.to_string())?;
    Ok(number)
}

fn respond(mut stream: UnixStream, dir: &Path, replica: u32) -> io::Result<()> {
    // A readiness check must not fill the gap that a lost file has left.
    if !read_request(&stream).is_some_and(|line| line.starts_with("POST ")) {
        return write_head(&mut stream, 200, 0);
    }
    let written = Written {
        replica,
        process: process::id(),
        oversized: dir.join(OVERSIZED).exists(),
        file: add_file(dir)?,
    };
    let body = json!(written).to_string();
    write_head(&mut stream, 200, body.len())?;
    stream.write_all(body.as_bytes())
}

pub(super) fn act(lives: &Path, name: &str) -> Result<()> {
    let (dir, marker) = (
        &PathBuf::from(beat::own("QUORATE_STATE_DIR")?),
        failing_saves(lives),
    );
    let replica: u32 = beat::own("QUORATE_REPLICA")?.parse()?;
    let term = SigSet::from(Signal::SIGTERM);
    term.thread_block()?;
    let listener = UnixListener::bind(beat::own("QUORATE_LISTEN_SOCKET")?)?;
    // Errors are ignored here: the client records a failed call, and the checker notices if no save has failed.
    thread::scope(|scope| {
        scope.spawn(|| {
            if term.wait().is_ok() && marker.exists() {
                drop(exceed_limit(dir));
            }
            process::exit(0);
        });
        scope.spawn(|| {
            loop {
                if !marker.exists() {
                    drop(fs::remove_file(dir.join(OVERSIZED)));
                } else if name == NOTES {
                    drop(exceed_limit(dir));
                }
                thread::sleep(Duration::from_millis(200));
            }
        });
        for stream in listener.incoming().flatten() {
            scope.spawn(move || drop(respond(stream, dir, replica)));
        }
    });
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_number_of_a_lost_or_damaged_file_repeats() {
        let dir = tempfile::tempdir().unwrap();
        let add = || add_file(dir.path()).unwrap();
        assert_eq!([add(), add(), add()], [1, 2, 3]);
        fs::remove_file(dir.path().join("1")).unwrap();
        fs::write(dir.path().join("3"), "").unwrap();
        assert_eq!([add(), add(), add()], [1, 3, 4]);
    }
}
