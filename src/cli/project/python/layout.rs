//! Turns an installer's output into a bundle that works at any path and records nothing about the client.
//!
//! The layout is that of a virtual environment: `bin/` and `lib/python3.X/site-packages/`. Runners make a real one of it
//! where they can. They also put `python/` on `PYTHONPATH` for other interpreters, so that is a link to the packages.

use std::{
    fs::{self, Permissions},
    io,
    os::unix::fs::{PermissionsExt, symlink},
    path::{Path, PathBuf},
};

use futures::future::join_all;

use super::{
    cache::Staging,
    embedded, file_error,
    project::{Package, PythonProject, entry_point},
    requirements::{name_of, normalized},
    tools,
    version::Version,
    wheels::{Wheel, headers},
};
use crate::terminal::error::CliError;

/// Runs at every start of Python, and adds the bundle's site-packages to the path.
pub(super) const SITECUSTOMIZE: &str = include_str!("sitecustomize.py");

const SHEBANG: &str = "#!/usr/bin/env python3\n";

/// The files in a `.dist-info` directory that describe the installation and not the package.
const INSTALLER_FILES: [&str; 5] = [
    "INSTALLER",
    "REQUESTED",
    "direct_url.json",
    "uv_cache.json",
    "uv_build.json",
];

/// The number of compiler processes. It is fixed because the bytes of a `.pyc` can depend on what its process compiled before.
const COMPILERS: usize = 4;

/// The path of site-packages in a bundle. A bundle without packages works with any version.
pub(super) fn site_packages(python: Option<Version>) -> PathBuf {
    let version = python.map_or_else(|| "3".to_owned(), |version| version.to_string());
    format!("lib/python{version}/site-packages").into()
}

/// Completes the staged bundle, in which `wheels` are installed.
pub(super) fn finish(
    project: &PythonProject,
    staging: &Staging,
    python: Option<Version>,
    wheels: &[Wheel],
    mut embeds: bool,
) -> io::Result<()> {
    let (bundle, site) = (staging.bundle(), staging.site(python));
    let bin = bundle.join("bin");
    fs::create_dir_all(&site)?;
    if_present(fs::remove_file(site.join(".lock")))?;
    if_present(fs::rename(site.join("bin"), &bin))?;
    fs::create_dir_all(&bin)?;
    // Packages such as ruff look for their program where the installer put it.
    symlink("../../../bin", site.join("bin"))?;
    symlink(site_packages(python), bundle.join("python"))?;
    for script in entries(&bin)?.iter().filter(|path| path.is_file()) {
        if let Some(content) = relocated(&fs::read(script)?) {
            fs::write(script, content)?;
        }
    }
    for wheel in wheels {
        remove_installer_traces(&wheel.info)?;
        let requirements = headers(&wheel.info.join("METADATA"), "Requires-Dist:")?;
        embeds |= requirements
            .iter()
            .any(|one| name_of(one).as_deref() == Some(embedded::NAME));
    }
    if embeds {
        embedded::install(&site)?;
    }
    let is_missing = |package: &&Package| wheels.iter().all(|wheel| wheel.name != normalized(&package.name));
    if let Some(package) = project.package.as_ref().filter(is_missing) {
        install_project(package, &site, &bin)?;
    }
    link_data(&bundle, &site_packages(python))?;
    fs::write(bundle.join("pyvenv.cfg"), "")?;
    if_present(fs::rename(
        site.join("sitecustomize.py"),
        site.join("_bundled_sitecustomize.py"),
    ))?;
    fs::write(site.join("sitecustomize.py"), SITECUSTOMIZE)
}

/// Links the data files of wheels, such as `share/`, to the top of the bundle, where packages look for them below `sys.prefix`.
///
/// An installer with `--target` puts them among the packages. A namespace package looks the same, and its link does no harm.
fn link_data(bundle: &Path, site: &Path) -> io::Result<()> {
    let is_data = |path: &PathBuf| {
        let kind = path.extension().and_then(|kind| kind.to_str());
        !matches!(kind, Some("py" | "pyi" | "pth" | "dist-info" | "libs"))
            && !path.join("__init__.py").exists()
    };
    let from_lib = site.strip_prefix("lib").unwrap_or(site).join("lib");
    for (dir, way) in [(bundle.to_owned(), site), (bundle.join("lib"), &*from_lib)] {
        let found = if dir.join(way).is_dir() {
            entries(&dir.join(way))?
        } else {
            Vec::new()
        };
        for name in found
            .iter()
            .filter(|path| is_data(path))
            .filter_map(|path| path.file_name())
        {
            if dir.join(name).symlink_metadata().is_err() && name != "pyvenv.cfg" {
                symlink(way.join(name), dir.join(name))?;
            }
        }
    }
    Ok(())
}

/// Writes the metadata that `importlib.metadata` needs to find a package, and returns its directory.
pub(super) fn write_metadata(site: &Path, name: &str, version: &str) -> io::Result<PathBuf> {
    let info = site.join(format!(
        "{}-{version}.dist-info",
        normalized(name).replace('-', "_")
    ));
    fs::create_dir_all(&info)?;
    fs::write(
        info.join("METADATA"),
        format!("Metadata-Version: 2.1\nName: {name}\nVersion: {version}\n"),
    )?;
    fs::write(info.join("RECORD"), "")?;
    Ok(info)
}

