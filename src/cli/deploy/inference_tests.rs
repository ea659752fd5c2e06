//! The commands that are inferred for the usual layouts of projects.

use serde_json::json;

use crate::{
    deploy::tests::{plan_of, specs_of},
    model::{AgentKind, AgentSpec},
    project::{drafts::notices::exposure_hint, fixture::assert_fails, infer::commands::Command},
};

type Files<'a> = &'a [(&'a str, &'a str)];

const FLASK: &str = "from flask import Flask\napp = Flask(__name__)\n";
const FASTAPI: &str = "from fastapi import FastAPI\napp = FastAPI()\n";
const STREAMLIT: &str = "import streamlit as st\n";
const GRADIO: &str = "import gradio as gr\ngr.Interface(str, 'text', 'text').launch()\n";
const MCP: &str = "from mcp.server.fastmcp import FastMCP\nmcp = FastMCP('x')\n";

fn line(spec: &AgentSpec) -> String {
    format!("{} {}", spec.command, spec.args.join(" ")).replace("python3 .quorate/serve.py", "SERVE")
}

#[test]
fn frameworks_are_recognised_in_their_usual_layouts() {
    let factory = "import flask\ndef create_app(config=None):\n    app = flask.Flask('x')\n";
    let (stdio, http) = (
        format!("{MCP}mcp.run()"),
        format!("{MCP}mcp.run(\n  transport='http')"),
    );
    let cases: &[(Files<'_>, &str)] = &[
        (&[("app.py", FLASK)], "SERVE wsgi app:app"),
        (&[("app.sh", "#!/usr/bin/env bash\n")], "bash app.sh"),
        (
            &[
                ("app.py", FLASK),
                ("railway.toml", "deploy.startCommand = 'gunicorn mysite.wsgi:app'"),
            ],
            "SERVE wsgi app:app",
        ),
        (
            &[("Procfile", "web: source setup.sh && ./serve")],
            "sh -c . ./setup.sh && exec ./serve",
        ),
        (
            &[
                ("main.py", FASTAPI),
                (
                    "railway.json",
                    r#"{"deploy": {"startCommand": "hypercorn main:app"}}"#,
                ),
            ],
            "hypercorn main:app",
        ),
        (
            &[
                ("app.py", FLASK),
                (
                    "render.yaml",
                    "services: [{type: worker, startCommand: a}, {type: web, startCommand: b c}]",
                ),
            ],
            "b c",
        ),
        (
            &[
                ("app.py", FLASK),
                (
                    "render.yaml",
                    "services: [{type: web, rootDir: api, startCommand: b}]",
                ),
            ],
            "SERVE wsgi app:app",
        ),
        (
            &[
                (
                    "pyproject.toml",
                    "[project]\ndependencies = [\"mcp\"]\nscripts.sum = 'sum:main'",
                ),
                ("sum/tools.py", &http),
            ],
            "SERVE mcp sum",
        ),
        (
            &[
                (
                    "app.py",
                    "import dash\napp = dash.Dash()\nserver = app.server\napp.layout = []",
                ),
                ("requirements.txt", "gunicorn"),
            ],
            "SERVE wsgi app:server",
        ),
        (&[("hello.py", FLASK), ("models.py", "")], "SERVE wsgi hello:app"),
        (&[("blog/__init__.py", factory)], "SERVE wsgi blog:create_app()"),
        (
            &[
                ("blog/__init__.py", factory),
                ("wsgi.py", "site = create_app('x')"),
                ("Pipfile", "Flask = '*'"),
            ],
            "SERVE wsgi wsgi:site",
        ),
        (
            &[("main.py", "from blog import app"), ("blog/__init__.py", FLASK)],
            "SERVE wsgi blog:app",
        ),
        (
            &[("main.py", "import keep_alive"), ("keep_alive.py", FLASK)],
            "python3 main.py",
        ),
        (
            &[("main.py", ""), ("dashboard/app.py", STREAMLIT)],
            "python3 main.py",
        ),
        (&[("src/api/__init__.py", FASTAPI)], "SERVE asgi api:app"),
        (
            &[("manage.py", ""), ("site/wsgi.py", ""), ("site/asgi.py", "")],
            "SERVE wsgi site.wsgi:application",
        ),
        (
            &[
                ("a/manage.py", ""),
                ("a/b/wsgi.py", ""),
                ("a/b/asgi.py", ""),
                ("requirements.txt", "uvicorn"),
            ],
            "SERVE asgi b.asgi:application --dir a",
        ),
        (
            &[
                ("Home.py", "import streamlit\nimport ui"),
                ("ui.py", STREAMLIT),
                ("pages/app.py", STREAMLIT),
            ],
            "SERVE streamlit-app Home.py",
        ),
        (&[("app.py", GRADIO)], "SERVE gradio app.py"),
        (
            &[("server.py", MCP), ("tools.py", "")],
            "SERVE mcp-stdio server:mcp",
        ),
        (&[("server.py", &stdio), ("tools.py", "")], "python3 server.py"),
        (&[("src/server.py", &http)], "SERVE mcp src/server.py"),
    ];
    for (files, expected) in cases {
        let spec = specs_of(files, "shop --expose http").unwrap().remove(0);
        assert_eq!((line(&spec).as_str(), spec.ports.len()), (*expected, 0));
    }
    assert_fails(
        specs_of(&[("a.py", FLASK), ("b.py", FLASK)], "shop"),
        "several web applications (a.py, b.py)",
    );
    let job = specs_of(
        &[("app.py", FLASK), ("Procfile", "web: x")],
        "shop --set kind=job",
    )
    .unwrap();
    assert_eq!(line(&job[0]), "python3 app.py");
}

#[test]
fn a_line_gets_a_shell_only_if_it_needs_one() {
    for (text, expected) in [
        ("poetry run python 'my bot.py'", json!(["python3", "my bot.py"])),
        ("exec node a.js", json!(["node", "a.js"])),
        (
            "A=1 serve $PORT 2>&1",
            json!(["sh", "-c", "A=1 exec serve $PORT 2>&1"]),
        ),
        (
            "python a && echo 'x; python y'",
            json!(["sh", "-c", "python3 a && exec echo 'x; python y'"]),
        ),
        ("a & b & wait", json!(["sh", "-c", "a & b & wait"])),
        ("while a; do b; done", json!(["sh", "-c", "while a; do b; done"])),
        ("echo 'open", json!(["sh", "-c", "echo 'open"])),
    ] {
        assert_eq!(json!(Command::of_line(text).words), expected);
    }
}

#[test]
fn a_procfile_gives_agents_and_a_release_job() {
    let procfile = "# x\r\nworker: python old.py\r\nworker: python work.py\r\nreset: python drop.py\r\n\
        web: cd site && gunicorn site.wsgi\r\nrelease: python migrate.py\r\n";
    let flags = "shop --expose http --replicas 3 --secret db=DB --state-dir";
    let plan = plan_of(&[("Procfile", procfile), ("app.py", FLASK)], flags).unwrap();
    let [(web, _), (worker, _)] = &plan.agents[..] else {
        panic!("{:?}", plan.agents)
    };
    let served = r#"sh -c cd site && exec python3 "$QUORATE_CODE_DIR/.quorate/serve.py" gunicorn site.wsgi"#;
    assert_eq!(line(&web.spec), served);
    assert_eq!(web.commands.as_ref().unwrap().skipped, ["reset"]);
    let (worker, job) = (&worker.spec, plan.release.unwrap().0.job);
    assert_eq!(
        (worker.name.as_str(), line(worker).as_str()),
        ("shop-worker", "python3 work.py")
    );
    assert_eq!(
        (worker.replicas, &worker.expose, worker.checkpoint),
        (1, &None, None)
    );
    assert_eq!(
        (job.kind, &job.secrets, &worker.secrets),
        (AgentKind::Job, &web.spec.secrets, &web.spec.secrets)
    );

    let with = |settings| plan_of(&[("Procfile", procfile), ("quorate.toml", settings)], "shop");
    let plan = with("processes = ['reset']\nrelease = ''").unwrap();
    assert_eq!(
        (plan.agents[1].0.spec.name.as_str(), plan.release.is_none()),
        ("shop-reset", true)
    );
    assert_eq!(with("command = 'own'").unwrap().agents.len(), 1);
    assert_fails(
        with("processes = ['clock']"),
        "not a process type of the Procfile",
    );
    let bot = specs_of(&[("Procfile", "worker: python bot.py")], "shop").unwrap();
    assert_eq!((bot[0].name.as_str(), bot[0].ports.len()), ("shop", 0));
}

#[test]
fn a_web_process_gets_the_port_that_it_will_listen_on() {
    for (procfile, flags, ports) in [
        ("web: serve $PORT", "shop", json!([8000])),
        ("web: serve $PORT", "shop --expose http", json!([])),
        (
            "web: serve $PORT",
            "shop --expose http --env PORT=81",
            json!([81]),
        ),
        (
            "web: gunicorn -b 0.0.0.0:5000 a:b",
            "shop --expose http",
            json!([5000]),
        ),
        (
            "web: uvicorn a:b --port=${PORT:-5000}",
            "shop --expose http",
            json!([]),
        ),
    ] {
        assert_eq!(
            json!(specs_of(&[("Procfile", procfile)], flags).unwrap()[0].ports),
            ports
        );
    }
}

#[test]
fn a_start_script_runs_without_npm() {
    let start = |scripts, more: Files<'_>| {
        let manifest = json!({"scripts": scripts}).to_string();
        let files = [&[("package.json", manifest.as_str())], more].concat();
        specs_of(&files, "shop").map(|specs| line(&specs[0]))
    };
    let next = [("node_modules/.bin/next", "")];
    assert_eq!(
        start(json!({"start": "next start"}), &next).unwrap(),
        "node_modules/.bin/next start"
    );
    assert_eq!(
        start(
            json!({"prestart": "node a.js", "start": "next start -p $PORT"}),
            &next
        )
        .unwrap(),
        r#"sh -c PATH="$PWD/node_modules/.bin:$PATH"; node a.js && exec next start -p $PORT"#
    );
    assert_fails(
        start(json!({"start": "node dist/a.js", "build": "tsc"}), &[]),
        "npm run build",
    );
}

