//! What shows managers through an engine in which of its containers this runner is.

use std::path::Path;

use rand::{TryRng as _, rngs::SysRng};

use crate::{
    model::{error_chain, session::EngineProof},
    security::files::{self, Access},
};

const WITHOUT: &str = "cannot prove to the managers which container this runner is in";

/// Leaves another proof in the data directory for each start. Without one managers know the runner all the same, and only
/// not where it is.
pub(crate) fn leave(dir: &Path) -> Option<EngineProof> {
    let mut nonce = [0; 32];
    if SysRng.try_fill_bytes(&mut nonce).is_err() {
        tracing::warn!("the system's random number generator failed: {WITHOUT}");
        return None;
    }
    // Managers follow no link on the way to it.
    let real = dir.canonicalize().unwrap_or_else(|_| dir.to_owned());
    let proof = EngineProof {
        dir: real.display().to_string(),
        nonce,
    };
    let file = dir.join(EngineProof::FILE);
    match files::write(&file, proof.text().as_bytes(), Access::Secret) {
        Ok(()) => Some(proof),
        Err(error) => {
            tracing::warn!(error = error_chain(&error), "{WITHOUT}");
            None
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_start_leaves_a_proof_of_its_own_that_only_its_user_reads() {
        use std::os::unix::fs::PermissionsExt as _;
        let dir = tempfile::tempdir().unwrap();
        let first = leave(dir.path()).unwrap();
        let second = leave(dir.path()).unwrap();
        assert_ne!(first.nonce, second.nonce);
        let file = dir.path().join(EngineProof::FILE);
        assert_eq!(std::fs::read_to_string(&file).unwrap(), second.text());
        assert_eq!(file.metadata().unwrap().permissions().mode() & 0o777, 0o600);
        assert!(leave(&dir.path().join("absent")).is_none());
    }
}
