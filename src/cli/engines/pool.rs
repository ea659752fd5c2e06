//! `quorate pool`.

use clap::{Args, Subcommand};

use super::{
    images::{self, PolicyFields},
    projects::{self, ProjectArgs},
};
use crate::{
    CliError, Context,
    args::{
        listing::{Labelled, Listing},
        names::{NamedKind, Names, PrefixPolicy},
        removal::Removal,
    },
    client::{Condition, Page, types::PoolView},
    containers::container::{labels, pair},
    model::{Name, NetworkName, PoolSpec, Volume},
    output::{Row, age, or_dash, word},
    terminal::units::{cpu, seconds, size},
};

/// The subcommands of `quorate pool`.
#[derive(Debug, Subcommand)]
pub enum PoolCommand {
    /// Create a container pool, which adds containers when agents fit nowhere else and removes idle ones
    #[command(mut_arg("engine", |arg| arg.required(true)), mut_arg("image", |arg| arg.required(true)), mut_arg("max", |arg| arg.required(true)))]
    Create(Box<Fields>),
    /// Update the given fields of a container pool; containers that this affects are replaced one at a time
    Update(Box<Fields>),
    /// List container pools
    #[command(visible_alias = "list")]
    Ls(Listing),
    /// Show container pools
    #[command(visible_aliases = ["inspect", "describe", "show"])]
    Get(Names),
    /// Delete container pools, after draining and removing their containers
    #[command(visible_aliases = ["remove", "delete"])]
    Rm(Removal),
    /// Show or change which images agents may name in `image`, and where their containers are created
    Images(Box<PolicyFields>),
    /// Show on which engine each Compose project runs and has its volumes, or move one
    Projects(ProjectArgs),
}

/// The fields of a pool's spec.
#[derive(Debug, Args)]
pub struct Fields {
    /// Pool name
    name: Name,
    /// Docker Engine to create containers on (repeatable)
    #[arg(long)]
    engine: Vec<Name>,
    /// Container image; a tag is resolved once, and its digest is used from then on
    #[arg(long)]
    image: Option<String>,
    /// Minimum number of containers in the pool, even if they are idle [default: 0]
    #[arg(long, value_name = "COUNT")]
    min: Option<u32>,
    /// Maximum number of containers in the pool
    #[arg(long, value_name = "COUNT")]
    max: Option<u32>,
    /// Label for the containers, as `key=value` (repeatable)
    #[arg(long, visible_alias = "labels", value_name = "KEY=VALUE", value_parser = pair, value_delimiter = ',')]
    label: Vec<(String, String)>,
    /// CPU per container, such as `500m` or `2cores`
    #[arg(long, value_name = "CPU", value_parser = cpu)]
    cpu: Option<u64>,
    /// Memory per container, such as `4GiB`
    #[arg(long, value_name = "SIZE", value_parser = size)]
    memory: Option<u64>,
    /// Size of /dev/shm in each container, such as `1GiB`; 0 is the engine's default
    #[arg(long, value_name = "SIZE", value_parser = size)]
    shm_size: Option<u64>,
    /// Time after which a container without agents is removed [default: 10m]
    #[arg(long, value_name = "TIME", value_parser = seconds)]
    idle: Option<u64>,
    /// Docker network for the containers; the managers must be reachable from it
    #[arg(long)]
    network: Option<NetworkName>,
    /// Environment variable for the containers, as `KEY=VALUE` (repeatable)
    #[arg(long, value_name = "KEY=VALUE", value_parser = pair)]
    env: Vec<(String, String)>,
    /// Secret that contains `USER:PASSWORD` for the image's registry
    #[arg(long, value_name = "SECRET")]
    registry_secret: Option<Name>,
    /// Volume or absolute host path to mount, as `[SOURCE:]TARGET[:ro]` (repeatable)
    #[arg(long, value_name = "VOLUME", value_parser = volume)]
    volume: Vec<Volume>,
    /// Mount no volumes other than those of --volume
    #[arg(long)]
    no_volumes: bool,
    /// Command that keeps each container running, such as `-- sleep infinity` [default: the image's command]
    #[arg(last = true)]
    command: Vec<String>,
}

fn volume(text: &str) -> Result<Volume, String> {
    let parts: Vec<_> = text.split(':').collect();
    let (source, target, mode) = match parts[..] {
        [target] => (None, target, "rw"),
        [source, target] if target.starts_with('/') => (Some(source), target, "rw"),
        [source, target, mode @ ("ro" | "rw")] => (Some(source), target, mode),
        _ => {
            return Err(
                "write `TARGET`, `SOURCE:TARGET` or `SOURCE:TARGET:ro`, such as `models:/models:ro`".into(),
            );
        }
    };
    Ok(Volume {
        source: source.map(str::to_owned),
        target: target.to_owned(),
        read_only: mode == "ro",
    })
}

