//! Commands about engines.

use serde::{Deserialize, Serialize};

use crate::{ContainerId, EngineId, EngineState, EngineUrl, ManagerId, Name, command::Precondition};

/// A change of an engine.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub enum EngineCommand {
    /// Adds an engine to watch.
    Add {
        /// The id it gets.
        id: EngineId,
        /// Its name.
        name: Name,
        /// Where it is reached, from everywhere.
        url: EngineUrl,
    },
    /// Stops watching an engine; its containers stay registered.
    Remove {
        /// Which.
        id: EngineId,
        /// What must hold before.
        condition: Precondition,
    },
    /// What the watcher found.
    SetState {
        /// Which.
        id: EngineId,
        /// Whether it answers.
        state: EngineState,
        /// Why.
        reason: String,
    },
    /// It was reached for the first time and said which engine it is. From now on no other one is taken for it.
    Identify {
        /// Which.
        id: EngineId,
        /// The engine's own id.
        own_id: String,
    },
    /// Adds an engine to watch whose Unix socket is on one manager's machine.
    AddSocket {
        /// The id it gets.
        id: EngineId,
        /// Its name.
        name: Name,
        /// The socket there.
        url: EngineUrl,
        /// Which manager.
        manager: ManagerId,
    },
    /// A runner offers its machine's engine. Adds the engine under the runner's name, or updates its socket.
    Offer {
        /// The id that a new engine gets.
        id: EngineId,
        /// The runner's container.
        runner: ContainerId,
        /// The runner process, which must be the container's current one.
        boot: u64,
        /// The socket on the runner's machine.
        url: EngineUrl,
    },
}
