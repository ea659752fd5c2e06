//! The join token: had until managers have taken the runner in, and then no longer.
//!
//! Whoever finds it may join, too. A file that others have given is theirs, and stays; it is read again if this runner's
//! certificate ends while it is away.

use std::fs;

use crate::{
    RunnerError,
    config::RunnerConfig,
    security::{JoinToken, files},
};

/// The token that the configuration gives.
///
/// # Errors
/// When there is none, or it is not usable.
pub(crate) fn join_token(config: &RunnerConfig) -> Result<JoinToken, RunnerError> {
    let key = if config.join_token.is_some() {
        "join_token"
    } else {
        "join_token_file"
    };
    let token = match (&config.join_token, &config.join_token_file) {
        (Some(token), _) => token.expose().trim().parse(),
        (None, Some(file)) => files::read_secret(file)?.trim().parse(),
        (None, None) => return Err(RunnerError::NoToken),
    };
    token.map_err(|e| RunnerError::config(key, e))
}

/// Forgets a token that this runner needs no more, and removes the file that was given to it alone: one in its own
/// directory.
pub(crate) fn forget(config: &mut RunnerConfig) {
    config.join_token = None;
    let own = config
        .join_token_file
        .take_if(|file| file.starts_with(&config.data_dir));
    if let Some(file) = own
        && let Err(error) = fs::remove_file(&file)
        && error.kind() != std::io::ErrorKind::NotFound
    {
        tracing::warn!(file = %file.display(), %error, "cannot remove a used join token file: remove it manually");
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::config::SecretString;

    #[test]
    fn a_runner_without_a_token_is_told_why_it_needs_one_and_what_to_do() {
        let words = join_token(&RunnerConfig::default()).unwrap_err().to_string();
        for part in ["has not joined yet", "set `join_token`"] {
            assert!(words.contains(part), "{words}");
        }
    }

    #[test]
    fn a_token_that_was_used_is_gone_but_for_a_file_of_others() {
        let dir = tempfile::tempdir().unwrap();
        let data_dir = dir.path().join("data");
        fs::create_dir(&data_dir).unwrap();
        for (file, kept) in [
            (data_dir.join("join.token"), false),
            (dir.path().join("join.token"), true),
        ] {
            fs::write(&file, "qjt_x").unwrap();
            let mut config = RunnerConfig {
                data_dir: data_dir.clone(),
                join_token: Some(SecretString::new("qjt_x")),
                join_token_file: Some(file.clone()),
                ..RunnerConfig::default()
            };
            forget(&mut config);
            assert_eq!((config.has_join_token(), file.exists()), (kept, kept));
        }
    }
}
