//! Recognises Chainlit, Google's Agent Development Kit (ADK) and LangGraph, whose files only define what a server runs.
//!
//! A project with a main program of its own keeps that program.

use std::{collections::BTreeSet, path::Path};

use super::{
    Command,
    frameworks::{MAX_CANDIDATES, OTHER_DIRECTORIES, imports, web},
};
use crate::project::infer::{Sources, variable};

const LIBRARIES: &str = "langgraph langchain deepagents agents pydantic_ai crewai agno strands";
const CONSTRUCTORS: [&str; 5] = [
    "Agent",
    "StateGraph",
    "create_agent",
    "create_react_agent",
    "create_deep_agent",
];

/// The starts of top-level lines that run nothing.
const DECLARATIONS: [&str; 5] = ["import ", "from ", "def ", "async def ", "class "];

/// The starts of the names of functions that only set something up.
const SETUP_CALLS: &str =
    "add_ set_ create_ compile bind_tools init_chat_model load_dotenv getenv getLogger basicConfig";

/// The lines that start a top-level statement.
fn statements(code: &str) -> impl Iterator<Item = &str> {
    let lines = code.split("\"\"\"").step_by(2).flat_map(str::lines);
    lines.filter(|line| {
        line.starts_with(|first: char| first.is_alphabetic() || first == '_')
            && !DECLARATIONS.iter().any(|start| line.starts_with(start))
    })
}

/// Whether a statement has no block, and calls only constructors and setup functions.
fn is_setup(line: &str) -> bool {
    let is_block = matches!(
        line.split([' ', ':']).next(),
        Some("if" | "for" | "while" | "with" | "try")
    );
    !is_block
        && line.rsplit('(').skip(1).all(|before| {
            let name = before
                .rsplit(|one: char| !one.is_alphanumeric() && one != '_')
                .next()
                .unwrap_or_default();
            matches!(name, "" | "get")
                || name.starts_with(char::is_uppercase)
                || SETUP_CALLS.split(' ').any(|start| name.starts_with(start))
        })
}

/// Whether a file that a server could load is also written to be run.
fn runs_itself(code: &str) -> bool {
    let signs = ["__main__", "while ", ".run(", "main()"];
    imports(code, "quorate") || statements(code).any(|line| signs.iter().any(|sign| line.contains(sign)))
}

fn is_chainlit(code: &str) -> bool {
    imports(code, "chainlit")
        && code
            .lines()
            .any(|line| line.starts_with('@') && line.contains("on_"))
}

fn is_adk(code: &str) -> bool {
    code.contains("root_agent") && (code.contains("google.adk") || code.contains("from google import adk"))
}

/// Why a Python file is of no use as a script, and the next step. In doubt, it is a script.
pub(super) fn obstacle(sources: &Sources<'_>, file: &str) -> Option<(String, &'static str)> {
    let code = sources.text(file)?;
    let has_agent =
        LIBRARIES.split(' ').any(|name| imports(&code, name)) && variable(&code, &CONSTRUCTORS).is_some();
    let defines = has_agent || is_adk(&code) || is_chainlit(&code);
    (defines && !runs_itself(&code) && statements(&code).all(is_setup)).then(|| {
        (
            format!("{file} only defines an agent, so it would exit at once"),
            "add code that runs the agent, or a langgraph.json for a graph, or give a command after `--`",
        )
    })
}

/// `script` is the Python file that would run otherwise.
pub(super) fn find(sources: &Sources<'_>, script: Option<&str>) -> Option<Command> {
    if let Some(file) = script {
        let code = sources.text(file)?;
        if is_chainlit(&code) {
            return Some(chainlit(file));
        }
        // `uv init` leaves such a `main.py` behind.
        let is_placeholder =
            code.starts_with("def main():\n    print(\"Hello from ") && code.lines().count() <= 6;
        let is_served = is_adk(&code) || sources.manifest("langgraph.json").contains(&format!("{file}:"));
        let is_passive = !runs_itself(&code) && (is_served || statements(&code).all(is_setup));
        if !is_placeholder && !is_passive {
            return None;
        }
        if is_adk(&code) {
            return Some(adk_agent(sources, file));
        }
    }
    let files = sources.own_files().filter(|path| {
        (path.extension().is_some_and(|end| end == "py") || path.ends_with("root_agent.yaml"))
            && path.iter().count() <= 3
            && !OTHER_DIRECTORIES.iter().any(|dir| path.starts_with(dir))
    });
    let (mut chats, mut agents) = (Vec::new(), Vec::new());
    for file in files.filter_map(Path::to_str).take(MAX_CANDIDATES) {
        let (path, code) = (Path::new(file), sources.text(file).unwrap_or_default());
        let is_entry = path.ends_with("agent.py") || path.ends_with("__init__.py");
        let has_root = || is_adk(&code) || code.contains("root_agent") && sources.mentions("google-adk");
        if is_chainlit(&code) {
            chats.push(file);
        } else if path.ends_with("root_agent.yaml") || is_entry && has_root() {
            agents.push(path);
        }
    }
    match chats[..] {
        [file] => Some(chainlit(file)),
        _ => langgraph(sources).or_else(|| adk(sources, &agents)),
    }
}

/// These servers keep their sessions in one replica.
fn server(kind: &str, target: &str) -> Command {
    Command {
        needs_affinity: true,
        ..web(kind, &[target])
    }
}

fn chainlit(file: &str) -> Command {
    server("chainlit", file)
}

fn langgraph(sources: &Sources<'_>) -> Option<Command> {
    // Graphs in JavaScript have another server.
    if !sources.listing.has("langgraph.json") || !sources.has_python() {
        return None;
    }
    let has_server = sources.mentions("langgraph-cli") && sources.mentions("inmem");
    Some(Command {
        obstacle: (!has_server).then(|| {
            (
                "the project has a langgraph.json, but does not depend on `langgraph dev`, which would serve it".to_owned(),
                "add `langgraph-cli[inmem]` to its dependencies, or give another command after `--`",
            )
        }),
        ..server("langgraph", "langgraph.json")
    })
}

/// The project is one agent's folder. ADK names an agent after its folder, whose name the bundle does not keep.
fn adk_agent(sources: &Sources<'_>, file: &str) -> Command {
    let folder = sources
        .location
        .root
        .file_name()
        .unwrap_or_default()
        .to_string_lossy();
    let name = folder.replace(|one: char| !one.is_ascii_alphanumeric(), "_");
    let start = if name.starts_with(char::is_alphabetic) {
        ""
    } else {
        "agent_"
    };
    server("adk-agent", &format!("{start}{name}/{file}"))
}

/// Serves the agents that are nearest to the top, if one directory has them all. Deeper ones are their sub-agents.
fn adk(sources: &Sources<'_>, files: &[&Path]) -> Option<Command> {
    let top = files.iter().min_by_key(|path| path.iter().count())?;
    let depth = top.iter().count();
    if depth == 1 {
        return Some(adk_agent(sources, top.to_str()?));
    }
    let nearest = files.iter().filter(|path| path.iter().count() == depth);
    let parents: BTreeSet<_> = nearest
        .filter_map(|path| path.parent()?.parent()?.to_str())
        .collect();
    let parent = *parents.first().filter(|_| parents.len() == 1)?;
    Some(server("adk", if parent.is_empty() { "." } else { parent }))
}
