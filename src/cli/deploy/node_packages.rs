//! Installs and builds a Node project that has no `node_modules`, with its own package manager.
//!
//! A stamp in `node_modules` marks the directory as installed by `deploy`, which then keeps it up to date. A directory that the user
//! installed is bundled as it is.

use std::{fs, path::Path};

use super::{DeployArgs, infer::Sources, list_project, project::Project};
use crate::{cli::CliError, model::digest::Digest};

const STAMP: &str = "node_modules/.quorate-installed";

/// Each lock file, with the command that installs exactly its packages. The first one that exists counts.
const INSTALLERS: [(&str, &str); 5] = [
    ("npm-shrinkwrap.json", "npm ci --no-audit --no-fund"),
    ("package-lock.json", "npm ci --no-audit --no-fund"),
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
pub(super) async fn provide(args: &DeployArgs, project: &mut Project) -> Result<(), CliError> {
    let (root, settings) = (project.location.root.clone(), &project.settings);
    let has = |name: &str| root.join(name).exists();
    let is_inferred = args.spec.command.is_empty()
        && !project.spec.contains_key("command")
        && settings.agents.is_none()
        && settings.build.is_none()
        && project.location.script.is_none();
    if !is_inferred || !has("package.json") || has("node_modules") && !has(STAMP) {
        return Ok(());
    }
    let (dir, listing, _) = list_project(project.clone()).await?;
    let sources = Sources {
        location: &project.location,
        dir: &dir,
        listing: &listing,
    };
    if sources.has_python() || !has(STAMP) && sources.check_node_modules().is_ok() {
        return Ok(());
    }
    let manifest = sources.node_manifest();
    install(project, &root).await?;
    let mut scripts = ["heroku-postbuild", "build"].into_iter();
    if let Some(script) = scripts.find(|name| manifest["scripts"][name].is_string()) {
        project.run_build(&format!("npm run {script}")).await?;
        let outputs = OUTPUTS.into_iter().filter(|name| has(name));
        project.settings.include.extend(outputs.map(String::from));
    }
    Ok(())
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
    let is_current = fs::read_to_string(&stamp).is_ok_and(|found| found == wanted);
    let Some(command) = command.filter(|_| !is_current) else {
        return Ok(());
    };
    let write = |text: &str| {
        let written = fs::create_dir_all(root.join("node_modules")).and_then(|()| fs::write(&stamp, text));
        written.map_err(|error| {
            CliError::local(
                format!("cannot write {STAMP}: {error}"),
                "deploy from a writable directory",
            )
        })
    };
    // An empty stamp keeps a partial installation from being taken for the user's own. `npm ci` deletes it, so it is written twice.
    write("")?;
    let installed = project.run_build(command).await;
    write(if installed.is_ok() { &wanted } else { "" })?;
    installed
}
