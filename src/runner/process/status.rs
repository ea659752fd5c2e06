//! Turns the exit status of a process into an exit code or a description.

use std::{os::unix::process::ExitStatusExt, process::ExitStatus};

use nix::sys::signal::Signal;

use crate::model::text::quote_output;

/// Returns the exit code as a shell reports it. For a process that a signal ended, that is 128 plus the signal's number.
pub(crate) fn exit_code(status: ExitStatus) -> u8 {
    let code = status.code().or(status.signal().map(|signal| 128 + signal));
    code.and_then(|code| u8::try_from(code).ok()).unwrap_or(u8::MAX)
}

/// Describes how a process ended. `last` is its last output, which is quoted if it failed.
pub(crate) fn ending(status: ExitStatus, last: Option<&str>) -> String {
    let words = match (status.code(), status.signal()) {
        (Some(code), _) => format!("exited with status {code}"),
        (None, Some(number)) => {
            let name =
                Signal::try_from(number).map_or_else(|_| format!("signal {number}"), |s| s.to_string());
            let hint = if number == Signal::SIGKILL as i32 {
                " (manually, or out of memory)"
            } else {
                ""
            };
            format!("killed by {name}{hint}")
        }
        (None, None) => format!("exited: {status}"),
    };
    match last.filter(|_| !status.success()) {
        Some(last) => quote_output(&words, last),
        None => words,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn endings_are_told_in_words() {
        let exited = |code: i32| ExitStatus::from_raw(code << 8);
        assert_eq!(ending(exited(0), Some("bye")), "exited with status 0");
        assert_eq!(ending(exited(3), None), "exited with status 3");
        assert_eq!(
            ending(exited(1), Some("no db")),
            "exited with status 1; its last words: no db"
        );
        assert_eq!(
            ending(exited(127), Some("cannot run /x: nope")),
            "exited with status 127; its last words: cannot run /x: nope"
        );
        assert_eq!(
            ending(ExitStatus::from_raw(9), None),
            "killed by SIGKILL (manually, or out of memory)"
        );
        assert_eq!(ending(ExitStatus::from_raw(15), None), "killed by SIGTERM");
    }
}
