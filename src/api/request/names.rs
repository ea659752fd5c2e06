//! From names, which people use, to ids, which commands carry.

use crate::{
    App,
    http::{Code, Problem},
    model::{Name, ObjectKind},
    state::State,
};

/// The raw part of a new object's id.
pub fn fresh_id() -> u64 {
    rand::random()
}

impl App {
    /// The id behind a name, as of now.
    ///
    /// A request with an idempotency key goes on with `nobody` when the name is unknown: it may
    /// repeat one that made the name unknown, and only apply knows that one's answer.
    ///
    /// # Errors
    /// `not_found`, or as `Consensus::read`.
    pub async fn resolve<I>(
        &self,
        kind: ObjectKind,
        name: &Name,
        keyed: bool,
        nobody: I,
        find: impl FnOnce(&State) -> Option<I>,
    ) -> Result<I, Problem> {
        let state = self.consensus().read().await?;
        match find(&state) {
            Some(id) => Ok(id),
            None if keyed => Ok(nobody),
            None => Err(absent(kind, name)),
        }
    }
}

/// There is none of this name.
pub fn absent(kind: ObjectKind, name: &Name) -> Problem {
    Problem::new(Code::NotFound, "").naming(kind, name)
}

/// The response for a namespace that does not exist, or is outside the caller's scope.
pub fn no_namespace(name: &str) -> Problem {
    let detail = format!("there is no namespace `{name}`: run `quorate namespace ls` to list them");
    Problem::new(Code::NotFound, detail)
}
