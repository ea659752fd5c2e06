//! Query parameters: each call names the ones it knows, and everything else is refused.

use std::str::FromStr;

use axum::{extract::Query, http::Uri};
use data_encoding::BASE64URL_NOPAD;

use crate::{
    Code, Problem,
    model::{Scope, Selector, nearest},
};

/// How many items a list has when nothing else is asked for.
pub const DEFAULT_LIMIT: usize = 100;
/// How many items a list has at most.
pub const MAX_LIMIT: usize = 1000;

/// The parameters of one request, each known and given once, and the namespaces that it is limited to.
#[derive(Debug, Default)]
pub struct Params(Vec<(String, String)>, Scope);

/// A parameter that is not what this call takes.
pub fn refused(detail: String) -> Problem {
    Problem::new(Code::InvalidParameter, detail)
}

fn shorten(text: &str) -> String {
    text.chars().take(80).collect()
}

impl Params {
    /// Takes the query apart.
    ///
    /// # Errors
    /// `invalid_parameter` for one that is not in `known`, or is given twice.
    pub fn of(uri: &Uri, known: &[&str]) -> Result<Self, Problem> {
        if uri.query().is_none_or(str::is_empty) {
            return Ok(Self::default());
        }
        let Query(pairs) = Query::<Vec<(String, String)>>::try_from_uri(uri)
            .map_err(|_| refused("the query is not of the form `name=value&name=value`".into()))?;
        for (i, (name, _)) in pairs.iter().enumerate() {
            if !known.contains(&name.as_str()) {
                return Err(refused(unknown(name, known)));
            }
            if pairs[..i].iter().any(|(earlier, _)| earlier == name) {
                return Err(refused(format!("`{name}` is given twice")));
            }
        }
        Ok(Self(pairs, Scope::default()))
    }

    /// Limits the request to a scope.
    pub fn within(self, scope: Scope) -> Self {
        Self(self.0, scope)
    }

    /// The namespaces that the request may read.
    pub fn scope(&self) -> &Scope {
        &self.1
    }

    /// The value of a parameter.
    pub fn get(&self, name: &str) -> Option<&str> {
        self.0.iter().find(|(n, _)| n == name).map(|(_, v)| v.as_str())
    }

    /// The value of a parameter as a number, a selector, …
    ///
    /// # Errors
    /// `invalid_parameter` naming what was expected.
    pub fn parse<T: FromStr>(&self, name: &str, expected: &str) -> Result<Option<T>, Problem> {
        let Some(text) = self.get(name) else {
            return Ok(None);
        };
        let parsed = text.parse();
        parsed
            .map(Some)
            .map_err(|_| refused(format!("`{name}={}` is not {expected}", shorten(text))))
    }

    /// Whether `name=true` is given.
    ///
    /// # Errors
    /// `invalid_parameter` for anything but `true` and `false`.
    pub fn flag(&self, name: &str) -> Result<bool, Problem> {
        Ok(self.parse(name, "`true` or `false`")?.unwrap_or(false))
    }
}

fn unknown(name: &str, known: &[&str]) -> String {
    let name = shorten(name);
    if known.is_empty() {
        return format!("this endpoint takes no query parameters, but `{name}` was given");
    }
    match nearest(&name, known.iter().copied()) {
        Some(near) => format!("unknown query parameter `{name}`; did you mean `{near}`?"),
        None => format!(
            "unknown query parameter `{name}`; valid parameters: {}",
            known.join(", ")
        ),
    }
}

/// Which part of a list is asked for.
#[derive(Debug, Default)]
pub struct Paging {
    /// At most so many items.
    pub limit: usize,
    /// Only items after this key.
    pub after: Option<String>,
    /// Only items whose labels match.
    pub selector: Selector,
}

impl Paging {
    /// Reads `limit`, `continue` and `selector`.
    ///
    /// # Errors
    /// `invalid_parameter`.
    pub fn of(params: &Params) -> Result<Self, Problem> {
        let limit = params
            .parse("limit", "a number from 1 to 1000")?
            .unwrap_or(DEFAULT_LIMIT);
        if !(1..=MAX_LIMIT).contains(&limit) {
            return Err(refused(format!(
                "`limit={limit}` is not a number from 1 to {MAX_LIMIT}"
            )));
        }
        let after = params.get("continue").map(read_continue).transpose()?;
        let selector = params.get("selector").unwrap_or_default().parse::<Selector>();
        Ok(Self {
            limit,
            after,
            selector: selector.map_err(|e| refused(e.to_string()))?,
        })
    }

    /// The key to go on after, typed.
    ///
    /// # Errors
    /// `invalid_parameter` when `continue` comes from another list.
    pub fn after<T: FromStr>(&self) -> Result<Option<T>, Problem> {
        let key = self.after.as_deref().map(str::parse).transpose();
        key.map_err(|_| foreign_continue())
    }
}

/// The version of the form of `continue`, so that a later form can tell it apart.
const CONTINUE_FORM: u8 = 1;

fn foreign_continue() -> Problem {
    refused("the `continue` token was not issued by this list: start again without it".into())
}

/// The opaque text that lets a list go on after `key`.
pub fn write_continue(key: &str) -> String {
    let mut bytes = vec![CONTINUE_FORM];
    bytes.extend_from_slice(key.as_bytes());
    BASE64URL_NOPAD.encode(&bytes)
}

fn read_continue(text: &str) -> Result<String, Problem> {
    let bytes = BASE64URL_NOPAD
        .decode(text.as_bytes())
        .map_err(|_| foreign_continue())?;
    match bytes.split_first() {
        Some((&CONTINUE_FORM, key)) => String::from_utf8(key.to_vec()).map_err(|_| foreign_continue()),
        _ => Err(foreign_continue()),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::model::{ContainerId, Name};

    const LIST: &[&str] = &["limit", "continue", "selector"];

    fn params(query: &str, known: &[&str]) -> Result<Params, Problem> {
        Params::of(&format!("/x?{query}").parse().unwrap(), known)
    }

    #[test]
    fn unknown_and_double_parameters_are_refused() {
        for bad in ["limits=1", "limit=1&limit=2", "x", "%zz=1&a=b"] {
            let error = params(bad, LIST).unwrap_err();
            assert_eq!(error.code(), Code::InvalidParameter, "{bad}");
        }
        assert!(params("", &[]).is_ok());
        assert!(unknown("limits", LIST).contains("`limit`"));
    }

    #[test]
    fn pages_are_bounded_and_their_tokens_survive() {
        let paging = |query: &str| Paging::of(&params(query, LIST).unwrap());
        assert_eq!(paging("").unwrap().limit, DEFAULT_LIMIT);
        for bad in [
            "limit=0",
            "limit=1001",
            "limit=a",
            "continue=!",
            "continue=",
            "continue=YWJj",
            "selector=a%20b",
        ] {
            assert!(paging(bad).is_err(), "{bad}");
        }
        let query = format!("limit=7&selector=zone%3Da&continue={}", write_continue("web-1"));
        let page = paging(&query).unwrap();
        assert_eq!(page.limit, 7);
        assert_eq!(page.after::<Name>().unwrap(), Some("web-1".parse().unwrap()));
        assert!(page.after::<ContainerId>().is_err());
    }
}
