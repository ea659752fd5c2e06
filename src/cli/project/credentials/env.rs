//! The variables of environment files, whose values are stored as secrets and not in the spec.
//!
//! A spec is assembled with the values, and they are replaced with [`SecretVariable`]s once the agent has been read. An unchanged
//! value keeps its reference, so a second deployment changes nothing.

use std::{
    collections::BTreeSet,
    fmt,
    sync::{Arc, OnceLock},
};

use serde_json::{Value, json};

use crate::{
    model::{MAX_SECRET_BYTES, Name, SecretVariable},
    project::spec::variables::Pairs,
    terminal::error::CliError,
};

/// The command line reads these from a spec.
const PUBLIC: [&str; 2] = ["PORT", "QUORATE_INPUT_PREFIX"];

/// A shorter value of a file is not looked for inside other values.
const MIN_PART_BYTES: usize = 4;

/// Variables to store as secrets. Its clones share their references, so the processes of one project use one secret.
#[derive(Clone, Default)]
pub(crate) struct SecretEnv {
    values: Pairs,
    plan: Arc<OnceLock<Plan>>,
}

#[derive(Default)]
struct Plan {
    references: Pairs,
    /// The secrets to store, each with its variables.
    secrets: Vec<(Name, Pairs)>,
}

impl fmt::Debug for SecretEnv {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_set().entries(self.values.keys()).finish()
    }
}

impl SecretEnv {
    pub fn new(mut values: Pairs) -> Self {
        // An invalid value stays in the spec, whose validation names it.
        values.retain(|name, value| {
            let is_valid = SecretVariable::can_hold(value);
            is_valid && !PUBLIC.contains(&name.as_str()) && SecretVariable::parse(value).is_none()
        });
        Self {
            values,
            plan: Arc::default(),
        }
    }

    /// The variables of `env` that have one of the `values` of environment files, or into which one was substituted.
    pub fn among(env: &Pairs, values: &BTreeSet<String>) -> Self {
        let mut own = env.clone();
        own.retain(|_, text| {
            let is_part = |value: &String| value.len() >= MIN_PART_BYTES && text.contains(value);
            values.contains(text) || values.iter().any(is_part)
        });
        Self::new(own)
    }

    /// Whether [`Self::plan`] has yet to be called.
    pub fn needs_plan(&self) -> bool {
        !self.values.is_empty() && self.plan.get().is_none()
    }

    /// Chooses the references. Those in the agent's `current` environment are kept if their secret still `exists`.
    pub fn plan(
        &self,
        agent: &Name,
        current: &Pairs,
        exists: impl Fn(&Name) -> bool,
    ) -> Result<(), CliError> {
        let mut plan = Plan::default();
        let mut room = 0;
        for (variable, value) in &self.values {
            let known = current.get(variable).and_then(|text| SecretVariable::parse(text));
            if let Some(known) = known.filter(|known| known.has_value(value) && exists(&known.secret)) {
                plan.references.insert(variable.clone(), known.to_string());
                continue;
            }
            let bytes = json!({variable: value}).to_string().len();
            if bytes > room {
                let name = SecretVariable::secret_name(agent, rand::random());
                let name = name.map_err(|why| CliError::usage(why.to_string(), "rename the agent"))?;
                plan.secrets.push((name, Pairs::new()));
                room = MAX_SECRET_BYTES;
            }
            room = room.saturating_sub(bytes);
            if let Some((name, values)) = plan.secrets.last_mut() {
                values.insert(variable.clone(), value.clone());
                let reference = SecretVariable::new(name.clone(), value);
                plan.references.insert(variable.clone(), reference.to_string());
            }
        }
        self.plan.get_or_init(|| plan);
        Ok(())
    }

    /// Leaves the values in the spec, for a cluster that cannot store them otherwise.
    pub fn plan_nothing(&self) {
        self.plan.get_or_init(Plan::default);
    }

    /// The planned reference for a variable, unless something else has given it another value.
    fn reference(&self, variable: &str, value: &str) -> Option<&String> {
        let is_own = self.values.get(variable).is_some_and(|own| own == value);
        self.plan.get()?.references.get(variable).filter(|_| is_own)
    }

    /// Puts the references into a spec's `env`.
    pub fn hide_in_env(&self, env: &mut Pairs) {
        for (variable, value) in env {
            if let Some(reference) = self.reference(variable, value) {
                value.clone_from(reference);
            }
        }
    }

    /// Puts the references into the fields of a spec.
    pub fn hide_in_fields(&self, fields: &mut Value) {
        let env = fields.get_mut("env").and_then(Value::as_object_mut);
        for (variable, value) in env.into_iter().flatten() {
            if let Some(reference) = value.as_str().and_then(|value| self.reference(variable, value)) {
                *value = reference.as_str().into();
            }
        }
    }

    /// The secrets that must be stored before the spec, each with its content.
    pub fn secrets(&self) -> impl Iterator<Item = (&Name, String)> {
        let planned = self.plan.get().into_iter().flat_map(|plan| &plan.secrets);
        planned.map(|(name, values)| (name, json!(values).to_string()))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn deployed(values: &Pairs, current: &Pairs, exists: bool) -> (Pairs, Vec<String>) {
        let secret_env = SecretEnv::new(values.clone());
        secret_env
            .plan(&"web".parse().unwrap(), current, |_| exists)
            .unwrap();
        let mut env = values.clone();
        secret_env.hide_in_env(&mut env);
        (env, secret_env.secrets().map(|(_, content)| content).collect())
    }

    #[test]
    fn only_changed_values_are_stored_again() {
        let mut values =
            Pairs::from([("A", "one"), ("B", "two"), ("PORT", "80")].map(|(a, b)| (a.into(), b.into())));
        let (first, stored) = deployed(&values, &Pairs::new(), true);
        assert_eq!(stored, [r#"{"A":"one","B":"two"}"#]);
        assert_eq!(first["PORT"], "80");
        assert_eq!(deployed(&values, &first, true), (first.clone(), Vec::new()));
        assert_eq!(deployed(&values, &first, false).1, stored);

        values.insert("B".into(), "three".into());
        let (second, stored) = deployed(&values, &first, true);
        assert_eq!(stored, [r#"{"B":"three"}"#]);
        assert!(second["A"] == first["A"] && second["B"] != first["B"]);
    }

    #[test]
    fn a_large_file_is_split_into_secrets_that_fit() {
        let values = Pairs::from_iter((0..40).map(|n| (format!("V{n}"), "x".repeat(4000))));
        let (env, stored) = deployed(&values, &Pairs::new(), true);
        assert!(stored.len() == 3 && stored.iter().all(|one| one.len() <= MAX_SECRET_BYTES));
        assert!(env.values().all(|value| SecretVariable::parse(value).is_some()));
    }

    #[test]
    fn a_substituted_value_is_a_secret_too() {
        let env = [
            ("URL", "postgres://app:hunter2@db"),
            ("N", "1"),
            ("WORKERS", "10"),
        ];
        let env = Pairs::from(env.map(|(a, b)| (a.into(), b.into())));
        let found = SecretEnv::among(&env, &["hunter2".into(), "1".into()].into());
        assert_eq!(Vec::from_iter(found.values.keys()), ["N", "URL"]);
    }
}
