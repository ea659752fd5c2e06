//! Records where a Compose project comes from, and warns about removed services.
//!
//! The labels are written only with another change, so an unchanged service stays unchanged from any directory.

use serde_json::Value;

use crate::{
    client::{Client, Page},
    model::{AgentSpec, Desired, Labels, text::escaped},
    output::all_pages,
    project::{
        blocking,
        compose::{PROJECT_LABEL, Services},
        directory::{Location, fingerprint, git},
        drafts::{FINGERPRINT_LABEL, SOURCE_LABEL},
    },
};

/// Where a project comes from.
pub(super) struct Origin {
    /// Its repository or directory.
    pub source: String,
    fingerprint: String,
}

pub(super) async fn of(services: &Services) -> Option<Origin> {
    let directory = services.directory.clone()?;
    let origin = blocking(move || {
        let location = Location::of(&directory, None)?;
        Ok(Origin {
            source: git::source(&location),
            fingerprint: fingerprint::of(&location),
        })
    });
    origin.await.ok()
}

pub(super) fn label(spec: &mut AgentSpec, origin: &Origin) {
    let own = [
        (SOURCE_LABEL, origin.source.as_str()),
        (FINGERPRINT_LABEL, origin.fingerprint.as_str()),
    ];
    let pairs = own.into_iter().chain(spec.labels.iter());
    let pairs = pairs.map(|(key, value)| (key.to_owned(), value.to_owned()));
    if let Ok(labels) = Labels::new(pairs.collect()) {
        spec.labels = labels;
    }
}

fn without_source(spec: &Value) -> Value {
    let mut spec = spec.clone();
    spec["labels"][SOURCE_LABEL] = Value::Null;
    spec["labels"][FINGERPRINT_LABEL] = Value::Null;
    spec
}

/// Undoes a change of nothing but a service's origin.
pub(super) fn reconcile(current: &Value, wanted: &mut Value) {
    if wanted["labels"].get(PROJECT_LABEL).is_some() && without_source(current) == without_source(wanted) {
        wanted.clone_from(current);
    }
}

/// Names the project's agents that have no service in its files.
pub(super) async fn report_undeclared(client: &Client, services: &Services, source: Option<&str>) {
    let Some(project) = services.project() else { return };
    let page = Page {
        selector: Some(format!("{PROJECT_LABEL}={project}")),
        ..Page::default()
    };
    // The command does not fail for lack of a warning.
    let Ok(all) = all_pages(page, async |page: &Page| client.agents(page).await).await else {
        return;
    };
    for agent in &all.items {
        let name = &agent.name;
        if agent.desired == Desired::Removed || services.declares(name) {
            continue;
        }
        match (agent.spec.labels.get(SOURCE_LABEL), source) {
            (Some(other), Some(own)) if other != own => eprintln!(
                "warning: agent {name} is not in these files, and comes from another project named {project}, {}; pass \
                 --project-name to keep them apart",
                escaped(other)
            ),
            _ => eprintln!(
                "warning: project {project} no longer declares agent {name}, which is left as it is; to remove it, run \
                 `quorate agent rm {name}`"
            ),
        }
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn another_source_alone_is_no_change() {
        let service = |source: Option<&str>, image: &str| json!({"name": "app-web", "image": image, "labels": {PROJECT_LABEL: "app", SOURCE_LABEL: source}});
        for (source, image) in [
            (None, "old"),
            (None, "new"),
            (Some("blog/app"), "old"),
            (Some("blog/app"), "new"),
        ] {
            let (current, mut wanted) = (service(source, "old"), service(Some("shop/app"), image));
            reconcile(&current, &mut wanted);
            assert_eq!(current == wanted, image == "old");
        }
    }
}
