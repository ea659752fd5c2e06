//! The Python package `quorate`, which is embedded in the binary because it is not on PyPI. `quorate.testing` is left out.

use std::{
    fs, io,
    path::{Path, PathBuf},
};

use super::{file_error, layout, tools, version::Version};
use crate::terminal::error::CliError;

pub(super) const NAME: &str = "quorate";

/// The package's `requires-python`.
pub(super) const OLDEST_PYTHON: Version = Version(10);

const VERSION: &str = env!("CARGO_PKG_VERSION");

macro_rules! files {
    ($($name:literal),* $(,)?) => {
        &[$(($name, include_bytes!(concat!(env!("CARGO_MANIFEST_DIR"), "/../../python/src/quorate/", $name)))),*]
    };
}

/// The names and contents of the package's files.
pub(super) static FILES: &[(&str, &[u8])] = files![
    "__init__.py",
    "_aio.py",
    "_batches.py",
    "_client.py",
    "_commit.py",
    "_connect.py",
    "_deploy.py",
    "_errors.py",
    "_host.py",
    "_http.py",
    "_hub.py",
    "_keyed.py",
    "_local.py",
    "_message.py",
    "_namespace.py",
    "_otel.py",
    "_output.py",
    "_saves.py",
    "_state.py",
    "_stream.py",
    "_threads.py",
    "_typed.py",
    "_wait.py",
    "_web.py",
    "_worker.py",
    "py.typed",
];

/// Installs the package into a site-packages directory.
pub(super) fn install(site: &Path) -> io::Result<()> {
    fs::create_dir_all(site.join(NAME))?;
    for (name, content) in FILES {
        fs::write(site.join(NAME).join(name), content)?;
    }
    layout::write_metadata(site, NAME, VERSION).map(drop)
}

/// Writes an empty wheel of the package into `dir`. It satisfies indirect requirements, which pip would look up in an index.
pub(super) async fn placeholder_wheel(python: &Path, dir: &Path) -> Result<PathBuf, CliError> {
    let info = layout::write_metadata(dir, NAME, VERSION).map_err(file_error(dir))?;
    let description = "Wheel-Version: 1.0\nRoot-Is-Purelib: true\nTag: py3-none-any\n";
    fs::write(info.join("WHEEL"), description).map_err(file_error(dir))?;
    let wheel = dir.join(format!("{NAME}-{VERSION}-py3-none-any.whl"));
    let zipped = tools::run(
        tools::command(python)
            .args(["-m", "zipfile", "-c"])
            .args([&wheel, &info]),
    )
    .await;
    zipped.map_err(|output| file_error(dir)(io::Error::other(output)))?;
    Ok(wheel)
}
