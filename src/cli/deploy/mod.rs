//! `quorate deploy` and `quorate init`: from a project's directory to a running agent.
//!
//! A deployment runs the project's build, packs its code, assembles and checks the specs, and builds the dependencies. Only
//! then does it change the cluster: it uploads the bundles, and updates one agent after the other. Every step can be repeated,
//! so the same command completes an interrupted deployment. Progress goes to standard error, and results to standard output.

mod dockerfile;
mod files;
mod git;
mod infer;
pub(super) mod init;
mod pack;
mod project;
mod python;
mod specs;
mod startup;
mod submit;
#[cfg(test)]
mod tests;
mod watch;

use std::path::PathBuf;

use clap::{Args, value_parser};
use serde_json::json;
use tokio::time::Instant;

use self::{
    infer::Sources,
    pack::{Archive, Code},
    project::{Location, Project},
    python::{PythonProject, Wanted},
    specs::{Draft, Overrides},
    submit::Deployed,
};
use super::{CliError, Context, access::token::lifetime, agents::spec::SpecArgs, gateway, output::bytes};
use crate::model::{AgentSpec, BundleId, Bundles, DisconnectPolicy, ExposeProtocol, Name, text::escaped};

/// The most credentials that the notice names.
const NAMED_CREDENTIALS: usize = 5;

/// The arguments of `quorate deploy`.
#[derive(Debug, Args)]
pub struct DeployArgs {
    /// Project directory, or a single script; --file is read in place of its quorate.toml
    #[arg(default_value = ".")]
    path: PathBuf,
    /// Agent name; if the project has several agents, the one to deploy [default: from quorate.toml, or inferred]
    #[arg(long)]
    name: Option<Name>,
    /// TCP port that the program listens on; it is passed in $PORT and used for the default health check
    #[arg(long, value_parser = value_parser!(u16).range(1..))]
    port: Option<u16>,
    /// Deploy again whenever a file changes, until interrupted
    #[arg(short, long)]
    watch: bool,
    /// Build the bundles and list the files in the code bundle, but upload and change nothing
    #[arg(long)]
    dry_run: bool,
    /// How long to wait for each agent to become healthy
    #[arg(long, value_name = "SPAN", value_parser = lifetime, num_args = 0..=1, require_equals = true, default_value = "15m", default_missing_value = "15m")]
    wait: u64,
    /// Return as soon as the cluster has accepted the change
    #[arg(long, conflicts_with = "wait")]
    no_wait: bool,
    #[command(flatten)]
    dockerfile: dockerfile::DockerfileArgs,
    #[command(flatten)]
    spec: SpecArgs,
}

/// One invocation of the command.
struct Deployment<'a> {
    context: &'a Context,
    args: &'a DeployArgs,
}

/// A project whose build has run.
struct Built {
    project: Project,
    began: Instant,
}

pub(super) async fn run(context: &Context, args: &DeployArgs) -> Result<(), CliError> {
    let SpecArgs { file, env_file, .. } = &args.spec;
    if file.iter().chain(env_file).any(|path| path.as_os_str() == "-") {
        let what = "`quorate deploy` does not read standard input";
        return Err(CliError::usage(what, "name a file in place of `-`"));
    }
    let location = Location::of(&args.path, file.as_deref())?;
    let deployment = Deployment { context, args };
    if args.watch {
        return watch::run(&deployment, &location).await;
    }
    deployment.deploy(deployment.build(&location).await?).await
}

async fn blocking<T: Send + 'static>(
    work: impl FnOnce() -> Result<T, CliError> + Send + 'static,
) -> Result<T, CliError> {
    let done = tokio::task::spawn_blocking(work).await;
    done.map_err(|error| CliError::local(format!("cannot read the project: {error}"), "deploy again"))?
}

