//! Puts the values of [`SecretVariable`]s into a spec that is sent to a runner, so runners of every release can start it.

use std::{collections::BTreeMap, sync::Arc};

use crate::{
    model::{AgentSpec, Injection, Name, SecretVariable},
    security::Keyring,
    state::State,
};

/// Stands for values that were deleted or overwritten, or that belong to another cluster.
const MISSING: &str = "quorate-values-of-the-environment-file";

/// The spec with its values. It is `None` while this manager has not received the key of one of the secrets.
pub(super) fn resolved(spec: &Arc<AgentSpec>, state: &State, keyring: &Keyring) -> Option<Arc<AgentSpec>> {
    let mut spec = spec.clone();
    for name in spec.env_secrets() {
        let mut values = BTreeMap::<String, String>::new();
        if let Some(secret) = state.secret(&name) {
            if !keyring.has_key_of(&secret.sealed) {
                return None;
            }
            let bytes = keyring.unseal(&name, &secret.sealed).unwrap_or_default();
            values = serde_json::from_slice(&bytes).unwrap_or_default();
        }
        fill(Arc::make_mut(&mut spec), &name, values);
    }
    Some(spec)
}

fn fill(spec: &mut AgentSpec, secret: &Name, mut values: BTreeMap<String, String>) {
    let mut is_complete = true;
    for (variable, text) in &mut spec.env {
        if SecretVariable::parse(text).is_some_and(|one| one.secret == *secret) {
            // The spec was validated without its values, and must still fit into a frame of the runner's session.
            match values
                .remove(variable)
                .filter(|value| SecretVariable::can_hold(value))
            {
                Some(value) => *text = value,
                None => is_complete = false,
            }
        }
    }
    // The process must not start with a reference for a value. A runner waits for a secret that does not exist, and reports its name.
    if !is_complete && let Ok(name) = MISSING.parse() {
        spec.secrets.push(Injection {
            name,
            env: None,
            on_change: None,
        });
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn a_variable_without_a_value_keeps_the_process_from_starting() {
        let secret = SecretVariable::secret_name(&"web".parse().unwrap(), 1).unwrap();
        let reference = SecretVariable::new(secret.clone(), "one").to_string();
        let fields = json!({"name": "web", "command": "true", "env": {"A": reference, "B": "plain"}});
        let stored: AgentSpec = serde_json::from_value(fields).unwrap();

        let mut spec = stored.clone();
        let values = [("A".into(), "one".into()), ("B".into(), "older".into())];
        fill(&mut spec, &secret, values.into());
        assert_eq!(json!(spec.env), json!({"A": "one", "B": "plain"}));
        assert_eq!(spec.inputs().count(), 0);

        for (variable, value) in [("B", "one".into()), ("A", "x".repeat(60_000)), ("A", "\0".into())] {
            let mut spec = stored.clone();
            fill(&mut spec, &secret, [(variable.into(), value)].into());
            assert_eq!(spec.inputs().count(), 1);
        }
    }
}
