//! The measures of agents.
//!
//! A replica is **assigned** when a runner has it in its list, which it gets only after the placement is committed. It
//! is **running** when a follower's API shows the runner's report. `deploy` and `recovery` remove their agents, so each
//! measure begins without any. `million` leaves its own, and is the last.
//!
//! | file | does |
//! |---|---|
//! | `options` | their flags |
//! | `calls`, `group` | calls of the API in great number; agents with many replicas |
//! | `deploy`, `recovery`, `million` | the measures |
//! | `probe`, `snapshot` | the API's latency beside a measure; a manager's snapshot as a file |
//! | `rows` | each measure as rows of the table |

pub mod calls;
pub mod deploy;
pub mod group;
pub mod million;
mod options;
mod probe;
pub mod recovery;
pub mod rows;
mod snapshot;

pub use self::options::AgentOptions;
