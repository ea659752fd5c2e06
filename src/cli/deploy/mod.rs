//! `quorate deploy` and `quorate init`: from a project's directory to a running agent.
//!
//! A deployment runs the project's build, packs its code, assembles and checks the specs, and builds the dependencies. It
//! then checks the quota, shows what would change, and refuses a dangerous change. Only then does it change an agent: it uploads what is missing,
//! runs the release command, and updates one agent after the other. Every step can be repeated, so the same command completes an
//! interrupted deployment. Progress goes to standard error, and results to standard output.
//!
//! A healthy deployment prints what it inferred, what changed, what happens to the agent's data, and the result. Replica states and
//! advice appear only if it fails or stalls, or with `--verbose`.

mod changes;
mod details;
mod dockerfile;
#[cfg(test)]
mod dockerfile_tests;
mod existing;
mod files;
#[cfg(test)]
mod inference_tests;
pub(super) mod init;
mod inventory;
mod leftovers;
mod plan;
mod quota;
mod release;
mod startup;
mod submit;
#[cfg(test)]
mod tests;
mod upload;
mod watch;

use std::{path::PathBuf, time::Duration};

use clap::{Args, value_parser};
use serde_json::json;
use tokio::time::{Instant, timeout};

use self::submit::Deployed;
use super::{
    CliError, Context,
    agents::{
        apply::quota::reordered,
        rows,
        spec::SpecArgs,
        submit::{
            Approved,
            permission::{AllowArgs, Permission},
        },
    },
    gateway,
    output::bytes,
};
use crate::{
    client::{ClientError, types::Danger},
    model::{AgentKind, BundleId, Bundles, Name, text::escaped},
    project::{
        bundles::{list_project, pack::Code, pack_project},
        directory::{Location, Project},
        dockerfile::Plan as DockerfilePlan,
        drafts::{
            Draft, notices,
            plan::Plan,
            specs::{self, Overrides},
        },
        infer::Sources,
        node_packages,
        options::Options,
        python::{PythonProject, Wanted},
        spec::unset::Unset,
    },
    terminal::units::lifetime,
};

/// How long a dry run waits for the cluster, which it can do without.
const DRY_RUN_WAIT: Duration = Duration::from_secs(2);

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
    pub(crate) dry_run: bool,
    /// How long to wait for each agent to become healthy
    #[arg(long, value_name = "SPAN", value_parser = lifetime, num_args = 0..=1, require_equals = true, default_value = "15m", default_missing_value = "15m")]
    wait: u64,
    /// Return as soon as the cluster has accepted the change
    #[arg(long, conflicts_with = "wait")]
    no_wait: bool,
    /// Save the flags of this deployment in quorate.toml, once it has succeeded
    #[arg(long, conflicts_with_all = ["dry_run", "watch"])]
    save: bool,
    /// Has no effect, because this command asks no questions
    #[arg(id = "yes", short = 'y', long = "yes")]
    _yes: bool,
    #[command(flatten)]
    allow: AllowArgs,
    /// Allow replacing the agent of another project with the same name; --name also allows it
    #[arg(long)]
    replace: bool,
    #[command(flatten)]
    dockerfile: dockerfile::DockerfileArgs,
    #[command(flatten)]
    pub(crate) spec: SpecArgs,
    #[command(flatten)]
    pub(crate) unset: Unset,
    /// The global `--verbose`.
    #[arg(skip)]
    pub(crate) verbose: bool,
}

impl DeployArgs {
    fn permission(&self) -> Result<Permission, CliError> {
        let permission = self.allow.permission().with_flags(self.spec.flags()?);
        Ok(permission.with(Danger::Replace, self.replace || self.name.is_some()))
    }

    fn options(&self) -> Options<'_> {
        Options {
            name: self.name.as_ref(),
            port: self.port,
            prefix: &self.spec.prefix,
            dockerfile: self.dockerfile.dockerfile.as_deref(),
            no_dockerfile: self.dockerfile.no_dockerfile,
            has_command: !self.spec.command.is_empty(),
            has_host: !self.spec.host.is_empty(),
            has_image: self.spec.image.is_some(),
            unset: &self.unset,
            flags: &self.spec,
        }
    }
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