impl Fields {
    /// A spec with the fields that are given in place of its own.
    fn over(self, mut spec: PoolSpec) -> Result<PoolSpec, CliError> {
        fn given<T>(list: Vec<T>) -> Option<Vec<T>> {
            Some(list).filter(|list| !list.is_empty())
        }
        spec.resources.cpu_millis = self.cpu.unwrap_or(spec.resources.cpu_millis);
        spec.resources.memory_bytes = self.memory.unwrap_or(spec.resources.memory_bytes);
        spec.env.extend(self.env);
        let is_replaced = |old: &Volume| self.volume.iter().any(|new| new.target == old.target);
        spec.volumes.retain(|old| !self.no_volumes && !is_replaced(old));
        spec.volumes.extend(self.volume);
        Ok(PoolSpec {
            engines: given(self.engine).unwrap_or(spec.engines),
            image: self.image.unwrap_or(spec.image),
            command: given(self.command).unwrap_or(spec.command),
            min: self.min.unwrap_or(spec.min),
            max: self.max.unwrap_or(spec.max),
            labels: given(self.label).map(labels).transpose()?.unwrap_or(spec.labels),
            idle_seconds: self
                .idle
                .map_or(spec.idle_seconds, |idle| idle.try_into().unwrap_or(u32::MAX)),
            network: self.network.or(spec.network),
            registry_secret: self.registry_secret.or(spec.registry_secret),
            shm_bytes: self.shm_size.unwrap_or(spec.shm_bytes),
            ..spec
        })
    }
}

impl Row for PoolView {
    fn head(wide: bool) -> Vec<&'static str> {
        let mut head = vec!["NAME", "STATE", "READY", "MIN", "MAX", "IMAGE", "AGE", "REASON"];
        head.extend(["ID", "ENGINES", "DIGEST"].into_iter().filter(|_| wide));
        head
    }

    fn cells(&self, wide: bool) -> Vec<String> {
        let mut cells = vec![
            self.name.to_string(),
            word(&self.state),
            format!("{}/{}", self.ready, self.size),
            self.spec.min.to_string(),
            self.spec.max.to_string(),
            self.spec.image.clone(),
            age(self.created_at),
            self.reason.clone(),
        ];
        if wide {
            let engines: Vec<_> = self.spec.engines.iter().map(Name::as_str).collect();
            cells.extend([
                self.id.to_string(),
                if engines.is_empty() {
                    "(all)".into()
                } else {
                    engines.join(",")
                },
                or_dash(self.digest.as_ref()),
            ]);
        }
        cells
    }
}

pub(crate) async fn run(context: &Context, verb: PoolCommand) -> Result<(), CliError> {
    let (client, output) = (&context.client, &context.output);
    match verb {
        PoolCommand::Create(fields) => {
            let empty = PoolSpec::named(fields.name.clone());
            output.created("pool", &client.create_pool(&fields.over(empty)?).await?)
        }
        PoolCommand::Update(fields) => {
            // Its version changes whenever it grows, so it is no condition here.
            let known = client.pool(&fields.name).await?;
            let changed = client
                .update_pool(&fields.over((*known.spec).clone())?, Condition::Any)
                .await?;
            output.changed(&format!("pool {} was updated", known.name), &changed)
        }
        PoolCommand::Images(fields) => images::run(context, *fields).await,
        PoolCommand::Projects(args) => projects::run(context, args).await,
        PoolCommand::Ls(listing) => {
            listing
                .show(output, Labelled::Not, async |page: &Page| {
                    client.pools(page).await
                })
                .await
        }
        PoolCommand::Get(names) => {
            let act = async |name: &str| output.one(&client.pool(name).await?);
            NamedKind::Pool
                .each(client, &names.all, PrefixPolicy::Tell, act)
                .await
        }
        PoolCommand::Rm(asked) => {
            let warning = async |name: &str| {
                let size = client.pool(name).await?.size;
                Ok(format!(
                    "The {size} container(s) of pool {name} will be drained and removed. Replicas that fit nowhere else will be stopped."
                ))
            };
            let remove = async |name: &str, expected| client.delete_pool(name, expected).await;
            asked
                .run(
                    context,
                    NamedKind::Pool,
                    "will be deleted with its containers",
                    warning,
                    remove,
                )
                .await
        }
    }
}
