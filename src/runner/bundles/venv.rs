//! Turns a bundle of Python dependencies into a [virtual environment](https://peps.python.org/pep-0405/). Everything here blocks.
//!
//! An environment names its interpreter, which is the container's, so a bundle cannot be one. Each replica gets a small directory
//! with that name and with links to the bundle's entries. It has the same path after a deploy, and its `python` finds the packages
//! without any variable.

use std::{
    ffi::OsString,
    fs::{self, File, Permissions},
    io::{self, Read},
    os::unix::fs::{PermissionsExt, symlink},
    path::{Path, PathBuf},
};

use crate::{
    agents::removal,
    files::disk::{entries, ignore_absent},
    process::program::find_program,
};

/// A bundle has this file if it has the layout of an environment.
const CONFIG: &str = "pyvenv.cfg";

/// Creates the environment `dir`, unless it exists for the same bundle and interpreter. Returns whether there is one.
///
/// `path` is the program's `PATH`.
pub(super) fn provide(bundle: &Path, dir: &Path, path: &OsString) -> io::Result<bool> {
    let Some(python) = interpreter(path).filter(|_| bundle.join(CONFIG).exists()) else {
        return Ok(false);
    };
    let home = python.parent().unwrap_or(&python).display();
    let id = bundle.file_name().unwrap_or_default().display();
    let config = format!("home = {home}\ninclude-system-site-packages = true\nquorate-bundle = {id}\n");
    if fs::read_to_string(dir.join(CONFIG)).is_ok_and(|found| found == config) {
        return Ok(true);
    }
    ignore_absent(removal::remove(dir))?;
    let bin = dir.join("bin");
    for new in [dir, &bin] {
        fs::create_dir(new)?;
        fs::set_permissions(new, Permissions::from_mode(0o755))?;
    }
    let versions = entries(&bundle.join("lib")).filter_map(|lib| Some(lib.file_name()?.to_str()?.to_owned()));
    let is_own_name = |name: &String| python.ends_with(name);
    for name in ["python".into(), "python3".into()]
        .into_iter()
        .chain(versions.filter(is_own_name))
    {
        ignore_existing(symlink(&python, bin.join(name)))?;
    }
    for (from, to) in [(bundle.join("bin"), &*bin), (bundle.to_owned(), dir)] {
        for entry in entries(&from).filter(|entry| !entry.ends_with(CONFIG)) {
            ignore_existing(symlink(
                relative(&entry, to),
                to.join(entry.file_name().unwrap_or_default()),
            ))?;
        }
    }
    // This comes last, because it marks the environment as complete.
    fs::write(dir.join(CONFIG), config)?;
    fs::set_permissions(dir.join(CONFIG), Permissions::from_mode(0o644))?;
    Ok(true)
}

/// The real file of `python3`, if an environment can be based on it. A script such as pyenv's would start another one, and an
/// interpreter that is in an environment already would lose that one's packages. Both find the bundle through `PYTHONPATH`.
fn interpreter(path: &OsString) -> Option<PathBuf> {
    let found = find_program("python3", Path::new("/"), path).ok()?;
    let mut magic = [0; 4];
    File::open(&found).ok()?.read_exact(&mut magic).ok()?;
    let is_in_environment = found.parent()?.with_file_name(CONFIG).exists();
    found
        .canonicalize()
        .ok()
        .filter(|_| magic == *b"\x7fELF" && !is_in_environment)
}

/// The way from a directory to `target`. An absolute link would lead out of a process's view of its files.
fn relative(target: &Path, from: &Path) -> PathBuf {
    let shared = target.iter().zip(from).take_while(|(a, b)| a == b).count();
    let up = from.iter().skip(shared).map(|_| "..".as_ref());
    up.chain(target.iter().skip(shared)).collect()
}

fn ignore_existing(created: io::Result<()>) -> io::Result<()> {
    match created {
        Err(error) if error.kind() == io::ErrorKind::AlreadyExists => Ok(()),
        other => other,
    }
}
