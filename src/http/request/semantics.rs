//! Rules of HTTP that apply to every route, and that hyper and axum leave to the application.

use axum::{
    extract::Request,
    http::{HeaderMap, HeaderValue, StatusCode, Version, header},
    response::Response,
};

use crate::{Code, Problem, proxy::Relayed};

/// Rejects a request that a proxy in front of this server could interpret differently (RFC 9112, section 3.2).
///
/// # Errors
/// `invalid_request`.
pub fn check_head(request: &Request) -> Result<(), Problem> {
    let count = |name| request.headers().get_all(name).iter().count();
    let detail = if count(header::AUTHORIZATION) > 1 {
        "the request has several `Authorization` headers: send one"
    } else if request.version() == Version::HTTP_11 && count(header::HOST) != 1 {
        "an HTTP/1.1 request needs exactly one `Host` header"
    } else {
        return Ok(());
    };
    Err(Problem::new(Code::InvalidRequest, detail))
}

/// Marks a response as a public file, which a browser may store and must revalidate.
#[derive(Debug, Clone, Copy)]
pub struct StaticFile;

/// Completes the headers of a response.
pub(crate) fn finish(response: &mut Response) {
    // axum gives every empty body a length of 0, and a cache would apply that to its stored copy (RFC 9110, section 8.6).
    if matches!(
        response.status(),
        StatusCode::NO_CONTENT | StatusCode::NOT_MODIFIED
    ) {
        response.headers_mut().remove(header::CONTENT_LENGTH);
    }
    // Tokens, configs and environments may be secret. An agent sets the caching of its own responses.
    if response.extensions().get::<Relayed>().is_none() {
        let is_public = response.extensions().get::<StaticFile>().is_some();
        let caching = HeaderValue::from_static(if is_public { "no-cache" } else { "no-store" });
        response.headers_mut().insert(header::CACHE_CONTROL, caching);
    }
}

/// Keeps a browser from running content that a user or an agent supplied as a page of this origin.
pub fn sandbox(headers: &mut HeaderMap) {
    let policy = HeaderValue::from_static("sandbox; default-src 'none'; frame-ancestors 'none'");
    headers.insert(header::CONTENT_SECURITY_POLICY, policy);
    headers.insert(
        header::X_CONTENT_TYPE_OPTIONS,
        HeaderValue::from_static("nosniff"),
    );
}

#[cfg(test)]
mod tests {
    use axum::body::Body;

    use super::*;

    #[test]
    fn an_ambiguous_head_is_rejected() {
        let accepts = |version, names: &[&str]| {
            let request = names
                .iter()
                .fold(Request::builder(), |request, name| request.header(*name, "x"));
            check_head(&request.version(version).body(Body::empty()).unwrap()).is_ok()
        };
        assert!(accepts(Version::HTTP_11, &["host", "authorization"]));
        assert!(accepts(Version::HTTP_10, &[]) && accepts(Version::HTTP_2, &[]));
        assert!(!accepts(Version::HTTP_11, &[]) && !accepts(Version::HTTP_11, &["host", "host"]));
        assert!(!accepts(Version::HTTP_2, &["authorization", "authorization"]));
    }
}
