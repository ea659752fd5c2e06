//! Variables whose values are in a secret, so that a spec and the managers' log do not show them.
//!
//! The command line stores the values of environment files as one secret, a JSON object, and puts a [`SecretVariable`] in place of
//! each value in `env`. Such a secret is never changed, so every generation keeps its values. The managers put the values back when
//! they send a spec to a runner, and delete the secret once no generation refers to it.

use std::{collections::BTreeSet, fmt};

use crate::{AgentSpec, InputKey, Name, NameError, digest::Digest};

const PREFIX: &str = "quorate-secret:";

/// Separates the agent's name from a random number in the name of such a secret.
const INFIX: &str = ".quorate-env-";

/// The cluster version that has such variables.
pub const SECRET_ENV_SINCE: u16 = 5;

/// A reference to a variable's value, written as `quorate-secret:SECRET:CHECKSUM`.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct SecretVariable {
    pub secret: Name,
    /// Tells a later deploy whether the value has changed. Viewers do not see it, so they cannot test guesses against it.
    checksum: String,
}

impl SecretVariable {
    /// The same limit as for a value in a spec.
    pub const MAX_VALUE_BYTES: usize = 8 << 10;

    /// Whether a text is a valid value.
    pub fn can_hold(value: &str) -> bool {
        (1..=Self::MAX_VALUE_BYTES).contains(&value.len()) && !value.contains('\0')
    }

    pub fn new(secret: Name, value: &str) -> Self {
        let mut digest = Digest::default();
        digest.update(format!("{secret}\0{value}").as_bytes());
        let checksum = format!("{:.16}", digest.finish().id.to_string());
        Self { secret, checksum }
    }

    /// Parses a value of `env`. It is `None` for an ordinary value.
    pub fn parse(text: &str) -> Option<Self> {
        let (secret, checksum) = text.strip_prefix(PREFIX)?.split_once(':')?;
        Some(Self {
            secret: secret.parse().ok().filter(Self::is_secret_name)?,
            checksum: checksum.to_owned(),
        })
    }

    pub fn has_value(&self, value: &str) -> bool {
        *self == Self::new(self.secret.clone(), value)
    }

    /// The name of a new secret for an agent's variables. It is in the agent's namespace.
    pub fn secret_name(agent: &Name, random: u64) -> Result<Name, NameError> {
        let agent = format!("{:.34}", agent.as_str());
        format!("{}{INFIX}{random:016x}", agent.trim_end_matches(['-', '.', '_'])).parse()
    }

    /// Whether a secret was named by [`Self::secret_name`].
    pub fn is_secret_name(name: &Name) -> bool {
        let random = name.as_str().rsplit_once(INFIX).map(|(_, random)| random);
        random.is_some_and(|random| random.len() == 16 && u64::from_str_radix(random, 16).is_ok())
    }
}

impl fmt::Display for SecretVariable {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{PREFIX}{}:{}", self.secret, self.checksum)
    }
}

impl AgentSpec {
    /// The secrets that `env` refers to.
    pub fn env_secrets(&self) -> BTreeSet<Name> {
        let variables = self.env.values().filter_map(|value| SecretVariable::parse(value));
        variables.map(|variable| variable.secret).collect()
    }

    /// All configs and secrets that must exist for it to start.
    pub fn needed_inputs(&self) -> impl Iterator<Item = InputKey> {
        let named = self.inputs().map(|(key, _)| key);
        named.chain(self.env_secrets().into_iter().map(InputKey::Secret))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_reference_knows_its_value_and_does_not_show_it() {
        let longest = format!("shop-{}", "a-".repeat(28) + "aa").parse().unwrap();
        let secret = SecretVariable::secret_name(&longest, 7).unwrap();
        assert!(secret.as_str().starts_with("shop-"));
        let text = SecretVariable::new(secret, "hunter2").to_string();
        let parsed = SecretVariable::parse(&text).unwrap();
        assert!(parsed.has_value("hunter2") && !parsed.has_value("hunter3") && !text.contains("hunter2"));
        assert_eq!(SecretVariable::parse("quorate-secret:db-password:00"), None);
    }
}
