//! Fits translated services to a cluster: to its version, to its image policy and to the agents that already run.
//!
//! A key that an earlier release only warned about stays a warning where the cluster does not allow it, so that a file which could be
//! applied still can.

mod storage;

use std::{collections::BTreeMap, sync::Arc};

use serde_json::{Value, json};

use super::{
    Service,
    keys::{
        Report,
        Severity::{self, Invalid, Unsupported, Warning},
    },
    service::Request,
};
use crate::{
    model::{AgentSpec, ContainerSpec, Grant, ImagePolicy, Name},
    project::spec::merge,
};

/// The cluster's policy and agents.
#[derive(Default)]
pub(crate) struct Cluster {
    pub policy: Option<ImagePolicy>,
    /// The architecture that images must have, if the cluster reports it.
    pub architecture: Option<String>,
    /// Its cluster version.
    pub version: u16,
    /// The specs of the services' agents that exist.
    pub agents: BTreeMap<Name, Arc<AgentSpec>>,
}

/// One service that is being fitted.
struct Fitting<'a> {
    cluster: &'a Cluster,
    current: Option<&'a AgentSpec>,
    name: &'a str,
    spec: &'a mut AgentSpec,
    request: &'a mut Request,
    report: &'a mut Report,
}

/// Completes the service's spec, except for its image and its files, and reports what had to be left out.
pub(super) fn fit(cluster: &Cluster, service: &mut Service, publish_all: bool, report: &mut Report) {
    let Service {
        name, spec, request, ..
    } = service;
    let current = cluster.agents.get(&spec.name).map(Arc::as_ref);
    let mut fitting = Fitting {
        cluster,
        current,
        name,
        spec,
        request,
        report,
    };
    fitting.build();
    fitting.data_directories();
    fitting.mounts();
    fitting.unnamed_volumes();
    fitting.files();
    fitting.privileges();
    fitting.user();
    fitting.network();
    fitting.ports(publish_all);
    fitting.finish();
}

