//! Files beside the code that outlive its copy, because they are links into the state directory. An agent with `files` needs none.
//!
//! SQLite resolves such a link, so its journal is in the state directory too. The runner may have more rights than the agent, so it
//! makes the links before the agent can enter the copy, and writes only new files at the top of the state directory.

use std::{
    fs::{self, DirBuilder, File},
    io,
    os::unix::fs::{DirBuilderExt, fchown, symlink},
    path::{Path, PathBuf},
};

use super::code::Code;
use crate::{files::disk::flush::sync_dir, isolation::account::Account};

/// The name of a file that is being copied. No kept file has it, because a path cannot start with `/`.
const PARTIAL: &str = "%partial";

/// The kept files of a replica.
#[derive(Clone, Copy)]
pub(crate) struct KeptFiles<'a> {
    /// Relative to the code.
    pub paths: &'a [String],
    pub state_dir: &'a Path,
}

fn remove_if_present(path: &Path) -> io::Result<()> {
    match fs::remove_file(path) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(()),
        removed => removed,
    }
}

impl KeptFiles<'_> {
    fn place_of(self, path: &str) -> PathBuf {
        self.state_dir.join(Self::name_of(path))
    }

    /// A file's name in the state directory.
    pub fn name_of(path: &str) -> String {
        path.replace('/', "%")
    }

    /// Makes the links in a new copy of the code. `give` passes a new entry to the agent's user.
    pub fn link(self, copy: &Path, give: impl Fn(&Path) -> io::Result<()>) -> io::Result<()> {
        for path in self.paths {
            let mut link = copy.to_owned();
            for part in path.split('/') {
                match link.symlink_metadata() {
                    Ok(found) if found.is_dir() => {}
                    // It may be the link of another kept file, whose target the agent controls.
                    Ok(_) => {
                        return Err(io::Error::other(format!(
                            "the kept file `{path}` is not in a directory"
                        )));
                    }
                    Err(_) => DirBuilder::new()
                        .mode(0o755)
                        .create(&link)
                        .and_then(|()| give(&link))?,
                }
                link.push(part);
            }
            if link.symlink_metadata().is_ok_and(|found| found.is_dir()) {
                return Err(io::Error::other(format!(
                    "`{path}` is a directory, which only an agent with `--keep-files` can keep"
                )));
            }
            remove_if_present(&link)?;
            symlink(self.place_of(path), &link)?;
            give(&link)?;
        }
        Ok(())
    }

    /// Copies the bundle's version of each file that the state directory lacks. No process of the replica may be running.
    pub fn seed(self, code: &Code, owner: Option<Account>) -> io::Result<()> {
        for path in self.paths {
            match self.place_of(path).symlink_metadata() {
                Err(error) if error.kind() != io::ErrorKind::NotFound => return Err(error),
                Err(_) if code.locate(path.as_ref()).is_file() => {}
                _ => continue,
            }
            // SQLite's write-ahead log has the latest transactions, and its journal undoes an unfinished one. Those of a deleted
            // database would corrupt the new one. The database comes last, because it marks the copy as complete.
            for name in ["-wal", "-journal", ""].map(|suffix| format!("{path}{suffix}")) {
                let (source, partial) = (code.locate(name.as_ref()), self.state_dir.join(PARTIAL));
                remove_if_present(&self.place_of(&name))?;
                if source.is_file() {
                    remove_if_present(&partial)?;
                    let mut file = File::create_new(&partial)?;
                    io::copy(&mut File::open(source)?, &mut file)?;
                    owner.map_or(Ok(()), |owner| fchown(&file, Some(owner.user), Some(owner.group)))?;
                    // The directory is used after a power cut, where an empty file would pass for a complete copy.
                    file.sync_all()?;
                    fs::rename(partial, self.place_of(&name))?;
                }
                sync_dir(self.state_dir)?;
            }
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_database_is_seeded_once_with_its_own_journal_and_no_other() {
        let (bundle, state) = (tempfile::tempdir().unwrap(), tempfile::tempdir().unwrap());
        let (bundle, state_dir, paths) = (bundle.path(), state.path(), ["a.db".to_owned()]);
        let kept = KeptFiles {
            paths: &paths,
            state_dir,
        };
        let read =
            || ["a.db", "a.db-journal", "a.db-wal"].map(|name| fs::read_to_string(state_dir.join(name)).ok());
        fs::write(state_dir.join("a.db-wal"), "stale").unwrap();
        for version in ["first", "second"] {
            fs::write(bundle.join("a.db"), version).unwrap();
            fs::write(bundle.join("a.db-journal"), version).unwrap();
            kept.seed(
                &Code::whole(crate::model::BundleId(crate::model::BlobId([0; 32])), bundle),
                None,
            )
            .unwrap();
            assert_eq!(read(), [Some("first".into()), Some("first".into()), None]);
        }
    }

    #[test]
    fn a_link_is_not_made_through_another_one() {
        let (copy, state) = (tempfile::tempdir().unwrap(), tempfile::tempdir().unwrap());
        fs::create_dir(state.path().join("a")).unwrap();
        let paths = ["a", "a/b"].map(String::from);
        let kept = KeptFiles {
            paths: &paths,
            state_dir: state.path(),
        };
        kept.link(copy.path(), |_| Ok(())).unwrap_err();
        assert_eq!(fs::read_dir(state.path().join("a")).unwrap().count(), 0);
    }
}
