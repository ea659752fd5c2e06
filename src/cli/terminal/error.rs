//! The command line's errors, each with a message, a suggested next step and an exit code.

use crate::{
    client::{ClientError, types::mark_admin_advice},
    model::text::{escaped, escaped_lines, for_people},
};

/// The error of a failed command.
#[derive(Debug)]
pub struct CliError {
    what: String,
    next: Option<String>,
    /// The cluster that was contacted, if the user did not specify one.
    cluster: Option<String>,
    code: u8,
}

pub const FAILED: u8 = 1;
pub const USAGE: u8 = 2;
pub const NOT_FOUND: u8 = 3;
pub const CONFLICT: u8 = 4;
pub const UNAVAILABLE: u8 = 5;
pub const UNKNOWN: u8 = 6;
pub const UNAUTHORIZED: u8 = 7;

impl CliError {
    /// A command that can't be carried out as given.
    pub fn usage(what: impl Into<String>, next: impl Into<String>) -> Self {
        Self {
            what: what.into(),
            next: Some(next.into()),
            cluster: None,
            code: USAGE,
        }
    }

    /// Something on this machine that did not work.
    pub fn local(what: impl Into<String>, next: impl Into<String>) -> Self {
        Self {
            code: FAILED,
            ..Self::usage(what, next)
        }
    }

    /// An object that is not there.
    pub fn missing(what: impl Into<String>) -> Self {
        Self {
            what: what.into(),
            next: None,
            cluster: None,
            code: NOT_FOUND,
        }
    }

    /// The same error, with the exit code of a token that does not permit the operation.
    pub(crate) fn unauthorized(self) -> Self {
        Self {
            code: UNAUTHORIZED,
            ..self
        }
    }

    /// Why a `put` was refused. With `--create`, a condition that fails means that the object exists.
    pub fn of_put(error: ClientError, create: bool, object: &str) -> Self {
        if !create || error.status() != Some(412) {
            return error.into();
        }
        Self {
            code: CONFLICT,
            ..Self::usage(
                format!("{object} already exists, and was not changed"),
                "omit --create to replace its value",
            )
        }
    }

    /// Ends as a command did that ran elsewhere. It has said for itself what there is to say.
    pub fn exit(code: u8) -> Result<(), Self> {
        let silent = Self {
            what: String::new(),
            next: None,
            cluster: None,
            code,
        };
        (code == 0).then_some(()).ok_or(silent)
    }

    /// Says which cluster was asked, where nobody named one: it may not be the one that was meant.
    pub fn of_cluster(self, found: Option<String>) -> Self {
        Self {
            cluster: found,
            ..self
        }
    }

    /// With better advice than its own, if there is any.
    pub fn advised(self, next: Option<String>) -> Self {
        Self {
            next: next.map(|next| escaped(&next).into_owned()).or(self.next),
            ..self
        }
    }

    /// The advice with a note for a token of a namespace, if it needs one.
    pub(crate) fn scoped_advice(&self) -> Option<String> {
        let mut next = self.next.clone()?;
        mark_admin_advice(&mut next).then_some(next)
    }

    /// Says which command lists what there is, where an object was not found.
    pub fn listed_by(mut self, list: Option<&str>) -> Self {
        if self.code == NOT_FOUND && self.next.is_none() {
            self.next = list.map(|list| format!("run `quorate {list}` to list the existing ones"));
        }
        self
    }

    /// Whether the same would happen with any other object.
    pub fn is_of_all(&self) -> bool {
        matches!(self.code, UNAVAILABLE | UNKNOWN | UNAUTHORIZED)
    }

    /// This one, with an earlier failure of the same command told before it. The advice and the exit code are the last one's.
    pub fn after(mut self, earlier: Option<Self>) -> Self {
        if let Some(earlier) = earlier {
            self.what = format!("{}\nerror: {}", earlier.what, self.what);
        }
        self
    }

    /// The process's exit code.
    pub fn exit_code(&self) -> u8 {
        self.code
    }

    /// Drops the API's code `busy` from a conflict that waiting does not resolve.
    pub(crate) fn without_busy(mut self) -> Self {
        if let Some(detail) = self.what.strip_suffix(" (busy)") {
            self.what = detail.into();
        }
        self
    }

    /// Says it on standard error.
    pub fn print(&self) {
        if self.what.is_empty() {
            return;
        }
        eprintln!("error: {}", escaped_lines(&for_people(&self.what)));
        if let Some(next) = &self.next {
            eprintln!("  next: {next}");
        }
        if let Some(cluster) = &self.cluster {
            eprintln!("  cluster: {}", escaped(cluster));
        }
    }
}

