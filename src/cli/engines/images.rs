//! `quorate pool images`: shows or changes the image policy.

use clap::Args;

use crate::{
    CliError, Context,
    client::{Condition, types::ImagePolicyView},
    containers::container::{labels, pair},
    model::{Grant, ImagePolicy, Name, NetworkName, UploadPolicy},
    output::{Row, or_dash, word},
    terminal::units::{cpu, seconds, size},
};

/// The `max` of a new policy.
const DEFAULT_MAX: u32 = 100;

/// The fields of the image policy to change.
#[derive(Debug, Default, PartialEq, Args)]
pub struct PolicyFields {
    /// Docker Engine to create containers on (repeatable; replaces the list) [default: all engines]
    #[arg(long)]
    engine: Vec<Name>,
    /// Use all Docker Engines, including those that are added later, and spread replicas over them
    #[arg(long, conflicts_with = "engine")]
    all_engines: bool,
    /// Maximum number of containers, for all images together [default: 100]
    #[arg(long, value_name = "COUNT")]
    max: Option<u32>,
    /// Allowed images, such as `python:*`, `registry.example/team/*` or `*` (repeatable; replaces the list)
    #[arg(long, value_name = "PATTERN")]
    allow: Vec<String>,
    /// Allow no image; existing containers keep running
    #[arg(long, conflicts_with = "allow")]
    allow_none: bool,
    /// Whether agents may run images that `quorate deploy` builds from a Dockerfile: no (none, the default), like other images
    /// (allow), or as the image's user, as `docker run` does (as-image-user)
    #[arg(long, value_name = "MODE", value_parser = ["none", "allow", "as-image-user"])]
    uploads: Option<String>,
    /// Label for the containers, as `key=value` (repeatable; replaces the list)
    #[arg(long, value_name = "KEY=VALUE", value_parser = pair, value_delimiter = ',')]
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
    /// Time after which a container without agents is removed [default: 1m]
    #[arg(long, value_name = "TIME", value_parser = seconds)]
    idle: Option<u64>,
    /// Docker network for the containers; the managers must be reachable from it
    #[arg(long)]
    network: Option<NetworkName>,
    /// Secret that contains `USER:PASSWORD`; it is sent to the registry of every allowed image that has no --registry-login
    #[arg(long, value_name = "SECRET")]
    registry_secret: Option<Name>,
    /// Secret that contains `USER:PASSWORD` for one registry, such as `ghcr.io=github`; `ghcr.io=` removes it (repeatable)
    #[arg(long, value_name = "HOST=SECRET", value_parser = registry_login)]
    registry_login: Vec<(String, Option<Name>)>,
    /// Whether agents run as the image's user, often root, without isolation from the runner and from each other [default: false]
    #[arg(long, value_name = "BOOL")]
    as_image_user: Option<bool>,
    /// Let agents publish ports (publish). Let Compose services run as any user and mount project files (image-user), use any
    /// volume or network (external), mount paths of the machine (host-paths) or be privileged (privileges). The last two amount
    /// to root access to the engines' machines (repeatable)
    #[arg(long, value_name = "GRANT", value_parser = grant, value_delimiter = ',')]
    grant: Vec<Grant>,
    /// Withdraw a grant; existing containers keep running, but are not replaced. Withdrawing `publish` also closes the published
    /// ports, and restarts their replicas at once (repeatable)
    #[arg(long, value_name = "GRANT", value_parser = grant, value_delimiter = ',')]
    revoke: Vec<Grant>,
}

fn grant(text: &str) -> Result<Grant, String> {
    serde_json::from_value(text.into()).map_err(|why| why.to_string())
}

fn registry_login(text: &str) -> Result<(String, Option<Name>), String> {
    let (host, secret) = text
        .split_once('=')
        .ok_or("write `HOST=SECRET`, such as `ghcr.io=github`")?;
    let secret = (!secret.is_empty()).then(|| secret.parse::<Name>()).transpose();
    Ok((host.to_owned(), secret.map_err(|why| why.to_string())?))
}