impl Fitting<'_> {
    fn note(&mut self, severity: Severity, key: &str, text: &str) {
        self.report.note(severity, self.name, key, text);
    }

    fn has(&self, grant: Grant) -> bool {
        self.cluster
            .policy
            .as_ref()
            .is_some_and(|policy| policy.has_grant(grant))
    }

    /// The command with which an admin gives the policy these flags.
    fn remedy(&self, flags: &str) -> String {
        match self.cluster.policy {
            None => format!("an admin can allow this with `quorate pool images --allow PATTERN {flags}`"),
            Some(_) => format!("an admin can allow this with `quorate pool images {flags}`"),
        }
    }

    /// Whether the policy has a grant. If not, the consequence is reported.
    fn allows(&mut self, grant: Grant, severity: Severity, key: &str, consequence: &str) -> bool {
        if !self.has(grant) {
            let remedy = self.remedy(&format!("--grant {}", grant.as_str()));
            self.note(severity, key, &format!("{consequence}; {remedy}"));
        }
        self.has(grant)
    }

    fn build(&mut self) {
        let Some(build) = &self.request.build else { return };
        let missing = Some(build.context.join(&build.recipe.file)).filter(|file| !file.is_file());
        let may_upload = self
            .cluster
            .policy
            .as_ref()
            .is_some_and(|policy| !policy.uploads.is_none());
        let runs_image = self
            .current
            .is_some_and(|current| current.image == self.request.image);
        let remedy = self.remedy("--uploads as-image-user");
        let (severity, text) = match (self.request.image.is_some(), may_upload, missing) {
            (false, true, None) => return,
            (true, true, None) if !runs_image => return,
            (true, true, None) => (
                Warning,
                "is not used, because the agent runs `image`; remove `image` to build it".into(),
            ),
            (true, true, Some(file)) => (
                Warning,
                format!("{} does not exist, so `image` is pulled", file.display()),
            ),
            (true, false, _) => (Warning, format!("is not used, so `image` is pulled; {remedy}")),
            (false, true, Some(file)) => (
                Invalid,
                format!(
                    "{} does not exist; correct `context` or `dockerfile`",
                    file.display()
                ),
            ),
            (false, false, _) => (Invalid, format!("uploaded images are not allowed; {remedy}")),
        };
        self.note(severity, "build", &text);
        self.request.build = None;
    }

    fn privileges(&mut self) {
        let ContainerSpec {
            privileged, cap_add, ..
        } = &self.request.container;
        let key = if *privileged { "privileged" } else { "cap_add" };
        if (*privileged || !cap_add.is_empty())
            && !self.allows(
                Grant::Privileges,
                Unsupported,
                key,
                "the container gets no privileges",
            )
        {
            (self.request.container.privileged, self.request.container.cap_add) = (false, Vec::new());
        }
    }

    fn user(&mut self) {
        let (user, group) = match &self.request.user {
            Some(text) => text.split_once(':').unwrap_or((text, text)),
            None => ("", ""),
        };
        let (is_own, has_group) = (self.spec.user.as_deref() == Some(user), user != group);
        let has_container = self.request.overrides != Some(Value::Null);
        if has_container && self.has(Grant::ImageUser) && (is_own || self.spec.user.is_none()) {
            self.spec.user = None;
            self.request.container.as_image_user = true;
            self.request.container.user.clone_from(&self.request.user);
            return;
        }
        if has_group {
            self.allows(Grant::ImageUser, Warning, "user", "the group is not set");
        }
        if self.spec.user.is_none() && self.request.build.is_none() && self.request.container.has_volumes() {
            self.allows(
                Grant::ImageUser,
                Warning,
                "volumes",
                "the service runs as an isolated user, who may be unable to write to them",
            );
        }
    }

    fn network(&mut self) {
        if !self.request.container.networks.is_empty()
            && !self.allows(
                Grant::External,
                Warning,
                "networks",
                "external networks are not connected",
            )
        {
            self.request.container.networks.clear();
        }
        // A service that needs no other one is free to run on any engine.
        if self.request.is_alone && self.request.container.networks.is_empty() {
            self.request.container.aliases.clear();
        }
        let network = self
            .cluster
            .policy
            .as_ref()
            .and_then(|policy| policy.network.as_ref());
        if network.is_none_or(|network| network.as_str() != "host") {
            return;
        }
        // Its ports are those of the machine anyway.
        self.request.container.publish.clear();
        if !std::mem::take(&mut self.request.container.aliases).is_empty() {
            let text = "other services cannot reach it by name; the image policy's network is `host`, so use the machine's address";
            self.note(Warning, "networks", text);
        }
    }

    fn ports(&mut self, publish_all: bool) {
        let mut ports = std::mem::take(&mut self.request.container.publish);
        if ports.is_empty()
            || !self.allows(
                Grant::Publish,
                Warning,
                "ports",
                "nothing is published on the engine's machine",
            )
        {
            return;
        }
        let count = ports.len();
        ports.retain(|one| one.host_port == 0 || self.spec.replicas == 1);
        if ports.len() < count {
            let text = "replicas cannot share a port of the machine, so it is not published; use the gateway with `x-quorate: {expose: http}`";
            self.note(Warning, "ports", text);
        }
        // An agent that has run with a port unpublished keeps it so, even if the policy or Quorate has changed since.
        if let Some(current) = self.current.filter(|_| !publish_all) {
            let published = current.container.as_ref().map_or(&[][..], |one| &one.publish);
            let count = ports.len();
            ports.retain(|one| {
                let is_new =
                    !one.udp && self.spec.ports.contains(&one.port) && !current.ports.contains(&one.port);
                is_new
                    || published
                        .iter()
                        .any(|earlier| (earlier.port, earlier.udp) == (one.port, one.udp))
            });
            if ports.len() < count {
                self.note(Warning, "ports", "a port that the agent has not published so far stays unpublished; pass --publish to publish it");
            }
        }
        self.request.container.publish = ports;
    }

    fn finish(&mut self) {
        if self.request.needs_health && self.spec.health.is_none() && self.request.build.is_none() {
            let text = "is missing, so the services that wait for it to be healthy start as soon as it runs; add one";
            self.note(Warning, "healthcheck", text);
        }
        let Request {
            overrides,
            container,
            files,
            ..
        } = &*self.request;
        let has_mounts = !(container.mounts.is_empty() && container.secrets.is_empty() && files.is_empty());
        if has_mounts && *overrides == Some(Value::Null) {
            self.note(
                Unsupported,
                "x-quorate.container",
                "is null, so no volume, file or secret is mounted; remove it",
            );
        }
        let plain = ContainerSpec::of_project(self.request.container.project.clone());
        // Giving an existing agent its own container only to keep the image's volumes would discard the present ones.
        let others = ContainerSpec {
            keeps_image_volumes: false,
            ..self.request.container.clone()
        };
        if others == plain
            && self.request.files.is_empty()
            && self
                .current
                .is_some_and(|one| one.container.is_none() && one.image == self.spec.image)
        {
            self.request.container = others;
        }
        let mut fields = json!(self.request.container);
        self.request
            .overrides
            .iter()
            .for_each(|patch| merge(&mut fields, patch));
        match serde_path_to_error::deserialize::<_, Option<Box<ContainerSpec>>>(fields) {
            // Without any setting, it shares containers with the other agents of its image.
            Ok(container) => {
                self.spec.container = container.filter(|one| **one != plain || !self.request.files.is_empty())
            }
            Err(why) => self.note(Invalid, "x-quorate.container", &why.to_string()),
        }
        if let Err(why) = self.spec.check() {
            self.note(Invalid, "container", &why.to_string());
        }
    }
}