/// Adds the project's metadata and scripts. Its modules stay in the code bundle, so that an edit does not change this one.
fn install_project(package: &Package, site: &Path, bin: &Path) -> io::Result<()> {
    write_metadata(site, &package.name, package.version.as_deref().unwrap_or("0"))?;
    for (name, entry) in &package.scripts {
        let Some((module, function)) = entry_point(entry) else {
            continue;
        };
        let object = function.split('.').next().unwrap_or(function);
        let script = format!(
            "{SHEBANG}import sys\nfrom {module} import {object}\nif __name__ == \"__main__\":\n    sys.exit({function}())\n"
        );
        fs::write(bin.join(name), script)?;
        fs::set_permissions(bin.join(name), Permissions::from_mode(0o755))?;
    }
    Ok(())
}

/// Replaces the client's interpreter in a script's shebang; `None` if it is not a Python script.
pub(super) fn relocated(script: &[u8]) -> Option<Vec<u8>> {
    let lines: Vec<_> = script
        .strip_prefix(b"#!")?
        .splitn(4, |byte| *byte == b'\n')
        .collect();
    let replaced = match lines[..] {
        // Installers use this form if the interpreter's path is long or has spaces.
        [b"/bin/sh", exec, b"' '''", _] if exec.starts_with(b"'''exec'") => 3,
        [first, _, ..] if first.windows(6).any(|word| word == b"python") => 1,
        _ => return None,
    };
    Some([SHEBANG.as_bytes(), &lines[replaced..].join(&b'\n')].concat())
}

fn remove_installer_traces(info: &Path) -> io::Result<()> {
    for name in INSTALLER_FILES {
        if_present(fs::remove_file(info.join(name)))?;
    }
    // The checksums of scripts cover the client's shebang.
    let is_kept = |line: &&str| {
        let path = line.split(',').next().unwrap_or_default();
        let in_info = path.split_once(".dist-info/").map(|(_, name)| name);
        !path.starts_with("bin/")
            && !path.starts_with("../")
            && !in_info.is_some_and(|name| INSTALLER_FILES.contains(&name))
    };
    let record = fs::read_to_string(info.join("RECORD"))?;
    let mut lines: Vec<_> = record.lines().filter(is_kept).collect();
    lines.sort_unstable();
    fs::write(info.join("RECORD"), lines.join("\n") + "\n")
}

/// Precompiles the packages, because Python cannot write its cache into a read-only bundle.
///
/// A bundle has no file times, so the bytecode is not validated against its source (PEP 552).
pub(super) async fn compile(python: &Path, staging: &Staging) -> Result<(), CliError> {
    let (bundle, failed) = (staging.bundle(), file_error(staging.path()));
    let walk = ignore::WalkBuilder::new(bundle.join("lib"))
        .standard_filters(false)
        .build();
    let paths: Vec<_> = walk.flatten().map(ignore::DirEntry::into_path).collect();
    let relative = paths
        .iter()
        .filter_map(|path| path.strip_prefix(&bundle).ok()?.to_str());
    let mut sources: Vec<_> = relative.filter(|path| path.ends_with(".py")).collect();
    sources.sort_unstable();
    let mut commands = Vec::new();
    // With an empty list, compileall would overwrite the bytecode of Python's own library.
    for number in 0..COMPILERS.min(sources.len()) {
        let list = staging.path().join(format!("sources-{number}"));
        let share = sources.iter().skip(number).step_by(COMPILERS);
        fs::write(&list, share.copied().collect::<Vec<_>>().join("\n")).map_err(&failed)?;
        let mut command = tools::command(python);
        command.current_dir(&bundle).env("PYTHONHASHSEED", "0");
        command.args([
            "-S",
            "-m",
            "compileall",
            "-qq",
            "-f",
            "--invalidation-mode",
            "unchecked-hash",
            "-i",
        ]);
        command.arg(list);
        commands.push(command);
    }
    // Some packages contain files that are not valid Python, such as templates. Those stay uncompiled, as they do with pip.
    join_all(commands.iter_mut().map(tools::run)).await;
    Ok(())
}

fn entries(dir: &Path) -> io::Result<Vec<PathBuf>> {
    fs::read_dir(dir)?.map(|entry| Ok(entry?.path())).collect()
}

fn if_present(result: io::Result<()>) -> io::Result<()> {
    result.or_else(|error| {
        if error.kind() == io::ErrorKind::NotFound {
            Ok(())
        } else {
            Err(error)
        }
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn no_compiler_is_started_without_sources() {
        let dir = tempfile::tempdir().unwrap();
        let staging = Staging(dir.path().join("staging"));
        let library = staging.bundle().join("lib");
        fs::create_dir_all(&library).unwrap();
        fs::write(library.join("only.py"), "").unwrap();
        // The interpreter does not exist, so that a failure cannot damage a real one. Each list is for one run of it.
        compile(&dir.path().join("python"), &staging).await.unwrap();
        let lists = entries(staging.path())
            .unwrap()
            .into_iter()
            .filter(|path| path.is_file());
        let lists = Vec::from_iter(lists.map(|list| fs::read_to_string(list).unwrap()));
        assert_eq!(lists, ["lib/only.py"]);
    }
}
