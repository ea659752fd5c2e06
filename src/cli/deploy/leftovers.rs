//! Names the agents that a project deployed earlier and no longer declares. It never changes them.
//!
//! Agents that are deployed together share a label, by which they are found.

use std::sync::Arc;

use super::Deployment;
use crate::{
    CliError,
    agents::find,
    client::{Client, ClientError, Page},
    model::{AgentSpec, Desired, Labels},
    output::all_pages,
    project::{
        blocking,
        directory::{Project, fingerprint},
        drafts::{DEPLOYMENT_LABEL, Draft, FINGERPRINT_LABEL},
    },
};

/// The warnings to print once the declared agents are deployed.
#[derive(Default)]
pub(super) struct Leftovers(Vec<String>);

impl Leftovers {
    pub(super) fn report(&self) {
        for warning in &self.0 {
            eprintln!("warning: {warning}");
        }
    }
}

/// The agents that a project declares.
#[derive(Default)]
struct Declared {
    /// The first is the main agent.
    names: Vec<String>,
    /// Whether they are the entries of `agents`.
    is_list: bool,
    /// The specs of those that exist.
    current: Vec<Arc<AgentSpec>>,
    /// The fingerprint of the project's source code.
    fingerprint: String,
}

fn group(spec: &AgentSpec) -> Option<&str> {
    spec.labels.get(DEPLOYMENT_LABEL)
}

fn has_same_code(one: &AgentSpec, other: &AgentSpec) -> bool {
    match (&one.bundles, &other.bundles) {
        (Some(one), Some(other)) => one.code == other.code,
        _ => one.image_upload.is_some() && one.image_digest == other.image_digest,
    }
}

impl Declared {
    fn main(&self) -> &str {
        self.names.first().map_or("", String::as_str)
    }

    fn has(&self, name: &str) -> bool {
        self.names.iter().any(|own| own == name)
    }

    /// The labels change only with the code, so they never create a generation by themselves.
    fn label(&self, spec: &mut AgentSpec) {
        // A list keeps its value when its first entry is renamed.
        let inherited = self.current.iter().find_map(|own| group(own));
        let values = match self.current.iter().find(|own| own.name == spec.name) {
            Some(own) if has_same_code(own, spec) => [group(own), own.labels.get(FINGERPRINT_LABEL)],
            _ => [
                inherited.filter(|_| self.is_list).or(Some(self.main())),
                Some(self.fingerprint.as_str()),
            ],
        };
        let keys = [DEPLOYMENT_LABEL, FINGERPRINT_LABEL];
        let others = spec.labels.iter().filter(|(key, _)| !keys.contains(key));
        let pairs = others.chain(
            keys.into_iter()
                .zip(values)
                .filter_map(|(key, value)| Some((key, value?))),
        );
        let pairs = pairs.map(|(key, value)| (key.to_owned(), value.to_owned()));
        if let Ok(labels) = Labels::new(pairs.collect()) {
            spec.labels = labels;
        }
    }

    /// The undeclared agents that come from any project.
    async fn read_others(&self, client: &Client) -> Result<Vec<Arc<AgentSpec>>, ClientError> {
        let page = Page {
            selector: Some(DEPLOYMENT_LABEL.to_owned()),
            ..Page::default()
        };
        let mut all = all_pages(page, async |page: &Page| client.agents(page).await)
            .await?
            .items;
        all.retain(|agent| agent.desired != Desired::Removed && !self.has(&agent.name));
        Ok(all.into_iter().map(|agent| agent.spec).collect())
    }

    fn warning(&self, spec: &AgentSpec) -> Option<String> {
        let value = group(spec)?;
        let is_own = self.has(value) || self.current.iter().any(|own| group(own) == Some(value));
        let name = &spec.name;
        is_own.then(|| {
            format!(
                "agent {name} comes from this project, which no longer declares it, so it keeps its old code; to remove it \
                 with its data, run `quorate agent rm {name}`"
            )
        })
    }
}

impl Deployment<'_> {
    /// Labels the drafts, which must have their code, and finds the agents that they leave behind.
    pub(super) async fn group(
        &self,
        project: &Project,
        drafts: Vec<&mut Draft>,
    ) -> Result<Leftovers, CliError> {
        let (client, prefix) = (&self.context.client, &self.args.spec.prefix);
        let location = project.location.clone();
        let mut declared = Declared {
            fingerprint: blocking(move || Ok(fingerprint::of(&location))).await?,
            names: drafts.iter().map(|draft| draft.spec.name.to_string()).collect(),
            is_list: project.settings.agents.is_some(),
            ..Declared::default()
        };
        let is_partial = declared.is_list && self.args.name.is_some();
        if is_partial {
            let entries = project.settings.agents.iter().flatten();
            let names = entries.filter_map(|entry| entry.get("name")?.as_str());
            // A name with a variable is known only for the selected entry.
            declared.names = names
                .filter(|name| !name.contains('$'))
                .map(|name| prefix.name(name))
                .collect();
        }
        for name in &declared.names {
            match self.lookup(find(client, name)).await {
                Ok(Some(found)) => declared.current.extend(found.map(|agent| agent.spec)),
                Ok(None) => return Ok(Leftovers::default()),
                // The token may be limited to the selected entry.
                Err(_)
                    if drafts
                        .iter()
                        .all(|draft| draft.spec.name.as_str() != name.as_str()) => {}
                Err(error) => return Err(error),
            }
        }
        for draft in drafts {
            declared.label(&mut draft.spec);
        }
        if is_partial || declared.current.is_empty() {
            return Ok(Leftovers::default());
        }
        // A deployment does not fail for lack of a warning.
        let others = self.lookup(declared.read_others(client)).await;
        let mut others = others.ok().flatten().unwrap_or_default();
        others.retain(|other| prefix.name(&other.name) == other.name.as_str());
        let warnings = others.iter().filter_map(|other| declared.warning(other));
        Ok(Leftovers(warnings.collect()))
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    fn spec(name: &str, command: &str, code: &str) -> AgentSpec {
        let fields = json!({"name": name, "command": command, "bundles": {"code": code.repeat(64)}});
        serde_json::from_value(fields).unwrap()
    }

    fn shop() -> Declared {
        Declared {
            names: vec!["shop".into()],
            is_list: false,
            current: vec![Arc::new(spec("shop", "serve", "a"))],
            ..Declared::default()
        }
    }

    #[test]
    fn only_an_agent_with_the_label_of_the_project_is_a_leftover() {
        for (label, expected) in [(Some("shop"), true), (Some("shop-staging"), false), (None, false)] {
            let mut other = spec("shop-clock", "tick", "a");
            let pairs = label.map(|value| (DEPLOYMENT_LABEL.to_owned(), value.to_owned()));
            other.labels = Labels::new(pairs.into_iter().collect()).unwrap();
            assert_eq!(shop().warning(&other).is_some(), expected, "{label:?}");
        }
    }

    #[test]
    fn an_agent_gets_the_label_only_with_new_code() {
        for (code, expected) in [("a", None), ("b", Some("shop"))] {
            let mut next = spec("shop", "serve", code);
            shop().label(&mut next);
            assert_eq!(group(&next), expected);
        }
    }
}
