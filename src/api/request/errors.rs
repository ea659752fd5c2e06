//! What the rest of the program refuses, as problems: HTTP statuses are not known anywhere else.

use crate::{
    blobs::BlobError,
    command::Rejection,
    consensus::{MembershipError, ProposeError, ReadError},
    http::{Code, Problem},
    model::{Revision, SpecError, error_chain},
    session::OpenError,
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

impl From<OpenError> for Problem {
    fn from(error: OpenError) -> Self {
        let code = match &error {
            OpenError::NoSession => Code::NoSession,
            _ => Code::StreamFailed,
        };
        Self::new(code, error_chain(&error))
    }
}

impl From<BlobError> for Problem {
    fn from(error: BlobError) -> Self {
        let code = match &error {
            BlobError::Mismatch => Code::InvalidRequest,
            BlobError::NoRoom | BlobError::Io(_) => Code::NoRoom,
            BlobError::NoQuorum(_) => Code::NoQuorum,
            BlobError::Missing(_) => Code::BlobMissing,
        };
        Self::new(code, error_chain(&error))
    }
}

impl From<SpecError> for Problem {
    fn from(error: SpecError) -> Self {
        Self::new(Code::InvalidSpec, error.to_string())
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
