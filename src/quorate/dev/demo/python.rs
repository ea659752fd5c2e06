//! The Python of this machine, which runs the guest book.
//!
//! The demo downloads nothing, so its containers get a copy of this interpreter. Without one, the demo uses the example agent.

use std::{io, path::PathBuf, process::Command};

use serde::Deserialize;

use super::guestbook;
use crate::dev::docker;

/// The system's comes first, because agents with their own user cannot run one in somebody's home.
const CANDIDATES: [&str; 2] = ["/usr/bin/python3", "python3"];

/// Loads the program without starting it, and lists its modules. Their neighbours are included for imports inside functions.
const PROBE: &str = r#"
import encodings.idna, glob, json, os, sys
exec(sys.argv[1], {"__name__": "probe"})
library = os.path.dirname(os.__file__)
files = {getattr(module, "__file__", None) or "" for module in list(sys.modules.values())}
files = {file for file in files if file.startswith(library)}
for directory in {os.path.dirname(file) for file in files}:
    files.update(glob.glob(glob.escape(directory) + "/*.py"))
print(json.dumps({"program": os.path.realpath(sys.executable), "files": sorted(filter(os.path.isfile, files))}))
"#;

/// Lets the loader find libraries outside its default directories, such as those in `/usr/local/lib`.
const LOADER_CACHE: &str = "/etc/ld.so.cache";

/// An interpreter that can load the guest book.
#[derive(Deserialize)]
pub(super) struct Python {
    pub program: String,
    /// The part of the standard library that the guest book needs.
    files: Vec<PathBuf>,
}

impl Python {
    pub fn find() -> Option<Self> {
        CANDIDATES.into_iter().find_map(|candidate| {
            let output = Command::new(candidate).args(Self::probe()).output().ok()?;
            serde_json::from_slice(&output.stdout).ok()
        })
    }

    /// The arguments with which an interpreter succeeds only if it can load the guest book.
    pub fn probe() -> [&'static str; 4] {
        ["-I", "-c", PROBE, guestbook::SOURCE]
    }

    /// The files that an image needs to run the guest book, including shared libraries.
    pub fn image_files(&self) -> io::Result<Vec<PathBuf>> {
        let program = PathBuf::from(&self.program);
        let mut files = docker::libraries(&program)?;
        for module in self
            .files
            .iter()
            .filter(|file| file.extension() == Some("so".as_ref()))
        {
            files.extend(docker::libraries(module)?);
        }
        files.extend(Some(PathBuf::from(LOADER_CACHE)).filter(|cache| cache.is_file()));
        files.extend(self.files.iter().cloned().chain([program]));
        Ok(files)
    }
}
