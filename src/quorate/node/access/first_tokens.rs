//! The first tokens of a cluster that a manager makes by itself: files in its data directory, for whoever starts it to take.
//!
//! They are written before the cluster takes them. So a manager that dies in between founds it with the same ones, and
//! nobody is left without a token.

use std::{
    io,
    path::{Path, PathBuf},
};

use tokio_util::sync::CancellationToken;

use super::identity::IdentityError;
use crate::{
    consensus::Consensus,
    model::{ObjectKind, Tables, TokenId},
    security::{self, ADMIN_TOKEN_FILE, ApiToken, Ca, JOIN_TOKEN_FILE, JoinToken},
};

/// The first tokens, and the directory that they are kept in.
pub(in crate::node) struct FirstTokens {
    pub admin: ApiToken,
    pub join: JoinToken,
    dir: PathBuf,
}

impl FirstTokens {
    /// Those in `dir`, or new ones. Once the log has `begun` no files are made: the cluster has its tokens then, and who
    /// removed them has them elsewhere.
    pub fn find(dir: &Path, ca: &Ca, begun: bool) -> Result<Self, IdentityError> {
        let there = [ADMIN_TOKEN_FILE, JOIN_TOKEN_FILE]
            .iter()
            .all(|file| dir.join(file).exists());
        let (admin, join) = if there {
            security::read_tokens(dir)?
        } else {
            let failed = |error: security::TokenError| IdentityError::File {
                path: "a new token".into(),
                source: io::Error::other(error),
            };
            let admin = ApiToken::generate().map_err(failed)?;
            let join = JoinToken::generate(ca.fingerprint()).map_err(failed)?;
            if !begun {
                security::write_tokens(dir, &admin, &join)?;
            }
            (admin, join)
        };
        let dir = dir.to_owned();
        Ok(Self { admin, join, dir })
    }

    /// Whether somebody may still have to take them.
    fn are_there(&self) -> bool {
        self.dir.join(ADMIN_TOKEN_FILE).exists()
    }
}

/// Says where the tokens are, once the cluster has taken them.
pub(in crate::node) async fn announce(
    tokens: Option<FirstTokens>,
    consensus: Consensus,
    end: CancellationToken,
) {
    let Some(tokens) = tokens else { return };
    let mut applied = consensus.watch(Tables::of(&[ObjectKind::Cluster]));
    let taken = async {
        while consensus.state().cluster_id().is_none() {
            if applied.changed().await.is_err() {
                return;
            }
        }
        if consensus.state().token(TokenId(tokens.admin.id())).is_some() && tokens.are_there() {
            println!(
                "the admin token is in {}, and a join token for runners is in {}: store them in a safe place, \
                 then delete these files",
                tokens.dir.join(ADMIN_TOKEN_FILE).display(),
                tokens.dir.join(JOIN_TOKEN_FILE).display()
            );
        }
    };
    tokio::select! {
        () = taken => {}
        () = end.cancelled() => {}
    }
}

#[cfg(test)]
mod tests {
    use std::{fs, os::unix::fs::PermissionsExt};

    use super::*;

    #[test]
    fn a_manager_that_starts_again_before_the_cluster_is_founded_has_the_same_tokens() {
        let (dir, ca) = (tempfile::tempdir().unwrap(), Ca::generate("one").unwrap());
        let find = |begun| FirstTokens::find(dir.path(), &ca, begun).unwrap();
        let first = find(false);
        for file in [ADMIN_TOKEN_FILE, JOIN_TOKEN_FILE] {
            let mode = fs::metadata(dir.path().join(file)).unwrap().permissions().mode();
            assert_eq!(mode & 0o777, 0o600, "{file}");
        }
        for again in [find(false), find(true)] {
            assert_eq!(again.admin.to_string(), first.admin.to_string());
            assert_eq!(again.join.to_string(), first.join.to_string());
        }
        // Half of them was written when it died.
        fs::remove_file(dir.path().join(JOIN_TOKEN_FILE)).unwrap();
        assert_ne!(find(false).admin.to_string(), first.admin.to_string());
        assert!(find(true).are_there());
    }

    #[test]
    fn tokens_that_were_taken_away_do_not_come_back() {
        let (dir, ca) = (tempfile::tempdir().unwrap(), Ca::generate("one").unwrap());
        assert!(!FirstTokens::find(dir.path(), &ca, true).unwrap().are_there());
        assert_eq!(fs::read_dir(dir.path()).unwrap().count(), 0);
    }
}
