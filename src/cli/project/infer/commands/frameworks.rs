//! Recognises Django, FastAPI, Starlette, Flask, Dash, Streamlit, Gradio and MCP servers by the text of their entry modules.

use std::path::Path;

use super::{Command, Listens};
use crate::{
    model::ExposeProtocol,
    project::infer::{Sources, only, variable},
    terminal::error::CliError,
};

/// The files that are searched for an application, up to two directories deep.
const ENTRY_MODULES: &str = "main.py app.py api.py server.py asgi.py wsgi.py application.py index.py run.py __init__.py \
    __main__.py streamlit_app.py";

pub(super) const OTHER_DIRECTORIES: [&str; 6] = ["tests", "test", "examples", "docs", "scripts", "pages"];

/// The most files that are read.
pub(super) const MAX_CANDIDATES: usize = 500;

const HTTP_TRANSPORTS: [&str; 4] = ["streamable-http", "streamable_http", "\"http\"", "'http'"];

/// A command of the launcher that serves HTTP.
pub(super) fn web(kind: &str, args: &[&str]) -> Command {
    Command::launched(kind, args).serving(ExposeProtocol::Http, Listens::OnOption)
}

pub(super) fn imports(code: &str, package: &str) -> bool {
    code.lines().any(|line| {
        let mut words = line.split([' ', '.', ',']).filter(|word| !word.is_empty());
        matches!(words.next(), Some("import" | "from")) && words.next() == Some(package)
    })
}

pub(super) fn is_gradio(code: &str) -> bool {
    imports(code, "gradio") && code.contains(".launch(")
}

/// Whether importing a module gives its Dash application a layout. Some get theirs from another module, or in `__main__`.
fn is_complete_dash(code: &str) -> bool {
    variable(code, &["Dash"]).is_some_and(|name| code.contains(&format!("\n{name}.layout")))
}

pub(super) fn is_mcp(code: &str) -> bool {
    imports(code, "fastmcp") || code.contains("from mcp.server") || code.contains("import mcp.server")
}

/// The call of an application factory that needs no arguments.
fn factory(code: &str) -> Option<&'static str> {
    let (_, rest) = code.split_once("\ndef create_app(")?;
    let parameters = rest.split_once(')')?.0.split(',').map(str::trim);
    let mut required =
        parameters.filter(|one| !one.is_empty() && !one.starts_with('*') && !one.contains('='));
    required.next().is_none().then_some("create_app()")
}

/// `None` if the project uses no known framework.
pub(super) fn find(
    sources: &Sources<'_>,
    protocol: Option<ExposeProtocol>,
) -> Result<Option<Command>, CliError> {
    let recognise = |path: &Path| recognise(sources, path, protocol);
    if let Some(script) = &sources.location.script {
        return Ok(recognise(script));
    }
    if let Some(command) = django(sources)? {
        return Ok(Some(command));
    }
    let is_entry = |path: &Path| ENTRY_MODULES.split_whitespace().any(|name| path.ends_with(name));
    let modules = sources.own_files().filter(|path| {
        path.extension().is_some_and(|extension| extension == "py")
            && path.iter().count() <= if is_entry(path) { 3 } else { 1 }
            && !OTHER_DIRECTORIES.iter().any(|dir| path.starts_with(dir))
    });
    let modules: Vec<_> = modules.take(MAX_CANDIDATES).collect();
    let is_imported_by = |path: &Path, other: &Path| {
        let (module, code) = (
            sources.module(path),
            other.to_str().and_then(|other| sources.text(other)),
        );
        module
            .zip(code)
            .is_some_and(|(module, code)| imports(&code, module.split('.').next().unwrap_or_default()))
    };
    // A program may have an application on the side, as a bot with `keep_alive.py` or a worker with a dashboard has.
    let is_start = |path: &Path| match (path.iter().count(), sources.python_main()) {
        (1, _) if is_entry(path) => true,
        (1, main) => main.is_none() && !modules.iter().any(|other| is_imported_by(path, other)),
        (_, main) => main.is_none_or(|main| is_imported_by(path, Path::new(main))),
    };
    let found = modules.iter().filter_map(|path| Some((*path, recognise(path)?)));
    let mut found: Vec<_> = found.filter(|(path, _)| is_start(path)).collect();
    let rank = |path: &Path| {
        let is_for_servers = path.ends_with("wsgi.py") || path.ends_with("asgi.py");
        (
            path.iter().count(),
            !is_for_servers,
            !is_entry(path),
            path.ends_with("__init__.py"),
        )
    };
    let best = found.iter().map(|(path, _)| rank(path)).min();
    found.retain(|(path, _)| Some(rank(path)) == best);
    let named = found
        .into_iter()
        .map(|(path, command)| (path.display().to_string(), command));
    let found = only(named.collect(), "web applications")?;
    // The server behind a package's script may be in a module of any name.
    let behind_script = || {
        sources
            .only_script()
            .filter(|_| sources.mentions("\"mcp") || sources.mentions("\"fastmcp"))?;
        let modules = sources
            .own_files()
            .filter(|path| !OTHER_DIRECTORIES.iter().any(|dir| path.starts_with(dir)));
        let mut modules = modules
            .filter(|path| path.extension().is_some_and(|end| end == "py"))
            .take(MAX_CANDIDATES);
        modules.find_map(|path| mcp(sources, path, &sources.text(path.to_str()?)?, protocol))
    };
    Ok(found.or_else(behind_script))
}