impl PolicyFields {
    /// The policy with the given fields in place of its own.
    fn over(self, mut policy: ImagePolicy) -> Result<ImagePolicy, CliError> {
        if !self.engine.is_empty() || self.all_engines {
            policy.engines = self.engine;
        }
        if !self.allow.is_empty() || self.allow_none {
            policy.allow = self.allow;
        }
        if !self.label.is_empty() {
            policy.labels = labels(self.label)?;
        }
        policy.resources.cpu_millis = self.cpu.unwrap_or(policy.resources.cpu_millis);
        policy.resources.memory_bytes = self.memory.unwrap_or(policy.resources.memory_bytes);
        for (host, secret) in self.registry_login {
            match secret {
                Some(secret) => policy.registry_logins.insert(host, secret),
                None => policy.registry_logins.remove(&host),
            };
        }
        policy.grants.extend(self.grant);
        policy.grants.retain(|grant| !self.revoke.contains(grant));
        let uploads = self.uploads.map(|mode| match mode.as_str() {
            "allow" => UploadPolicy::Allow,
            "as-image-user" => UploadPolicy::AsImageUser,
            _ => UploadPolicy::None,
        });
        let idle = self.idle.map(|idle| idle.try_into().unwrap_or(u32::MAX));
        Ok(ImagePolicy {
            max: self.max.unwrap_or(policy.max),
            idle_seconds: idle.unwrap_or(policy.idle_seconds),
            network: self.network.or(policy.network),
            registry_secret: self.registry_secret.or(policy.registry_secret),
            as_image_user: self.as_image_user.unwrap_or(policy.as_image_user),
            uploads: uploads.unwrap_or(policy.uploads),
            shm_bytes: self.shm_size.unwrap_or(policy.shm_bytes),
            ..policy
        })
    }
}

impl Row for ImagePolicyView {
    fn head(_: bool) -> Vec<&'static str> {
        vec![
            "ALLOW", "ENGINES", "MAX", "NETWORK", "USER", "UPLOADS", "LOGINS", "GRANTS",
        ]
    }

    fn cells(&self, _: bool) -> Vec<String> {
        let policy = self.policy.clone().unwrap_or_default();
        let engines: Vec<_> = policy.engines.iter().map(Name::as_str).collect();
        let listed = |list: String| or_dash(Some(list).filter(|list| !list.is_empty()));
        vec![
            listed(policy.allow.join(",")),
            if engines.is_empty() {
                "(all)".into()
            } else {
                engines.join(",")
            },
            policy.max.to_string(),
            or_dash(policy.network.as_ref()),
            if policy.as_image_user { "image" } else { "isolated" }.into(),
            word(&policy.uploads),
            listed(Vec::from_iter(policy.registry_logins.into_keys()).join(",")),
            listed(Vec::from_iter(policy.grants.iter().map(word)).join(",")),
        ]
    }
}

pub(super) async fn run(context: &Context, fields: PolicyFields) -> Result<(), CliError> {
    let (client, output) = (&context.client, &context.output);
    let known = client.image_policy().await?;
    if fields == PolicyFields::default() {
        return match known.policy {
            Some(_) => output.one(&known),
            None => output.print_result(
                "no image is allowed: set a policy with `quorate pool images --allow PATTERN`",
                &known,
            ),
        };
    }
    let allows_nothing = fields.allow.is_empty() && fields.uploads.is_none() && fields.grant.is_empty();
    if known.policy.is_none() && allows_nothing {
        return Err(CliError::local(
            "the cluster has no image policy to change",
            "give `--allow` or `--uploads` to create one",
        ));
    }
    let condition = known
        .policy
        .as_ref()
        .map_or(Condition::Any, |_| Condition::Version(known.version));
    let policy = fields.over(known.policy.unwrap_or_else(|| ImagePolicy {
        max: DEFAULT_MAX,
        ..ImagePolicy::default()
    }))?;
    let changed = client.set_image_policy(&policy, condition).await?;
    output.changed("the image policy was updated", &changed)
}
