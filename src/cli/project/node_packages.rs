//! Installs and builds a Node project that has no `node_modules`, with its own package manager.
//!
//! From then on `deploy` keeps that project up to date. A stamp in `node_modules` says what is installed. The user's own `npm ci`
//! removes it, so a mark in the cache directory records the project too. A project that only the user has installed is not built.

use std::{
    fs, io,
    os::unix::ffi::OsStrExt,
    path::{Path, PathBuf},
};

use super::{
    bundles::{list_project, pack::cache_dir},
    directory::Project,
    dockerfile,
    infer::Sources,
    options::Options,
    spec::unset::COMMAND_OPTION,
};
use crate::{
    model::{AgentSpec, digest::Digest},
    terminal::error::CliError,
};

const STAMP: &str = "node_modules/.quorate-installed";

/// Keeps a partial installation from being taken for the user's own. It is outside `node_modules`, which `npm ci` empties.
const UNFINISHED: &str = ".quorate-installing";

/// Each lock file, with the command that installs exactly its packages. The first one that exists counts.
const INSTALLERS: [(&str, &str); 7] = [
    ("npm-shrinkwrap.json", "npm ci --no-audit --no-fund"),
    ("package-lock.json", "npm ci --no-audit --no-fund"),
    ("bun.lock", "bun install --frozen-lockfile"),
    ("bun.lockb", "bun install --frozen-lockfile"),
    ("pnpm-lock.yaml", "pnpm install --frozen-lockfile"),
    (
        "yarn.lock",
        "YARN_NODE_LINKER=node-modules yarn install --frozen-lockfile",
    ),
    (
        "package.json",
        "npm install --no-audit --no-fund --no-package-lock",
    ),
];

/// The directories that build scripts usually write, and that `.gitignore` usually lists.
const OUTPUTS: [&str; 6] = ["dist", "build", "lib", "out", ".next", ".output"];

/// Prepares a project whose command and build are left to `deploy`, and adds the build's output to its files.
pub(crate) async fn provide(options: Options<'_>, project: &mut Project) -> Result<(), CliError> {
    let (root, settings) = (project.location.root.clone(), &project.settings);
    let has = |name: &str| root.join(name).exists();
    let had_command = |current: &AgentSpec| {
        let record = current.last_deploy.as_deref();
        record.is_some_and(|record| record.options.contains_key(COMMAND_OPTION))
            && !options.unset.covers(COMMAND_OPTION, &serde_json::Value::Null)
    };
    let is_inferred = !options.has_command
        && !project.existing.iter().any(|current| had_command(current))
        && !project.spec.contains_key("command")
        && settings.agents.is_none()
        && settings.build.is_none()
        && project.location.script.is_none();
    if !is_inferred
        || !has("package.json")
        || is_workspace_member(&root)
        || dockerfile::Plan::is_certain(options, project)?
    {
        return Ok(());
    }
    let (dir, listing, _) = list_project(project.clone()).await?;
    let sources = Sources {
        location: &project.location,
        dir: &dir,
        listing: &listing,
    };
    if sources.has_python() {
        return Ok(());
    }
    let (manifest, mark) = (sources.node_manifest(), mark_of(&root));
    let is_ours = has(STAMP)
        || has(UNFINISHED)
        || mark.as_ref().is_some_and(|mark| mark.exists())
        || !has("node_modules") && sources.check_node_modules().is_err();
    if is_ours {
        // Without a cache directory, the stamp alone has to do.
        let _ = mark.map(|mark| fs::write(mark, ""));
        install(project, &root).await?;
    }
    let mut scripts = ["heroku-postbuild", "build"].into_iter();
    let Some(script) = scripts.find(|name| manifest["scripts"][name].is_string()) else {
        return Ok(());
    };
    if is_ours {
        project.run_build(&format!("npm run {script}")).await?;
        project.built_script = Some(script);
    } else {
        eprintln!(
            "warning: the script `{script}` of package.json is not run, because `deploy` did not install the packages; run it \
             first, or set `build` and `include` in quorate.toml"
        );
    }
    // A source directory is bundled already, and the ignore files still apply inside it. What `.quorateignore` lists is
    // left out on purpose.
    let unwanted = fs::read_to_string(root.join(".quorateignore")).unwrap_or_default();
    let is_left_out = |name: &str| {
        listing.files().any(|file| file.starts_with(name))
            || unwanted.lines().any(|line| line.trim().trim_matches('/') == name)
    };
    let outputs = OUTPUTS
        .into_iter()
        .filter(|name| has(name) && (is_ours || !is_left_out(name)));
    project.settings.include.extend(outputs.map(String::from));
    Ok(())
}

/// The file that marks a project as installed by `deploy`.
fn mark_of(root: &Path) -> Option<PathBuf> {
    let mut hash = Digest::default();
    hash.update(root.as_os_str().as_bytes());
    Some(
        cache_dir()
            .ok()?
            .join(format!("node-project-{}", hash.finish().id)),
    )
}

/// The packages of a workspace are installed at its root, outside the deployed directory.
fn is_workspace_member(root: &Path) -> bool {
    root.ancestors().skip(1).any(|dir| {
        let manifest = fs::read_to_string(dir.join("package.json")).unwrap_or_default();
        manifest.contains("\"workspaces\"") || dir.join("pnpm-workspace.yaml").exists()
    })
}

async fn install(project: &Project, root: &Path) -> Result<(), CliError> {
    let (mut hash, mut command) = (Digest::default(), None);
    for (file, installer) in INSTALLERS {
        if let Ok(content) = fs::read(root.join(file)) {
            hash.update(&content);
            command = command.or(Some(installer));
        }
    }
    let (stamp, wanted) = (root.join(STAMP), hash.finish().id.to_string());
    let unfinished = root.join(UNFINISHED);
    let is_current = !unfinished.exists() && fs::read_to_string(&stamp).is_ok_and(|found| found == wanted);
    let Some(command) = command.filter(|_| !is_current) else {
        return Ok(());
    };
    let unwritable = |error: io::Error| {
        CliError::local(
            format!("cannot write in {}: {error}", root.display()),
            "deploy from a writable directory",
        )
    };
    fs::write(&unfinished, "").map_err(unwritable)?;
    project.run_build(command).await?;
    fs::create_dir_all(root.join("node_modules"))
        .and_then(|()| fs::write(stamp, wanted))
        .and_then(|()| fs::remove_file(unfinished))
        .map_err(unwritable)
}
