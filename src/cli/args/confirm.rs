//! Questions to a person, before something is done that can't be undone.
//!
//! They are asked only where standard input and standard error are terminals. A script is never asked, and goes on.

use std::io::{self, IsTerminal};

use clap::Args;

use crate::{CliError, model::text::escaped};

/// The `--yes` option of every command that prompts for confirmation.
#[derive(Debug, Clone, Copy, Args)]
pub struct ConfirmArgs {
    /// Skip the confirmation prompt (which is only shown on a terminal)
    #[arg(short, long)]
    pub yes: bool,
}

impl ConfirmArgs {
    /// Says what will happen, and fails unless the answer is yes. `what` is called only where somebody is asked.
    pub async fn ask(self, what: impl AsyncFnOnce() -> Result<String, CliError>) -> Result<(), CliError> {
        if self.goes_on() || self.agrees_to(&what().await?) {
            return Ok(());
        }
        Err(CliError::local(
            "the operation was not confirmed",
            "answer `y`, or pass --yes",
        ))
    }

    /// Says what will happen where somebody is asked; whether to go on.
    pub fn agrees_to(self, what: &str) -> bool {
        if self.goes_on() {
            return true;
        }
        eprintln!("{}", escaped(what));
        agreed("Continue?")
    }

    /// Whether nobody is asked.
    fn goes_on(self) -> bool {
        self.yes || !can_ask()
    }

    /// As [`Self::ask`], where nothing has to be looked up.
    pub async fn warn(self, what: &str) -> Result<(), CliError> {
        self.ask(async || Ok(what.to_owned())).await
    }
}

/// Whether somebody would see a question, and could answer it.
pub(crate) fn can_ask() -> bool {
    io::stdin().is_terminal() && io::stderr().is_terminal()
}

/// Asks, and waits for the answer.
pub(crate) fn agreed(question: &str) -> bool {
    eprint!("{} [y/N] ", escaped(question));
    let mut answer = String::new();
    io::stdin().read_line(&mut answer).is_ok() && agrees(&answer)
}

/// Whether an answer is a yes; nothing else is.
fn agrees(answer: &str) -> bool {
    matches!(answer.trim().to_ascii_lowercase().as_str(), "y" | "yes")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_yes_approves() {
        for yes in ["y\n", "Y\n", " yes \n", "YES\r\n"] {
            assert!(agrees(yes), "{yes:?}");
        }
        for no in ["", "\n", "n\n", "yesterday\n", "ja\n", "y y\n"] {
            assert!(!agrees(no), "{no:?}");
        }
    }
}