impl Deployment<'_> {
    async fn build(&self, location: &Location) -> Result<Built, CliError> {
        let (began, mut project) = (Instant::now(), Project::read(location.clone())?);
        project.build().await?;
        Box::pin(self.read_existing(&mut project)).await?;
        node_packages::provide(self.args.options(), &mut project).await?;
        Ok(Built { project, began })
    }

    async fn deploy(&self, Built { project, began }: Built) -> Result<(), CliError> {
        changes::save::check(self.args, &project)?;
        if let Some(plan) = DockerfilePlan::choose(self, &project)? {
            if project
                .settings
                .keep_files
                .as_ref()
                .is_some_and(|files| !files.is_empty())
            {
                let what = "`keep_files` does not apply to a Dockerfile";
                return Err(CliError::usage(
                    what,
                    "remove it, and keep the files in a `VOLUME`",
                ));
            }
            Box::pin(plan.deploy(self, &project, began)).await?;
            return changes::save::write(self.args, &project);
        }
        let (dir, listing, source) = list_project(project.clone()).await?;
        let sources = Sources {
            location: &project.location,
            dir: &dir,
            listing: &listing,
        };
        notices::about_files(&sources);
        let (mut plan, code) = self.prepare(&project, &sources, &source).await?;
        let declared = plan.agents.iter_mut().map(|(draft, _)| draft).collect();
        let leftovers = Box::pin(self.group(&project, declared)).await?;
        if self.args.dry_run {
            leftovers.report();
            let drafts: Vec<_> = plan.agents.iter().map(|(draft, _)| draft).collect();
            drafts.iter().try_for_each(|draft| self.describe(draft, &code))?;
            plan::check_overrides(&project, &drafts)?;
            let release = plan.release.as_ref().map(|(release, _)| release);
            return Box::pin(self.order_within_quota(&drafts, release))
                .await
                .map(drop);
        }
        let (client, mut uploaded_bytes) = (&self.context.client, 0);
        if let Some((release, _)) = &plan.release {
            release
                .recall(client, plan.agents.iter_mut().map(|(draft, _)| draft).collect())
                .await?;
        }
        let drafts: Vec<_> = plan.agents.iter().map(|(draft, _)| draft).collect();
        let release = plan.release.as_ref().map(|(release, _)| release);
        let order = Box::pin(self.order_within_quota(&drafts, release)).await?;
        // The managers compare it with the replicas' files. An unused upload expires.
        if project.existing.iter().any(|spec| spec.keeps_code()) {
            uploaded_bytes += self.upload(&code, None).await?;
        }
        let reviewed = Box::pin(self.review(&drafts, plan.defined)).await?;
        uploaded_bytes += self.upload_other_dependencies(&plan).await?;
        for draft in drafts {
            submit::generate_secrets(client, draft).await?;
        }
        if reviewed.starts_anew
            && let Some((release, dependencies)) = &plan.release
        {
            uploaded_bytes += self.upload(&code, dependencies.as_ref()).await?;
            let drafts = plan.agents.iter_mut().map(|(draft, _)| draft).collect();
            release.run(client, drafts, self.args).await?;
        }
        let agents = plan.agents.iter().zip(reviewed.agents).collect();
        for ((draft, dependencies), approved) in reordered(agents, &order) {
            uploaded_bytes += self.upload(&code, dependencies.as_ref()).await?;
            let hint = notices::exposure_hint(draft);
            let rolled_out = self
                .roll_out(
                    draft,
                    approved,
                    Some(&sources),
                    std::mem::take(&mut uploaded_bytes),
                    began,
                )
                .await;
            // The hint takes the place of a missing URL. It may also explain a failure: an MCP server exits at once without its bridge.
            hint.iter().for_each(|hint| eprintln!("{hint}"));
            rolled_out?;
        }
        leftovers.report();
        changes::save::write(self.args, &project)
    }

    /// Packs the code, and assembles the agents with their dependencies.
    async fn prepare(
        &self,
        project: &Project,
        sources: &Sources<'_>,
        source: &str,
    ) -> Result<(Plan, Code), CliError> {
        let python = PythonProject::detect(sources.dir, sources.location.script.as_deref())?;
        let overrides = Overrides {
            options: self.args.options(),
            source: Some(source),
        };
        let drafts = specs::drafts(project, sources, python.as_ref(), &overrides)?;
        for draft in &drafts {
            self.check_command(draft).await?;
            notices::about_inference(draft);
            for warning in notices::missing_settings(sources, draft, project.built_script) {
                eprintln!("warning: {}", escaped(&warning));
            }
        }
        let uses_launcher = |draft: &Draft| draft.commands.iter().any(|all| all.main.uses_launcher());
        let stored = self.stored_parts(project, sources.listing).await;
        let mut inferred = drafts.iter().flat_map(|draft| &draft.commands);
        let has_release = project.settings.release.is_some() || inferred.any(|all| all.release.is_some());
        let with_launcher = drafts.iter().any(uses_launcher);
        let listing = sources.listing.clone();
        let (code, git_commit) =
            pack_project(project.clone(), listing, with_launcher, has_release, stored).await?;
        let mut prepared = Vec::new();
        for mut draft in drafts {
            let mut archive = None;
            if let Some(python) = &python {
                let wanted = Wanted {
                    constraints: &draft.spec.constraints,
                    image: draft.spec.image.as_deref(),
                    python: project.settings.python.as_deref(),
                };
                let dependencies = python.build(&self.context.client, &wanted).await?;
                draft.depend_on(&dependencies)?;
                archive = dependencies.archive;
            }
            let writable = project.settings.writable != Some(false);
            draft.spec.bundles = Some(Box::new(Bundles {
                code: BundleId(code.archive.blob.id),
                dependencies: archive.as_ref().map(|archive| BundleId(archive.blob.id)),
                git_commit: git_commit.clone(),
                writable,
                released: false,
                kept_files: Vec::new(),
                parts: code
                    .parts
                    .iter()
                    .map(|part| (part.path.clone(), BundleId(part.blob.id)))
                    .collect(),
            }));
            Box::pin(self.keep_files(&project.settings, sources, &mut draft)).await?;
            draft
                .spec
                .check()
                .map_err(|why| CliError::usage(why.to_string(), "correct quorate.toml"))?;
            prepared.push((draft, archive));
        }
        let mut plan = Plan::of(prepared, &project.settings)?;
        if let Some((release, _)) = &mut plan.release {
            release.collect_output(&code.archive);
        }
        files::fit_volumes(plan.agents.iter_mut().map(|(draft, _)| draft));
        Ok((plan, code))
    }

    /// Reads from the cluster. The result is `None` only in a dry run that gets no answer.
    async fn lookup<T>(
        &self,
        read: impl Future<Output = Result<T, ClientError>>,
    ) -> Result<Option<T>, CliError> {
        match self.args.dry_run {
            true => Ok(timeout(DRY_RUN_WAIT, read).await.ok().and_then(Result::ok)),
            false => Ok(Some(read.await?)),
        }
    }

    /// Submits a spec whose bundles are uploaded, waits for the agent, and prints the result.
    async fn roll_out(
        &self,
        draft: &Draft,
        approved: Approved,
        sources: Option<&Sources<'_>>,
        uploaded_bytes: u64,
        began: Instant,
    ) -> Result<(), CliError> {
        let Context { client, output } = self.context;
        let approved = Box::pin(approved.finish(client, draft)).await?;
        let change = Box::pin(approved.submit(client)).await?;
        let changed = change.changed();
        if !self.args.no_wait {
            let name = &change.spec.name;
            if changed && change.spec.kind == AgentKind::Service {
                eprintln!("waiting for agent {name} to become healthy");
            } else if changed && change.spec.schedule.is_none() {
                eprintln!("waiting for job {name} to finish");
            }
            startup::attend(client, &change, self.args).await?;
            if changed && change.spec.keeps_home() {
                Box::pin(files::report(client, name, change.generation == 1)).await;
            }
        }
        if self.args.verbose
            && changed
            && change.generation == 1
            && let Some(hint) = notices::availability_hint(&change.spec)
        {
            eprintln!("{hint}");
        }
        let wait = Duration::from_secs(if self.args.no_wait { 0 } else { self.args.wait });
        let exposed = gateway::exposure(client, &change.spec, wait).await;
        let deployed = Deployed {
            url: exposed.as_ref().and_then(|agent| agent.url.clone()),
            name: change.spec.name,
            generation: change.generation,
            bundles: change.spec.bundles,
            uploaded_bytes,
            changed,
        };
        if let Some((agent, sources)) = exposed.as_ref().zip(sources).filter(|_| deployed.changed) {
            for url in agent.url.iter().chain(&agent.host_url).chain(&agent.custom_urls) {
                notices::about_allowed_hosts(sources, url);
            }
        }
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
        if change.spec.schedule.is_some() && output.is_table() {
            // The deployment has succeeded, even if this request fails.
            let job = client.agent(deployed.name.as_str()).await.ok();
            if let Some(line) = job.as_ref().and_then(rows::schedule_line) {
                eprintln!("{}", escaped(&line));
            }
        }
        exposed
            .filter(|_| output.is_table())
            .map_or(Ok(()), |agent| gateway::print_urls(&agent))
    }

    fn describe(&self, draft: &Draft, code: &Code) -> Result<(), CliError> {
        let files: Vec<_> = code.listing.files().map(|path| path.to_string_lossy()).collect();
        let name = &draft.spec.name;
        let size =
            bytes(code.parts.iter().map(|part| part.blob.bytes).sum::<u64>() + code.archive.blob.bytes);
        let text = format!(
            "agent {name} would be deployed with these files ({size} packed):\n  {}",
            files.join("\n  ")
        );
        let data = json!({"name": name, "dry_run": true, "files": files, "spec": draft.spec});
        self.context.output.print_result(&text, &data)
    }
}