impl From<ClientError> for CliError {
    fn from(error: ClientError) -> Self {
        let dangers = error.dangers();
        if !dangers.is_empty() {
            let details = Vec::from_iter(dangers.iter().map(|one| escaped(&one.detail)));
            let advice = Vec::from_iter(dangers.iter().map(|one| one.advice.as_str())).join("; ");
            let flags = Vec::from_iter(dangers.iter().map(|one| one.flag.as_str())).join(" ");
            let next = format!("nothing was changed; {advice}; or, to go ahead, pass {flags}");
            return Self {
                code: CONFLICT,
                ..Self::usage(details.join("\nerror: "), escaped(&next))
            };
        }
        let (code, next) = match &error {
            ClientError::Setup(_) => (
                USAGE,
                Some("see `quorate help` for --endpoint, --token, --ca, --context and --dir"),
            ),
            ClientError::Unavailable(_) => (
                UNAVAILABLE,
                Some(
                    "check that the managers are running and that --endpoint points to them; this request changed nothing",
                ),
            ),
            ClientError::Unknown(_) => (
                UNKNOWN,
                Some("check whether the change was applied before you try again"),
            ),
            ClientError::Answer(_) => (
                FAILED,
                Some("check that --endpoint points to the API of a Quorate manager of the same version"),
            ),
            ClientError::Refused(problem) => refused(problem.status, &problem.code),
        };
        Self {
            // Others wrote some of it, and none of it needs a second line.
            what: escaped(&error.to_string()).into_owned(),
            next: next.map(str::to_owned),
            cluster: None,
            code,
        }
    }
}

/// By status and code; no advice where the detail says all there is to say.
fn refused(status: u16, code: &str) -> (u8, Option<&'static str>) {
    match (status, code) {
        (401, _) => (
            UNAUTHORIZED,
            Some("pass a valid token with --token-file or QUORATE_TOKEN, or run `quorate login`"),
        ),
        (403, _) => (UNAUTHORIZED, None),
        (404, _) => (NOT_FOUND, None),
        (409, "already_exists") => (CONFLICT, Some("choose another name, or remove the old one first")),
        (409, "only_copy") => (
            CONFLICT,
            Some("start all managers and try again, or pass --force to accept the loss"),
        ),
        (410, _) => (
            FAILED,
            Some("pass the revision from this error to --after, or omit --after"),
        ),
        (412, _) => (
            CONFLICT,
            Some("read the object again, and retry with its current version"),
        ),
        (409, _) => (CONFLICT, None),
        (429 | 503, "no_quorum") => (
            UNAVAILABLE,
            Some(
                "start the missing managers, which are listed by `quorate cluster status` (or in a manager's log, if the cluster \
                 has not formed yet); see \"When the quorum is lost\" in docs/recovery.md",
            ),
        ),
        (502, "engine_unreachable") => (
            FAILED,
            Some("`quorate engine ls` shows the engine's connection state"),
        ),
        (502, _) => (FAILED, None),
        (503, "no_room") => (UNAVAILABLE, None),
        (429 | 503, _) => (UNAVAILABLE, Some("try again in a moment")),
        (504, _) => (
            UNKNOWN,
            Some("check whether the change was applied before you try again"),
        ),
        (400..=499, _) => (USAGE, None),
        _ => (FAILED, Some("see the manager's log for details")),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_advice_that_needs_an_admin_differs_for_a_scoped_token() {
        let advice = |status, code| CliError::local("x", refused(status, code).1.unwrap()).scoped_advice();
        for (status, code) in [(500, "internal"), (503, "no_quorum"), (502, "engine_unreachable")] {
            assert!(advice(status, code).unwrap().ends_with("ask an admin)"), "{code}");
        }
        assert_eq!(advice(401, "unauthenticated"), None);
    }

    #[test]
    fn exit_codes_are_as_documented() {
        for (status, code, expected) in [
            (400, "invalid_name", USAGE),
            (401, "unauthenticated", UNAUTHORIZED),
            (403, "forbidden", UNAUTHORIZED),
            (404, "not_found", NOT_FOUND),
            (409, "busy", CONFLICT),
            (412, "precondition_failed", CONFLICT),
            (413, "too_large", USAGE),
            (422, "invalid_spec", USAGE),
            (429, "overloaded", UNAVAILABLE),
            (500, "internal", FAILED),
            (503, "no_quorum", UNAVAILABLE),
            (503, "no_room", UNAVAILABLE),
            (504, "outcome_unknown", UNKNOWN),
        ] {
            assert_eq!(refused(status, code).0, expected, "{status} {code}");
        }
        let unknown = CliError::from(ClientError::Unknown("x".into()));
        assert_eq!(unknown.exit_code(), UNKNOWN);
        assert_eq!(
            CliError::from(ClientError::Unavailable("x".into())).exit_code(),
            UNAVAILABLE
        );
    }
}