#[test]
fn the_hint_names_the_protocol_and_some_frameworks_get_affinity() {
    let express = "require('express')().listen(process.env.PORT)";
    for (file, code, flag, affinity) in [
        ("app.py", FLASK, "http", json!(null)),
        ("app.py", STREAMLIT, "http", json!("cookie")),
        ("app.py", GRADIO, "http", json!("cookie")),
        (
            "Procfile",
            "web: sh setup.sh && streamlit run a.py",
            "http",
            json!("cookie"),
        ),
        ("app.py", MCP, "mcp-stdio", json!(null)),
        ("index.js", express, "http", json!(null)),
    ] {
        let draft = |flags: &str| plan_of(&[(file, code)], flags).unwrap().agents.remove(0).0;
        let hint = exposure_hint(&draft("shop")).unwrap();
        assert!(hint.ends_with(&format!("`--expose {flag}`")), "{hint}");
        let exposed = draft(&format!("shop --expose {flag}"));
        assert_eq!(
            (exposure_hint(&exposed), &json!(exposed.spec.expose)["affinity"]),
            (None, &affinity)
        );
    }
}

#[test]
fn a_working_directory_rules_out_the_launcher() {
    let inferred = |code, flags| {
        let flags = format!("shop --set working_dir=/srv{flags}");
        line(&specs_of(&[("app.py", code)], &flags).unwrap()[0])
    };
    assert_eq!(inferred(FLASK, ""), "python3 app.py");
    assert!(inferred(FASTAPI, "").contains(r#"--host "${QUORATE_LISTEN_HOST:-127.0.0.1}" --port 8000"#));
    assert!(inferred(FASTAPI, " --expose http").contains("--uds"));
}

#[test]
fn a_port_in_the_configuration_of_gunicorn_is_used() {
    for (options, bind, port) in [
        ("-c web.py", "bind = '0.0.0.0:8080'", 8080),
        ("--config=./web.py", "bind = ['[::]:8080']", 8080),
        ("-c web.py", "bind = os.getenv('BIND', '0.0.0.0:8080')", 8000),
        ("-c web.py -b :$PORT", "bind = '0.0.0.0:8080'", 8000),
    ] {
        let line = format!("web: gunicorn {options} app:app");
        let specs = specs_of(&[("Procfile", &line), ("web.py", bind)], "shop").unwrap();
        assert_eq!(specs[0].ports, [port], "{options} {bind}");
    }
}

#[test]
fn render_yaml_gives_variables_and_a_release_job() {
    let file = "services: [{type: web, startCommand: ./serve, preDeployCommand: ./migrate, \
        envVars: [{key: VERSION, value: 1.10}, {key: MODE, value: slow}, {key: KEY, value: weak}, {key: PORT, value: 1}]}]";
    let plan = plan_of(
        &[("render.yaml", file)],
        "shop --expose http --env MODE=fast --secret key=KEY",
    )
    .unwrap();
    assert_eq!(
        serde_json::to_string(&plan.agents[0].0.spec.env).unwrap(),
        r#"{"MODE":"fast","VERSION":"1.10"}"#
    );
    assert!(line(&plan.release.unwrap().0.job).ends_with(" ./migrate"));
}

#[test]
fn a_release_script_fails_with_any_of_its_lines() {
    for (script, succeeds) in [
        ("false\ntrue", false),
        ("false && true\ntrue", false),
        ("false &&\n  true\ntrue", false),
        ("true\nfalse || true\n[ -e /absent ] && false\ntrue\n", true),
        ("if false &&\n  true\nthen false\nfi", true),
    ] {
        let service = json!({"type": "web", "startCommand": "a", "preDeployCommand": script});
        for files in [
            [("render.yaml", json!({"services": [service]}).to_string())],
            [(
                "quorate.toml",
                format!("command = 'a'\nrelease = {}", json!(script)),
            )],
        ] {
            let files = [(files[0].0, files[0].1.as_str()), ("a", "")];
            let job = plan_of(&files, "shop").unwrap().release.unwrap().0.job;
            let dir = tempfile::tempdir().unwrap();
            let ran = std::process::Command::new(job.command)
                .args(job.args)
                .current_dir(&dir)
                .output();
            assert_eq!(ran.unwrap().status.success(), succeeds, "{files:?}");
        }
    }
}

const CHAINLIT: &str = "import chainlit as cl\n@cl.on_message\nasync def reply(message): ...\n";
const ADK: &str = "from google.adk.agents import Agent\nroot_agent = Agent(name='a')\n";
const GRAPH: &str = "from langgraph.graph import StateGraph\nb = StateGraph(dict)\ngraph = b.compile()\n";

#[test]
fn agent_frameworks_start_with_their_own_servers() {
    let cases: &[(Files<'_>, &str)] = &[
        (&[("app.py", CHAINLIT)], "SERVE chainlit app.py"),
        (
            &[("chat.py", CHAINLIT), ("agent.py", GRAPH)],
            "SERVE chainlit chat.py",
        ),
        (
            &[("agent.py", ADK), ("__init__.py", "")],
            "SERVE adk-agent shop/agent.py",
        ),
        (&[("a/agent.py", ADK), ("a/b/agent.py", ADK)], "SERVE adk ."),
        (&[("agents/a/agent.py", ADK)], "SERVE adk agents"),
        (&[("a/agent.py", ADK), ("main.py", "work()")], "python3 main.py"),
        (&[("a/agent.py", ADK), ("main.py", FLASK)], "SERVE wsgi main:app"),
        (
            &[("agent.py", GRAPH), ("langgraph.json", "{}")],
            "SERVE langgraph langgraph.json",
        ),
    ];
    for (files, expected) in cases {
        assert_eq!(
            line(&specs_of(files, "shop --expose http").unwrap()[0]),
            *expected
        );
    }
}

#[test]
fn a_file_that_only_defines_an_agent_is_not_a_script() {
    for (rest, is_script) in [
        ("", false),
        ("answer = graph.invoke({})", true),
        ("while True:\n    work()", true),
        ("if __name__ == '__main__':\n    work()", true),
    ] {
        let code = format!("{GRAPH}{rest}");
        let draft = plan_of(&[("agent.py", &code)], "shop")
            .unwrap()
            .agents
            .remove(0)
            .0;
        assert_eq!(
            draft.commands.unwrap().main.obstacle.is_none(),
            is_script,
            "{rest}"
        );
    }
}
