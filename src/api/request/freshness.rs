//! How fresh a read is to be, and the query parameters that reads have in common.

use std::str::FromStr;

use crate::{
    http::{
        Problem,
        params::{Params, refused},
    },
    model::Revision,
};

/// How fresh a read is to be.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub enum Consistency {
    /// Everything acknowledged anywhere before the request is in the answer.
    #[default]
    Linearizable,
    /// What this manager has, at once.
    Stale,
    /// What Redis has; what this manager has, where that can't be told, and then the answer says why.
    Cached,
}

impl FromStr for Consistency {
    type Err = ();

    fn from_str(text: &str) -> Result<Self, ()> {
        match text {
            "linearizable" => Ok(Self::Linearizable),
            "stale" => Ok(Self::Stale),
            "cached" => Ok(Self::Cached),
            _ => Err(()),
        }
    }
}

/// What every read may say about freshness.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct Freshness {
    /// `consistency`.
    pub consistency: Consistency,
    /// `min_revision`.
    pub min_revision: Option<Revision>,
}

/// The parameters of a single read.
pub const READ: &[&str] = &["consistency", "min_revision"];
/// The parameters of a list without labels.
pub const LIST: &[&str] = &["consistency", "min_revision", "limit", "continue"];
/// The parameters of a list of objects that namespaces own.
pub const NAMESPACED_LIST: &[&str] = &["consistency", "min_revision", "limit", "continue", "namespace"];
/// The parameters of a list with labels.
pub const LABELLED_LIST: &[&str] = &["consistency", "min_revision", "limit", "continue", "selector"];

impl Freshness {
    /// Reads `consistency` and `min_revision`.
    ///
    /// # Errors
    /// `invalid_parameter`.
    pub fn of(params: &Params) -> Result<Self, Problem> {
        Ok(Self {
            consistency: params
                .parse("consistency", "`linearizable`, `stale` or `cached`")?
                .unwrap_or_default(),
            min_revision: params.parse("min_revision", "a revision")?,
        })
    }
}

/// For what every manager tells of itself, which is local whatever is asked for.
///
/// # Errors
/// `invalid_parameter` for anything but `stale` and `cached`.
pub fn only_local(params: &Params) -> Result<(), Problem> {
    let asked: Option<Consistency> = params.parse("consistency", "`stale` or `cached`")?;
    if asked == Some(Consistency::Linearizable) {
        return Err(refused(
            "this endpoint always returns the responding manager's local view: omit `consistency`".into(),
        ));
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn freshness_is_read() {
        let fresh = Freshness::of(&read("consistency=stale&min_revision=9", READ).unwrap()).unwrap();
        assert_eq!(
            fresh,
            Freshness {
                consistency: Consistency::Stale,
                min_revision: Some(9)
            }
        );
        for bad in [
            "consistency=fresh",
            "consistency=",
            "min_revision=-1",
            "min_revision=x",
        ] {
            assert!(Freshness::of(&read(bad, READ).unwrap()).is_err(), "{bad}");
        }
    }

    fn read(query: &str, known: &[&str]) -> Result<Params, Problem> {
        Params::of(&format!("/x?{query}").parse().unwrap(), known)
    }
}
