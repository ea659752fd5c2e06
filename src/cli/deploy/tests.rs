//! The steps of a deployment that need no cluster: from a project and a command line to specs and notices.

use std::{ffi::OsStr, fs, os::unix::ffi::OsStrExt};

use clap::Parser;
use serde_json::Value;

use super::*;
use crate::{
    model::AgentSpec,
    project::{
        fixture::{assert_fails, project, tree},
        infer::commands,
    },
};

const APP: &str = "import fastapi\napi: FastAPI = fastapi.FastAPI(title='x')\n";

#[derive(Parser)]
struct Line {
    #[command(flatten)]
    args: DeployArgs,
}

/// The specs for a command line such as `shop --port 80`.
pub(super) fn specs_of(files: &[(&str, &str)], line: &str) -> Result<Vec<AgentSpec>, CliError> {
    let agents = plan_of(files, line)?.agents.into_iter();
    Ok(agents.map(|(draft, _)| draft.spec).collect())
}

pub(super) fn plan_of(files: &[(&str, &str)], line: &str) -> Result<Plan, CliError> {
    let args = Line::parse_from(["deploy"].into_iter().chain(line.split(' '))).args;
    let tree = tree(files);
    let project = project(&tree, args.path.to_str().unwrap())?;
    let (location, dir) = (&project.location, &project.code_dir()?);
    let listing = &project.code(dir)?;
    let overrides = Overrides {
        options: args.options(),
        source: None,
    };
    let drafts = specs::drafts(
        &project,
        &Sources {
            location,
            dir,
            listing,
        },
        None,
        &overrides,
    )?;
    let drafts = drafts.into_iter().map(|draft| (draft, None));
    Plan::of(drafts.collect(), &project.settings)
}

#[test]
fn bundled_files_that_docker_ignores_are_named() {
    let tree = tree(&[
        (
            ".dockerignore",
            "# private\n./data\n*.csv\n!keep.csv\nREADME.md\n",
        ),
        ("README.md", ""),
        ("data/a", ""),
        ("data/b", ""),
        ("keep.csv", ""),
        ("lib/nested.csv", ""),
        ("users.csv", ""),
    ]);
    let project = project(&tree, "shop").unwrap();
    let (location, dir) = (&project.location, &project.location.root);
    let listing = &project.code(dir).unwrap();
    let ignored = notices::ignored_by_docker(&Sources {
        location,
        dir,
        listing,
    });
    assert_eq!(json!(ignored), json!(["data", "users.csv"]));
}

#[test]
fn settings_that_a_platform_would_provide_are_named() {
    let files = [
        ("Procfile", "web: ./serve"),
        (
            "render.yaml",
            "services: [{type: web, startCommand: a, buildCommand: pip install . && ./seed, envVars: [{key: DATABASE_URL}, {key: PYTHON_VERSION}]}]",
        ),
    ];
    let (tree, listing) = (tree(&files), &Default::default());
    let location = &project(&tree, "shop").unwrap().location;
    let sources = Sources {
        location,
        dir: &location.root,
        listing,
    };
    let warnings = |line| {
        notices::missing_settings(&sources, &plan_of(&files, line).unwrap().agents[0].0, None).join("\n")
    };
    let bare = warnings("shop");
    assert!(bare.contains("lacks: DATABASE_URL;"), "{bare}");
    let rest = warnings("shop --env DATABASE_URL=postgres://db");
    assert!(rest.starts_with("render.yaml builds with `./seed`,"), "{rest}");
}

