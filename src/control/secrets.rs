//! The control loop that deletes the secrets of environment files that no generation uses.

use std::{collections::BTreeMap, time::Duration};

use tokio::time::sleep;

use super::StateHandle;
use crate::{
    command::{Command, ControllerKind, Precondition, SecretCommand},
    model::{Name, Revision, SecretVariable, Timestamp},
    state::State,
};

const PERIOD: Duration = Duration::from_secs(30);

/// A secret is stored just before the spec that refers to it.
const GRACE: Duration = Duration::from_secs(120);

pub(super) async fn run<R: StateHandle>(replica: R) {
    loop {
        sleep(PERIOD).await;
        let unused = unused(&replica.state(), replica.wall());
        for (name, version) in unused {
            // Apply rejects this if an agent has begun to use the secret since.
            let condition = Precondition::Version(vec![version]);
            let delete = Command::Secret(SecretCommand::Delete { name, condition });
            if let Err(error) = replica.propose(ControllerKind::Forget, delete).await {
                tracing::warn!(%error, "the deletion of an unused secret was not confirmed");
                break;
            }
        }
    }
}

fn unused(state: &State, now: Timestamp) -> BTreeMap<Name, Revision> {
    let old = state.secrets(None).filter(|secret| {
        SecretVariable::is_secret_name(&secret.name) && now.since(secret.updated_at) >= GRACE
    });
    let mut unused: BTreeMap<_, _> = old.map(|secret| (secret.name.clone(), secret.version)).collect();
    for agent in state.agents(None) {
        if unused.is_empty() {
            break;
        }
        for spec in agent.history.iter().map(|past| &past.spec).chain([&agent.spec]) {
            for name in spec.env_secrets() {
                unused.remove(&name);
            }
        }
    }
    unused
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{
        command::{AgentCommand, AgentEdit, ClusterCommand},
        model::{AgentId, AgentSpec, Desired, Sealed},
        state::fixture::{StateFixture, spec},
    };

    #[test]
    fn a_secret_stays_while_it_is_new_or_any_generation_uses_it() {
        let mut bench = StateFixture::new();
        let (fingerprint, version) = ([1; 32], bench.state.authority().version);
        let trust = ClusterCommand::TrustCa { fingerprint, version };
        bench.apply(Command::Cluster(trust)).unwrap();
        let web: Name = "web".parse().unwrap();
        let [past, current, orphan] = [1, 2, 3].map(|n| SecretVariable::secret_name(&web, n).unwrap());
        for name in [&past, &current, &orphan, &web] {
            let put = SecretCommand::Put {
                name: name.clone(),
                sealed: Sealed {
                    key: fingerprint,
                    nonce: [0; 12],
                    bytes: vec![0; 32].into(),
                },
                condition: Precondition::Any,
            };
            bench.apply(Command::Secret(put)).unwrap();
        }
        let using = |secret: &Name| AgentSpec {
            env: [("KEY".into(), SecretVariable::new(secret.clone(), "").to_string())].into(),
            ..spec("web")
        };
        bench.deploy(1, |spec| *spec = using(&past)).unwrap();
        let update = AgentCommand::Change {
            id: AgentId(1),
            change: AgentEdit::Update(using(&current).into()),
            condition: Precondition::Any,
        };
        bench.apply(Command::Agent(update)).unwrap();
        let due = |bench: &StateFixture, after| {
            Vec::from_iter(unused(&bench.state, bench.state.now().after(after)).into_keys())
        };
        assert!(due(&bench, Duration::ZERO).is_empty());
        assert_eq!(due(&bench, GRACE), std::slice::from_ref(&orphan));

        let delete = SecretCommand::Delete {
            name: current.clone(),
            condition: Precondition::Any,
        };
        assert!(bench.apply(Command::Secret(delete)).is_err());
        bench.desire(1, Desired::Removed).unwrap();
        assert_eq!(due(&bench, GRACE), [past, current, orphan]);
    }
}