impl Deployment<'_> {
    async fn build(&self, location: &Location) -> Result<Built, CliError> {
        let (began, project) = (Instant::now(), Project::read(location.clone())?);
        project.build().await?;
        Ok(Built { project, began })
    }

    async fn deploy(&self, Built { project, began }: Built) -> Result<(), CliError> {
        if let Some(plan) = dockerfile::Plan::choose(self, &project).await? {
            return Box::pin(plan.deploy(self, began)).await;
        }
        let (code, git_commit) = pack_project(project.clone()).await?;
        report_credentials(&code.listing.credentials);
        for (mut draft, dependencies) in self.prepare(&project, &code).await? {
            draft.spec.bundles = Some(Box::new(Bundles {
                code: BundleId(code.archive.blob.id),
                dependencies: dependencies.as_ref().map(|archive| BundleId(archive.blob.id)),
                git_commit: git_commit.clone(),
            }));
            if self.args.dry_run {
                self.describe(&draft, &code)?;
            } else {
                self.roll_out(&draft, &code.archive, dependencies.as_ref(), began)
                    .await?;
            }
        }
        Ok(())
    }

    /// Returns each agent with the archive of its dependencies.
    async fn prepare(
        &self,
        project: &Project,
        code: &Code,
    ) -> Result<Vec<(Draft, Option<Archive>)>, CliError> {
        let (location, dir, listing) = (&project.location, &project.code_dir()?, &code.listing);
        let sources = Sources {
            location,
            dir,
            listing,
        };
        let python = PythonProject::detect(dir, location.script.as_deref())?;
        let overrides = Overrides {
            name: self.args.name.as_ref(),
            port: self.args.port,
            flags: &self.args.spec,
        };
        let mut prepared = Vec::new();
        for mut draft in specs::drafts(project, &sources, python.as_ref(), &overrides)? {
            for (field, value) in &draft.inferred {
                eprintln!("inferred {field}: {}", escaped(value));
            }
            let mut archive = None;
            if let Some(python) = &python {
                let wanted = Wanted {
                    constraints: &draft.spec.constraints,
                    image: draft.spec.image.as_deref(),
                    python: project.settings.python.as_deref(),
                };
                let dependencies = python.build(self.context, &wanted).await?;
                draft.depend_on(&dependencies)?;
                archive = dependencies.archive;
            }
            prepared.push((draft, archive));
        }
        Ok(prepared)
    }

    async fn roll_out(
        &self,
        draft: &Draft,
        code: &Archive,
        dependencies: Option<&Archive>,
        began: Instant,
    ) -> Result<(), CliError> {
        let client = &self.context.client;
        let mut uploaded_bytes = 0;
        if let Some(dependencies) = dependencies {
            uploaded_bytes += submit::upload(client, "dependencies", dependencies).await?;
        }
        uploaded_bytes += submit::upload(client, "code", code).await?;
        self.activate(draft, uploaded_bytes, began).await
    }

    /// Submits a spec whose bundles are uploaded, waits for the agent, and prints the result.
    async fn activate(&self, draft: &Draft, uploaded_bytes: u64, began: Instant) -> Result<(), CliError> {
        let Context { client, output } = self.context;
        let change = submit::submit(client, draft).await?;
        if !self.args.no_wait {
            startup::attend(client, &change, self.args.wait).await?;
        }
        if change.changed && change.generation == 1 {
            mention_disconnect_policy(&change.spec);
        }
        let exposed = gateway::exposure(client, &change.spec).await;
        let deployed = Deployed {
            url: exposed.as_ref().and_then(|agent| agent.url.clone()),
            name: change.spec.name,
            generation: change.generation,
            bundles: change.spec.bundles,
            uploaded_bytes,
            changed: change.changed,
        };
        let result = match (deployed.changed, self.args.no_wait) {
            (false, _) => "is unchanged".to_owned(),
            (true, true) => "is being deployed".to_owned(),
            (true, false) => format!("was deployed in {:.1} s", began.elapsed().as_secs_f64()),
        };
        let sentence = format!(
            "agent {} {result} (generation {})",
            deployed.name, deployed.generation
        );
        output.print_result(&sentence, &deployed)?;
        exposed
            .filter(|_| output.is_table())
            .map_or(Ok(()), |agent| gateway::print_urls(&agent))
    }

    fn describe(&self, draft: &Draft, code: &Code) -> Result<(), CliError> {
        let files: Vec<_> = code.listing.files().map(|path| path.to_string_lossy()).collect();
        let (name, size) = (&draft.spec.name, bytes(code.archive.blob.bytes));
        let text = format!(
            "agent {name} would be deployed with these files ({size} packed):\n  {}",
            files.join("\n  ")
        );
        let data = json!({"name": name, "dry_run": true, "files": files, "spec": draft.spec});
        self.context.output.print_result(&text, &data)
    }
}

/// Returns the code and its git commit.
async fn pack_project(project: Project) -> Result<(Code, Option<String>), CliError> {
    blocking(move || {
        let dir = project.code_dir()?;
        let code = pack::pack_code(&dir, || project.code(&dir))?;
        let sources = project.build_output().map(|_| project.sources()).transpose()?;
        let commit = git::commit(&project.location, sources.as_ref().unwrap_or(&code.listing));
        Ok((code, commit))
    })
    .await
}

/// A website without state has no reason to stop when the managers are unreachable.
fn mention_disconnect_policy(spec: &AgentSpec) {
    let is_stateless = spec.checkpoint.is_none() && !spec.keyed;
    if spec.exposed_as() == Some(ExposeProtocol::Http)
        && is_stateless
        && spec.on_disconnect == DisconnectPolicy::Exclusive
    {
        eprintln!(
            "agent {} is exclusive, so it stops while the managers have no quorum; if it is stateless, deploy it with \
             --at-least-once to keep it serving",
            spec.name
        );
    }
}

fn report_credentials(paths: &[PathBuf]) {
    if paths.is_empty() {
        return;
    }
    let mut names: Vec<_> = paths
        .iter()
        .take(NAMED_CREDENTIALS)
        .map(|path| path.to_string_lossy())
        .collect();
    if paths.len() > NAMED_CREDENTIALS {
        names.push(format!("and {} more", paths.len() - NAMED_CREDENTIALS).into());
    }
    eprintln!(
        "left out possible credentials: {}; pass them with --secret, or list them in `include`",
        escaped(&names.join(", "))
    );
}
