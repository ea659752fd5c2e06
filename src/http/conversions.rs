//! Converts the errors of commands, consensus and engines to error responses.

use crate::{
    Code, Problem,
    command::Rejection,
    errors::{
        consensus::{MembershipError, ProposeError, ReadError},
        engine::EngineCallError,
    },
    model::{Name, ObjectKind, Revision, SpecError},
};

/// A rejection without the object it speaks of; `write` adds it where there is one.
impl From<Rejection> for Problem {
    fn from(rejection: Rejection) -> Self {
        let code = match &rejection {
            Rejection::NotFound { .. } | Rejection::Missing(_) => Code::NotFound,
            Rejection::Exists { .. } => Code::AlreadyExists,
            Rejection::Condition { .. } => Code::PreconditionFailed,
            Rejection::Busy(_) => Code::Busy,
            Rejection::Refused(_) | Rejection::Forbidden(_) => Code::Forbidden,
            Rejection::Quota(_) => Code::QuotaExceeded,
            Rejection::KeyReused => Code::IdempotencyKeyReused,
        };
        let current: Option<Option<Revision>> = match &rejection {
            Rejection::Condition { current } => Some(*current),
            _ => None,
        };
        let problem = Self::new(code, rejection.to_string());
        match current {
            Some(version) => problem.with("current_version", version),
            None => problem,
        }
    }
}

impl From<ProposeError> for Problem {
    fn from(error: ProposeError) -> Self {
        let code = match &error {
            ProposeError::NotTaken(_) => Code::NoQuorum,
            ProposeError::Unknown(_) => Code::OutcomeUnknown,
            ProposeError::Overloaded => Code::Overloaded,
            ProposeError::Stopping => Code::Stopping,
            ProposeError::TooLarge { .. } => Code::TooLarge,
            ProposeError::NoRoom(_) => Code::NoRoom,
            ProposeError::NotFinalized { .. } => Code::NotFinalized,
        };
        Self::new(code, error.to_string())
    }
}

impl From<ReadError> for Problem {
    fn from(error: ReadError) -> Self {
        let code = match &error {
            ReadError::NoQuorum(_) => Code::NoQuorum,
            ReadError::Behind { .. } => Code::Behind,
            ReadError::Overloaded => Code::Overloaded,
            ReadError::Stopping => Code::Stopping,
        };
        Self::new(code, error.to_string())
    }
}

impl From<MembershipError> for Problem {
    fn from(error: MembershipError) -> Self {
        let code = match &error {
            MembershipError::Unknown(_) => Code::NotFound,
            MembershipError::QuorumAtRisk(_) => Code::QuorumAtRisk,
            MembershipError::InProgress => Code::ChangeInProgress,
            MembershipError::Unconfirmed(_) => Code::OutcomeUnknown,
            MembershipError::NotTaken(_) => Code::NoQuorum,
            MembershipError::Conflict(_) => Code::Busy,
            MembershipError::Invalid(_) => Code::InvalidRequest,
        };
        Self::new(code, error.to_string())
    }
}

impl From<EngineCallError> for Problem {
    fn from(error: EngineCallError) -> Self {
        let code = match &error {
            EngineCallError::Unreachable(_) => Code::EngineUnreachable,
            EngineCallError::NotFound(_) => Code::NotFound,
            EngineCallError::Exists(_) => Code::AlreadyExists,
            EngineCallError::Refused(_) => Code::Busy,
            EngineCallError::Invalid(_) => Code::InvalidRequest,
            EngineCallError::Failed(_) => Code::EngineFailed,
            EngineCallError::Unknown(_) => Code::OutcomeUnknown,
            EngineCallError::Overloaded => Code::Overloaded,
        };
        Self::new(code, error.to_string())
    }
}

impl From<SpecError> for Problem {
    fn from(error: SpecError) -> Self {
        Self::new(Code::InvalidSpec, error.to_string())
    }
}

impl Problem {
    /// Names the requested object in a `not_found` problem, whose command knew only an id.
    #[must_use]
    pub fn naming(self, kind: ObjectKind, name: &Name) -> Self {
        if self.is(Code::NotFound) {
            self.detail(format!("there is no {kind} `{name}`"))
        } else {
            self
        }
    }
}

#[cfg(test)]
mod tests {
    use axum::{http::header, response::IntoResponse};

    use super::*;

    #[test]
    fn a_write_whose_fate_is_unknown_says_so() {
        let problem = Problem::from(ProposeError::Unknown("the leader went away".into()));
        assert_eq!(problem.json()["outcome"], "unknown");
    }

    #[test]
    fn who_may_try_again_is_told_when() {
        for (error, retry) in [
            (Problem::from(ProposeError::NotTaken("x".into())), true),
            (Problem::from(ProposeError::Overloaded), true),
            (Problem::from(ReadError::NoQuorum("x".into())), true),
            (Problem::from(Rejection::KeyReused), false),
        ] {
            let response = error.into_response();
            assert_eq!(response.headers().contains_key(header::RETRY_AFTER), retry);
        }
    }

    #[test]
    fn changes_of_managers_say_whether_anything_happened() {
        for (error, status) in [
            (MembershipError::NotTaken("x".into()), 503),
            (MembershipError::Conflict("x".into()), 409),
            (MembershipError::Unconfirmed("x".into()), 504),
        ] {
            let problem = Problem::from(error);
            assert_eq!(problem.code().status().as_u16(), status);
            assert_eq!(problem.json().get("outcome").is_some(), status == 504);
        }
    }

    #[test]
    fn a_failed_condition_tells_the_version() {
        let json = Problem::from(Rejection::Condition { current: Some(7) }).json();
        assert_eq!(
            (&json["status"], &json["current_version"]),
            (&412.into(), &7.into())
        );
        let json = Problem::from(Rejection::Condition { current: None }).json();
        assert!(json["current_version"].is_null() && json.get("current_version").is_some());
    }
}