#[test]
fn only_the_build_steps_that_were_replaced_are_left_out_of_the_warning() {
    let skipped = |steps: &str, has_packages: bool, built_script| {
        let file = format!("services: [{{type: web, startCommand: a, buildCommand: '{steps}'}}]");
        let other = if has_packages {
            "package.json"
        } else {
            "requirements.txt"
        };
        let tree = tree(&[
            ("render.yaml", file.as_str()),
            (other, ""),
            ("node_modules/a.js", ""),
            (".gitignore", "node_modules"),
        ]);
        let project = project(&tree, "shop").unwrap();
        let (location, dir) = (&project.location, &project.location.root);
        let listing = &project.code(dir).unwrap();
        let sources = Sources {
            location,
            dir,
            listing,
        };
        commands::platforms::skipped_build_steps(&sources, built_script, true).unwrap_or_default()
    };
    let node = "npm ci --include=dev && npm run build";
    assert_eq!(skipped(node, true, Some("build")), "");
    assert_eq!(skipped(node, true, None), "npm run build");
    assert_eq!(
        skipped(&format!("pip install -r requirements.txt && {node}"), false, None),
        node
    );
    for steps in [
        "cd web && npm ci && npm run build",
        "npm run build:css",
        "playwright install",
        "pip install gunicorn",
    ] {
        assert_eq!(skipped(steps, true, Some("build")), steps);
    }
    assert_eq!(
        skipped(
            "python -m pip install -U pip; uv sync; python manage.py collectstatic --no-input",
            false,
            None
        ),
        ""
    );
}

#[test]
fn an_entry_point_runs_only_if_there_is_no_candidate() {
    let line = "shop --image app";
    assert!(specs_of(&[("notes.md", "")], line).unwrap()[0].command.is_empty());
    assert_fails(specs_of(&[("a.py", ""), ("b.py", "")], line), "several scripts");
}

#[test]
fn an_agent_replaces_the_shared_command_or_adds_arguments_to_it() {
    let file = "command = ['sh', 'a.sh']\nargs = ['-q']\n\
        agents = [{ name = 'a' }, { name = 'b', command = 'worker' }, { name = 'c', args = ['-v'] }]";
    let specs = specs_of(&[("quorate.toml", file), ("a.sh", "")], "shop").unwrap();
    let lines = specs
        .iter()
        .map(|spec| format!("{} {}", spec.command, spec.args.join(" ")));
    assert_eq!(Vec::from_iter(lines), ["sh a.sh -q", "worker ", "sh a.sh -v"]);
}

#[test]
fn a_script_whose_name_is_not_utf8_needs_a_command() {
    let tree = tree(&[("notes.txt", "")]);
    let path = tree.path().join("shop").join(OsStr::from_bytes(b"caf\xe9.py"));
    fs::write(&path, "").unwrap();
    let project = Project::read(Location::of(&path, None).unwrap()).unwrap();
    let (location, dir) = (&project.location, &project.location.root);
    let listing = &project.code(dir).unwrap();
    assert_fails(
        Sources {
            location,
            dir,
            listing,
        }
        .find_program(),
        "not UTF-8",
    );
}

#[test]
fn the_name_and_the_command_are_inferred() {
    let scripts = "[project]\nname = 'My_Tool'\nscripts = { tool = 'tool.cli:main' }";
    let node = r#"{"name": "@acme/web", "scripts": {"start": "node srv.js --fast"}}"#;
    let inline = "# /// script\n# [tool.quorate]\n# name = 'chat'\n# args = ['-v']\n# ///\n";
    let check = |files: &[(&str, &str)], line, expected: &str| {
        let spec = specs_of(files, line).unwrap().remove(0);
        assert_eq!(
            format!("{}: {} {}", spec.name, spec.command, spec.args.join(" ")),
            expected
        );
    };
    check(&[("main.py", ""), ("b.py", "")], "shop", "shop: python3 main.py");
    check(
        &[("main.py", ""), ("bot.py", "")],
        "shop/bot.py",
        "bot: python3 bot.py",
    );
    check(&[("bot.py", inline)], "shop/bot.py", "chat: python3 bot.py -v");
    check(&[("run.sh", ""), ("README", "")], "shop", "shop: sh run.sh");
    check(
        &[("dist/server", "")],
        "shop/dist -- ./server -v",
        "shop: ./server -v",
    );
    check(&[("package.json", node)], "shop", "acme-web: node srv.js --fast");
    check(&[("pyproject.toml", scripts)], "shop", "my-tool: tool ");
    let uvicorn = "shop: python3 .quorate/serve.py asgi web.main:api --port 81";
    check(&[("src/web/main.py", APP)], "shop --port 81", uvicorn);
}

