//! Resolves what services say about each other: `depends_on`, `links`, and the images and directories that they share.

use std::collections::BTreeMap;

use serde_json::Value;

use super::{
    Service,
    keys::{
        Keys, Report,
        Severity::{Invalid, Warning},
    },
    network::add_alias,
    service::Request,
    values::{is_true, named, texts},
};
use crate::model::{AgentKind, Dependency, Mount, MountKind, Readiness};

/// Reads a service's `depends_on` and `links`.
pub(super) fn read(keys: &mut Keys<'_>, request: &mut Request) {
    for link in keys.read("links", texts).unwrap_or_default() {
        let (service, alias) = link.split_once(':').unwrap_or((&link, &link));
        request.depends_on.insert(service.to_owned(), Readiness::Started);
        request.links.push((service.to_owned(), alias.to_owned()));
    }
    let mut dependencies = keys.peek("depends_on").as_object().into_iter().flatten();
    if dependencies.any(|(_, options)| is_true(&options["restart"])) {
        keys.note(
            Warning,
            "depends_on",
            "`restart` is not applied; make the program reconnect, or run `quorate agent restart`",
        );
    }
    let condition = |(service, options): (String, Value)| match options["condition"].as_str() {
        None | Some("service_started") => Ok((service, Readiness::Started)),
        Some("service_healthy") => Ok((service, Readiness::Healthy)),
        Some("service_completed_successfully") => Ok((service, Readiness::Completed)),
        Some(other) => Err(format!(
            "`{other}` is not one of service_started, service_healthy and service_completed_successfully"
        )),
    };
    let all = keys.read("depends_on", |all| {
        named(all)?
            .into_iter()
            .map(condition)
            .collect::<Result<Vec<_>, _>>()
    });
    request.depends_on.extend(all.into_iter().flatten());
}

/// Connects the services, and sorts them so that each comes after those that it depends on.
pub(super) fn resolve(services: &mut [Service], report: &mut Report) {
    let places: BTreeMap<_, _> = services
        .iter()
        .enumerate()
        .map(|(at, one)| (one.name.clone(), at))
        .collect();
    let mut edges = Vec::new();
    for at in 0..services.len() {
        for (name, until) in services[at].request.depends_on.clone() {
            let Some(&other) = places.get(&name) else {
                let text = format!("`{name}` is not among the applied services, so nothing waits for it");
                report.note(Warning, &services[at].name, "depends_on", &text);
                continue;
            };
            let dependency = &mut services[other];
            match until {
                Readiness::Completed => dependency.spec.kind = AgentKind::Job,
                Readiness::Healthy => dependency.request.needs_health = true,
                Readiness::Started => {}
            }
            let agent = dependency.spec.name.clone();
            services[at].spec.depends_on.push(Dependency { agent, until });
            edges.push((at, other));
        }
        for (name, alias) in services[at].request.links.clone() {
            if let Some(&other) = places.get(&name) {
                add_alias(&mut services[other].request.container, alias);
            }
        }
        let image = services[at].request.image.clone();
        let builder = services
            .iter()
            .find(|one| image.is_some() && one.request.image == image && one.request.build.is_some());
        if let (None, Some(build)) = (
            &services[at].request.build,
            builder.map(|one| one.request.build.clone()),
        ) {
            services[at].request.build = build;
        }
    }
    share_paths(services);
    // Without a cycle, no chain is as long as the list of services.
    for round in 0..=services.len() {
        let mut raised = None;
        for &(at, other) in &edges {
            if services[at].wave <= services[other].wave {
                (services[at].wave, raised) = (services[other].wave + 1, Some(at));
            }
        }
        match raised {
            None => break,
            Some(at) if round == services.len() => {
                report.note(
                    Invalid,
                    &services[at].name,
                    "depends_on",
                    "leads to a cycle; remove one of its dependencies",
                );
            }
            Some(_) => {}
        }
    }
    services.sort_by_key(|one| one.wave);
}

/// Tells each service which paths are not to be copied, and keeps a volume for a directory only if some service can write to it.
fn share_paths(services: &mut [Service]) {
    // A service that only reads a directory must see what another one writes there.
    let seeded = Vec::from_iter(
        services
            .iter()
            .flat_map(|one| &one.request.seeds)
            .map(|one| one.volume.clone()),
    );
    for Service { request, .. } in services.iter_mut() {
        for copied in Vec::from_iter(request.files.extract_if(.., |one| seeded.contains(&one.volume))) {
            super::paths::seed(copied, request);
        }
    }
    let withheld = Vec::from_iter(services.iter().flat_map(|one| one.request.withheld.clone()));
    let mounts = services.iter().flat_map(|one| &one.request.container.mounts);
    let written = Vec::from_iter(mounts.filter(|one| !one.read_only).map(|one| one.source.clone()));
    for Service { request, .. } in services {
        request.withheld.clone_from(&withheld);
        for one in &mut request.container.mounts {
            if request.stand_ins.contains(&one.source) && !written.contains(&one.source) {
                *one = Mount::of(MountKind::Empty, "", &one.target);
            }
        }
    }
}
