//! What a request's path names.

use std::{fmt::Display, str::FromStr};

use axum::http::Uri;

use crate::{Code, Problem};

/// The name or id in a path: the piece that follows `prefix`.
///
/// # Errors
/// `invalid_name` with the type's own words.
pub fn name_in<T>(uri: &Uri, prefix: &str) -> Result<T, Problem>
where
    T: FromStr,
    T::Err: Display,
{
    let rest = uri.path().strip_prefix(prefix).unwrap_or_default();
    let piece = rest.split('/').next().unwrap_or_default();
    let parsed = if piece.contains('%') {
        plain(piece)?.parse()
    } else {
        piece.parse()
    };
    parsed.map_err(|error| Problem::new(Code::InvalidName, format!("{error}")))
}

/// A piece of a path without its percent-encoding (RFC 3986, section 2.1).
fn plain(piece: &str) -> Result<String, Problem> {
    let mut bytes = Vec::with_capacity(piece.len());
    let mut rest = piece.as_bytes().iter();
    let digit = |byte: Option<&u8>| byte.and_then(|byte| char::from(*byte).to_digit(16));
    while let Some(byte) = rest.next() {
        let decoded = if *byte == b'%' {
            digit(rest.next())
                .zip(digit(rest.next()))
                .map(|(high, low)| high * 16 + low)
        } else {
            Some(u32::from(*byte))
        };
        bytes.extend(decoded.and_then(|decoded| u8::try_from(decoded).ok()));
        if decoded.is_none() {
            return Err(Problem::new(
                Code::InvalidName,
                "a `%` in the path is not followed by two hex digits",
            ));
        }
    }
    String::from_utf8(bytes).map_err(|_| Problem::new(Code::InvalidName, "the path is not valid UTF-8"))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::model::Name;

    #[test]
    fn names_are_taken_out_of_the_path() {
        let name = |uri: &str| {
            let name = name_in::<Name>(&uri.parse().unwrap(), "/api/v1/agents/");
            name.map(|name| name.to_string())
                .map_err(|problem| problem.code())
        };
        for good in [
            "/api/v1/agents/web-1",
            "/api/v1/agents/web-1/start?x=1",
            "/api/v1/agents/web%2d1",
            "/api/v1/agents/%77eb%2D1/stop",
        ] {
            assert_eq!(name(good).unwrap(), "web-1", "{good}");
        }
        for bad in ["", "%", "%2", "%zz", "%+1", "%ff", "..%2Fx", "%00", "A"] {
            assert_eq!(
                name(&format!("/api/v1/agents/{bad}")),
                Err(Code::InvalidName),
                "{bad}"
            );
        }
    }
}
