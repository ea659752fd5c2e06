//! Serves the files of the dashboard at `/ui/`. They contain no data, and need no token.
//!
//! A release build embeds the folder `src/dashboard/`. A debug build reads it from the source tree on each request.

use axum::{
    body::Body,
    extract::{Request, State},
    http::{HeaderMap, StatusCode, header},
    response::{IntoResponse, Redirect, Response},
    routing::get,
};
use data_encoding::HEXLOWER;
use rust_embed::Embed;

use crate::{
    App, Routes,
    http::{Code, Problem, semantics::StaticFile},
};

#[derive(Embed)]
#[folder = "../dashboard/"]
struct Files;

const ROOT: &str = "/ui/";
const INDEX: &str = "index.html";
const HTML: &str = "text/html; charset=utf-8";

/// The policy without the other managers, which are appended to `connect-src`.
const POLICY: &str = "default-src 'none'; script-src 'self'; style-src 'self'; img-src 'self'; base-uri 'none'; \
    form-action 'none'; frame-ancestors 'none'; require-trusted-types-for 'script'; trusted-types 'none'; connect-src 'self'";

pub(crate) fn routes(routes: Routes) -> Routes {
    routes
        .route("/ui", get(async || Redirect::permanent(ROOT)))
        .route(ROOT, get(serve))
        .route("/ui/{*path}", get(serve))
}

/// Returns the file and content type for a path below `/ui/`.
///
/// Any path outside `js/`, `css/` and the top-level files is a view, whose last segment may be a name with dots. The configuration
/// of the linter and the type checker is not served.
fn resolve(path: &str) -> Option<(&str, &'static str)> {
    let folder = path.split_once('/').map(|(folder, _)| folder);
    let extension = path.rsplit_once('.').map(|(_, extension)| extension);
    let content_type = match (folder, extension) {
        (Some("js"), Some("js")) => "text/javascript; charset=utf-8",
        (Some("css"), Some("css")) => "text/css; charset=utf-8",
        (None | Some("css"), Some("svg")) => "image/svg+xml",
        (None, Some("png")) => "image/png",
        (None, Some("ico")) => "image/x-icon",
        (None, Some("html")) => HTML,
        (Some("js" | "css"), _) | (None, Some(_)) => return None,
        _ => return Some((INDEX, HTML)),
    };
    // A debug build passes the path to the file system.
    let is_plain = path.split('/').all(|segment| !segment.starts_with('.')) && !path.contains('\\');
    is_plain.then_some((path, content_type))
}

/// Returns the Content-Security-Policy that allows requests and WebSockets to these origins.
fn policy(origins: &[String]) -> String {
    // The syntax has no IPv6 addresses or underscores, and browsers report such a source as an error.
    let is_source = |origin: &&String| {
        let mut bytes = origin.bytes();
        bytes.all(|byte| byte.is_ascii_alphanumeric() || b":/.-".contains(&byte))
    };
    origins
        .iter()
        .filter(is_source)
        .fold(POLICY.to_owned(), |policy, origin| {
            format!("{policy} {origin} {}", origin.replacen("http", "ws", 1))
        })
}

/// Whether the browser's copy is current. A proxy that compresses the file marks its ETag as weak.
fn is_cached(headers: &HeaderMap, etag: &str) -> bool {
    let lists = headers.get_all(header::IF_NONE_MATCH).iter();
    let mut tags = lists
        .filter_map(|list| list.to_str().ok())
        .flat_map(|list| list.split(','));
    tags.any(|tag| tag.trim().trim_start_matches("W/") == etag)
}

async fn serve(State(app): State<App>, request: Request) -> Result<Response, Problem> {
    let missing = || Problem::new(Code::NoSuchPath, "the dashboard has no such file: open /ui/");
    let path = request.uri().path().strip_prefix(ROOT);
    let (name, content_type) = path.and_then(resolve).ok_or_else(missing)?;
    let file = Files::get(name).ok_or_else(missing)?;
    let etag = format!("\"{}\"", HEXLOWER.encode(&file.metadata.sha256_hash()[..16]));
    let (status, body) = if is_cached(request.headers(), &etag) {
        (StatusCode::NOT_MODIFIED, Body::empty())
    } else {
        (StatusCode::OK, Body::from(file.data))
    };
    // A 304 has the policy too, because the managers may have changed since the browser stored the page.
    let policy = policy(&app.manager_origins());
    let headers = [
        ("content-type", content_type),
        ("etag", etag.as_str()),
        ("content-security-policy", policy.as_str()),
        ("cross-origin-opener-policy", "same-origin"),
        ("cross-origin-resource-policy", "same-origin"),
        ("referrer-policy", "no-referrer"),
        ("x-content-type-options", "nosniff"),
    ];
    let mut response = (status, headers, body).into_response();
    response.extensions_mut().insert(StaticFile);
    Ok(response)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn paths_are_files_views_or_nothing() {
        let file = |path| resolve(path).map(|(file, _)| file);
        for own in ["js/main.js", "js/views/a.b.js", "css/base.css", "icon.svg", INDEX] {
            assert_eq!(file(own), Some(own));
        }
        for view in [
            "",
            "agents",
            "agents/web.js",
            "configs/a.json/history",
            "agents/../../Cargo.toml",
        ] {
            assert_eq!(file(view), Some(INDEX), "{view}");
        }
        for hidden in [
            "tsconfig.json",
            "eslint.config.js",
            "js/types.d.ts",
            "js/",
            "js/../eslint.config.js",
            "js/a\\..\\..\\eslint.config.js",
            "..\\src\\api\\cluster\\home.html",
        ] {
            assert_eq!(file(hidden), None, "{hidden}");
        }
    }

    #[test]
    fn the_policy_names_only_origins_that_it_can_express() {
        let origins = ["https://m1:7400", "https://[::1]:7400", "https://a; script-src *"].map(String::from);
        assert_eq!(
            policy(&origins),
            format!("{POLICY} https://m1:7400 wss://m1:7400")
        );
    }
}