fn django(sources: &Sources<'_>) -> Result<Option<Command>, CliError> {
    let is_project = |path: &&Path| {
        let dir = path.parent().and_then(Path::parent);
        path.ends_with("wsgi.py")
            && path.iter().count() <= 4
            && dir.is_some_and(|dir| sources.listing.has(dir.join("manage.py")))
    };
    let projects = sources.own_files().filter(is_project).filter_map(|path| {
        let (package, dir) = (
            path.parent()?.file_name()?.to_str()?,
            path.parent()?.parent()?.to_str()?,
        );
        let is_asgi = sources.listing.has(path.with_file_name("asgi.py"))
            && sources.mentions("uvicorn")
            && (sources.mentions("channels") || !sources.mentions("gunicorn"));
        let kind = if is_asgi { "asgi" } else { "wsgi" };
        let app = format!("{package}.{kind}:application");
        let args = [app.as_str(), "--dir", dir];
        let command = web(kind, &args[..if dir.is_empty() { 1 } else { 3 }]);
        Some((path.display().to_string(), command))
    });
    only(projects.collect(), "Django projects")
}

fn recognise(sources: &Sources<'_>, path: &Path, protocol: Option<ExposeProtocol>) -> Option<Command> {
    let (file, module) = (path.to_str()?, sources.module(path)?);
    let code = sources.text(file)?;
    let app = |kind: &str, name: &str| Some(web(kind, &[&format!("{module}:{name}")]));
    let sticky = |kind: &str| Command {
        needs_affinity: true,
        ..web(kind, &[file])
    };
    if protocol == Some(ExposeProtocol::McpStdio) {
        return mcp(sources, path, &code, protocol);
    }
    if let Some(name) = variable(&code, &["FastAPI", "Starlette"]) {
        return app("asgi", name);
    }
    if let Some(name) = variable(&code, &["streamable_http_app", "http_app"]) {
        return Some(app("asgi", name)?.serving(ExposeProtocol::Mcp, Listens::OnOption));
    }
    // Flask-SocketIO has a server of its own.
    if let Some(name) = variable(&code, &["Flask"]).filter(|_| !code.contains("SocketIO(")) {
        return app("wsgi", name);
    }
    let is_dash_server = |line: &str| line.starts_with("server = ") && line.contains(".server");
    if imports(&code, "dash")
        && code.lines().any(is_dash_server)
        && sources.mentions("gunicorn")
        && is_complete_dash(&code)
    {
        return app("wsgi", "server");
    }
    if is_gradio(&code) {
        return Some(sticky("gradio"));
    }
    if imports(&code, "streamlit") && !path.ends_with("__init__.py") {
        return Some(sticky("streamlit-app"));
    }
    let is_defined = code.contains("FastAPI(") || code.contains("Flask(");
    let built = variable(&code, &["create_app", "get_application", "make_app"]);
    if let Some(name) = built.or(factory(&code).filter(|_| is_defined)) {
        if code.contains("FastAPI(") || !is_defined && sources.mentions("fastapi") {
            return app("asgi", name);
        } else if is_defined || sources.mentions("flask") {
            return app("wsgi", name);
        }
    }
    mcp(sources, path, &code, protocol)
}

fn mcp(sources: &Sources<'_>, path: &Path, code: &str, protocol: Option<ExposeProtocol>) -> Option<Command> {
    let server = variable(code, &["FastMCP", "MCPServer"]);
    let runs = code.contains(".run(") || code.contains(".run_async(");
    if !is_mcp(code) || server.is_none() && !runs {
        return None;
    }
    let (file, module, script) = (path.to_str()?, sources.module(path)?, sources.only_script());
    let is_main = code.contains("__main__") || path.ends_with("__main__.py");
    let in_package = sources.listing.has(path.with_file_name("__init__.py")) && module.contains('.');
    let (target, words) = match &script {
        Some(script) => (script.as_str(), vec![script.as_str()]),
        None if in_package && is_main => (module.as_str(), vec!["python3", "-m", module.as_str()]),
        None => (file, vec!["python3", file]),
    };
    let selects_http = |line: &str| {
        (line.contains(".run") || line.trim_start().starts_with("transport="))
            && HTTP_TRANSPORTS.iter().any(|name| line.contains(name))
    };
    if protocol != Some(ExposeProtocol::McpStdio) && code.lines().any(selects_http) {
        return Some(Command::launched("mcp", &[target]).serving(ExposeProtocol::Mcp, Listens::OnOption));
    }
    let command = match server.filter(|_| !runs && script.is_none()) {
        Some(server) => Command::launched("mcp-stdio", &[&format!("{module}:{server}")]),
        None => Command::of(words.into_iter().map(str::to_owned).collect()),
    };
    Some(command.serving(ExposeProtocol::McpStdio, Listens::No))
}
