//! Names the agents that a project deployed earlier and no longer declares. It never changes them.
//!
//! Agents that are deployed together share a label. Those of earlier releases lack it, and are recognised by their source, code
//! and name.

use std::sync::Arc;

use super::Deployment;
use crate::{
    CliError,
    agents::find,
    client::{Client, ClientError, Page},
    model::{AgentKind, AgentSpec, Desired, Labels},
    output::all_pages,
    project::{
        directory::Project,
        drafts::{DEPLOYMENT_LABEL, Draft, SOURCE_LABEL, release::own_command},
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
    /// The specs of those that exist, and of all their generations.
    current: Vec<Arc<AgentSpec>>,
    history: Vec<Arc<AgentSpec>>,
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

/// Whether a name has the form `MAIN-TYPE`.
fn extends(name: &str, main: &str) -> bool {
    name.strip_prefix(main).is_some_and(|rest| rest.starts_with('-'))
}

impl Declared {
    fn main(&self) -> &str {
        self.names.first().map_or("", String::as_str)
    }

    fn has(&self, name: &str) -> bool {
        self.names.iter().any(|own| own == name)
    }

    /// The label changes only with the code, so it never creates a generation by itself.
    fn label(&self, spec: &mut AgentSpec) {
        // A list keeps its value when its first entry is renamed.
        let inherited = self.current.iter().find_map(|own| group(own));
        let value = match self.current.iter().find(|own| own.name == spec.name) {
            Some(own) if has_same_code(own, spec) => group(own),
            _ => inherited.filter(|_| self.is_list).or(Some(self.main())),
        };
        let others = spec.labels.iter().filter(|(key, _)| *key != DEPLOYMENT_LABEL);
        let pairs = others.chain(value.map(|value| (DEPLOYMENT_LABEL, value)));
        let pairs = pairs.map(|(key, value)| (key.to_owned(), value.to_owned()));
        if let Ok(labels) = Labels::new(pairs.collect()) {
            spec.labels = labels;
        }
    }

    /// Reads the history, and returns the undeclared agents that may come from a project.
    async fn read_others(&mut self, client: &Client) -> Result<Vec<Arc<AgentSpec>>, ClientError> {
        for own in &self.current {
            let generations = client.agent_history(&own.name).await?.items;
            self.history.extend(generations.into_iter().map(|one| one.spec));
        }
        let has_source = self
            .history
            .iter()
            .all(|own| own.labels.get(SOURCE_LABEL).is_some());
        let page = Page {
            selector: has_source.then(|| SOURCE_LABEL.to_owned()),
            ..Page::default()
        };
        let mut all = all_pages(page, async |page: &Page| client.agents(page).await)
            .await?
            .items;
        all.retain(|agent| agent.desired != Desired::Removed && !self.has(&agent.name));
        Ok(all.into_iter().map(|agent| agent.spec).collect())
    }

    /// Whether an agent without the label was deployed with the declared ones. In doubt, it was not.
    fn resembles(&self, spec: &AgentSpec, others: &[Arc<AgentSpec>]) -> bool {
        let has_source = |other: &AgentSpec| other.labels.get(SOURCE_LABEL) == spec.labels.get(SOURCE_LABEL);
        let is_release = spec.kind == AgentKind::Job && spec.name.ends_with("-release");
        if is_release
            || !self
                .history
                .iter()
                .any(|own| has_source(own) && has_same_code(own, spec))
        {
            return false;
        }
        let runs_like = |other: &AgentSpec, name: &str| {
            self.history
                .iter()
                .any(|own| own.name.as_str() == name && own_command(own) == own_command(other))
        };
        if self.is_list {
            // If every entry has a twin, the list is also deployed under other names.
            return !self.current.iter().all(|own| {
                others
                    .iter()
                    .any(|other| has_source(other) && runs_like(other, own.name.as_str()))
            });
        }
        // `shop-staging` and `shop-staging-clock` are not processes of `shop` if the former is a main agent.
        let is_main = |other: &AgentSpec| {
            let serves = other.expose.is_some() || !other.ports.is_empty();
            serves || other.kind == AgentKind::Job || runs_like(other, self.main())
        };
        let has_other_main = others.iter().any(|other| {
            extends(&other.name, self.main()) && extends(&spec.name, &other.name) && is_main(other)
        });
        extends(&spec.name, self.main()) && !is_main(spec) && !has_other_main
    }

    fn warning(&self, spec: &AgentSpec, others: &[Arc<AgentSpec>]) -> Option<String> {
        let is_own =
            |value: &str| self.has(value) || self.current.iter().any(|own| group(own) == Some(value));
        let verb = match group(spec) {
            Some(value) if is_own(value) => "comes",
            None if self.resembles(spec, others) => "seems to come",
            _ => return None,
        };
        let name = &spec.name;
        Some(format!(
            "agent {name} {verb} from this project, which no longer declares it, so it keeps its old code; to remove it \
             with its data, run `quorate agent rm {name}`"
        ))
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
        let mut declared = Declared {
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
        let warnings = others.iter().filter_map(|other| declared.warning(other, &others));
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

    fn shop(is_list: bool) -> Declared {
        let current = vec![Arc::new(spec("shop", "serve", "a"))];
        Declared {
            names: vec!["shop".into()],
            is_list,
            history: current.clone(),
            current,
        }
    }

    #[test]
    fn leftovers_of_earlier_releases_are_told_from_other_deployments() {
        let all = [
            spec("shop-clock", "tick", "a"),
            spec("mailer", "mail", "a"),
            spec("shop-blog", "blog", "b"),
            spec("shop-staging", "serve", "a"),
            spec("shop-staging-clock", "tick", "a"),
        ]
        .map(Arc::new);
        for (is_list, count, expected) in [
            (false, 5, "shop-clock"),
            (true, 3, "shop-clock mailer"),
            (true, 5, ""),
        ] {
            let (declared, others) = (shop(is_list), &all[..count]);
            let named = others
                .iter()
                .filter(|one| declared.warning(one, others).is_some());
            assert_eq!(
                Vec::from_iter(named.map(|one| one.name.as_str())).join(" "),
                expected
            );
        }
    }

    #[test]
    fn an_agent_gets_the_label_only_with_new_code() {
        for (code, expected) in [("a", None), ("b", Some("shop"))] {
            let mut next = spec("shop", "serve", code);
            shop(false).label(&mut next);
            assert_eq!(group(&next), expected);
        }
    }
}