#[test]
fn a_web_application_gets_a_port_and_a_health_check() {
    let spec = json!(specs_of(&[("src/web/app.py", APP)], "shop").unwrap()[0]);
    let env = json!({"PORT": "8000", "PYTHONPATH": "src", "PYTHONUNBUFFERED": "1"});
    assert_eq!((&spec["ports"], &spec["env"]), (&json!([8000]), &env));
    assert_eq!(
        (&spec["health"]["kind"], &spec["health"]["port"]),
        (&json!("tcp"), &json!(8000))
    );
    let spec = json!(specs_of(&[("app.py", APP)], "shop --set health=null").unwrap()[0]);
    assert_eq!(spec["health"], Value::Null);
}

#[test]
fn agents_share_the_top_level_fields_and_flags_override_both() {
    let file = "env = { A = '1', B = '1', C = '1' }\n\
        [[agents]]\nname = 'z'\ncommand = 'sh z.sh'\nenv = { B = '2', C = '2' }\n\
        [[agents]]\nname = 'a'\ncommand = 'sh a.sh'\n";
    let files = [("quorate.toml", file), ("a.sh", "")];
    let specs = specs_of(&files, "shop --env C=3").unwrap();
    assert_eq!(json!(specs[0].env), json!({"A": "1", "B": "2", "C": "3"}));
    assert_eq!(json!(specs[1].env), json!({"A": "1", "B": "1", "C": "3"}));
    assert_eq!(specs_of(&files, "shop --name a").unwrap().len(), 1);
    assert_fails(specs_of(&files, "shop --name b"), "has no agent b");
    for flags in ["-- true", "--port 80", "--expose http --host shop.example"] {
        assert_fails(
            specs_of(&files, &format!("shop {flags}")),
            "select the agent with --name",
        );
    }
}

#[test]
fn mistakes_in_a_project_are_named() {
    for (name, text, words) in [
        ("b.py", "", "several scripts (a.py, b.py)"),
        ("quorate.toml", "name = ", "quorate.toml is invalid"),
        (
            "quorate.toml",
            "command = 'x'\nreplcas = 2",
            "did you mean `replicas`?",
        ),
        ("quorate.toml", "build = 3", "a shell command, or a table"),
        (
            "quorate.toml",
            "build = { command = 'x', output = 'out' }",
            "did not create the directory out",
        ),
        ("quorate.toml", "include = ['../x']", "not a relative path inside"),
        ("quorate.toml", "include = ['x']", "matches nothing"),
        ("quorate.toml", "agents = [{}, {}]", "agent shop is defined twice"),
        (
            "pyproject.toml",
            "[tool.quorate]\nports = 'x'",
            "[tool.quorate] in pyproject.toml",
        ),
        (
            "package.json",
            r#"{"dependencies": {"a": "1"}}"#,
            "no node_modules",
        ),
        (".gitignore", "*", "has no files to deploy"),
    ] {
        assert_fails(specs_of(&[("a.py", ""), (name, text)], "shop"), words);
    }
}

#[test]
fn every_key_that_init_suggests_is_valid() {
    let text = init::template(
        &"shop".parse().unwrap(),
        Some(commands::Command::of_line("uvicorn main:api").into()),
    );
    let uncommented = text.lines().map(|line| match line.contains(" = ") {
        true => line.trim_start_matches("# "),
        false => line,
    });
    let text = uncommented.collect::<Vec<_>>().join("\n");
    let specs = specs_of(&[("quorate.toml", &text), ("dist/data/a.json", "")], "shop").unwrap();
    assert_eq!((specs[0].command.as_str(), specs[0].replicas), ("uvicorn", 2));
}
