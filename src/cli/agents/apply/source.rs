//! Records where a Compose project comes from, and warns about another project of the same name and about removed services.
//!
//! The label is written only with another change, so an unchanged service stays unchanged from any directory.

use serde_json::Value;

use crate::{
    client::{Client, Page},
    model::{AgentSpec, Desired, Labels, text::escaped},
    output::all_pages,
    project::{
        blocking,
        compose::{PROJECT_LABEL, Services},
        directory::{Location, git},
        drafts::SOURCE_LABEL,
    },
};

/// The project's repository or directory.
pub(super) async fn of(services: &Services) -> Option<String> {
    let directory = services.directory.clone()?;
    blocking(move || Ok(git::source(&Location::of(&directory, None)?)))
        .await
        .ok()
}

pub(super) fn label(spec: &mut AgentSpec, source: &str) {
    let pairs = [(SOURCE_LABEL, source)].into_iter().chain(spec.labels.iter());
    let pairs = pairs.map(|(key, value)| (key.to_owned(), value.to_owned()));
    if let Ok(labels) = Labels::new(pairs.collect()) {
        spec.labels = labels;
    }
}

fn without_source(spec: &Value) -> Value {
    let mut spec = spec.clone();
    spec["labels"][SOURCE_LABEL] = Value::Null;
    spec
}

/// Undoes a change of nothing but a service's source. Returns a warning if the service replaces that of another source.
fn reconcile(current: &Value, wanted: &mut Value) -> Option<String> {
    wanted["labels"].get(PROJECT_LABEL)?;
    if without_source(current) == without_source(wanted) {
        wanted.clone_from(current);
    }
    let (name, source) = (
        current["name"].as_str()?,
        current["labels"][SOURCE_LABEL].as_str()?,
    );
    (wanted["labels"][SOURCE_LABEL].as_str()? != source).then(|| {
        format!("this replaces agent {name} of another project, {source}; pass --project-name to keep both")
    })
}

/// Like [`reconcile`], and prints its warning.
pub(super) fn reconcile_and_warn(current: &Value, wanted: &mut Value) {
    if let Some(warning) = reconcile(current, wanted) {
        eprintln!("warning: {}", escaped(&warning));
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
    fn another_source_matters_only_for_a_changed_service() {
        let service = |source: Option<&str>, image: &str| json!({"name": "app-web", "image": image, "labels": {PROJECT_LABEL: "app", SOURCE_LABEL: source}});
        for (source, image, warns) in [
            (None, "old", false),
            (None, "new", false),
            (Some("blog/app"), "old", false),
            (Some("blog/app"), "new", true),
            (Some("shop/app"), "new", false),
        ] {
            let (current, mut wanted) = (service(source, "old"), service(Some("shop/app"), image));
            assert_eq!(reconcile(&current, &mut wanted).is_some(), warns);
            assert_eq!(current == wanted, image == "old");
        }
    }
}
