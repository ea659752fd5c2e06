//! When a Dockerfile is used, and what its image adds to a spec.

use std::fs;

use clap::Parser;
use serde_json::{Value, json};

use super::DeployArgs;
use crate::{
    CliError,
    model::AgentSpec,
    project::{
        directory::{
            Location, Project,
            recipe::{DOCKERFILE, Recipe},
        },
        dockerfile::{Plan, config::ImageConfig, layers},
        fixture::assert_fails,
    },
};

#[derive(Parser)]
struct Line {
    #[command(flatten)]
    args: DeployArgs,
}

/// The plan for a project `shop` with a Dockerfile and these files.
fn plan(files: &[(&str, &str)], flags: &str) -> Result<Option<Plan>, CliError> {
    plan_over(files, flags, None)
}

/// As [`plan`], if the agent may exist. A project whose only file is `none` has no Dockerfile.
fn plan_over(files: &[(&str, &str)], flags: &str, current: Option<&Value>) -> Result<Option<Plan>, CliError> {
    let args = Line::parse_from(["deploy"].into_iter().chain(flags.split_whitespace())).args;
    let dir = tempfile::tempdir().unwrap();
    let root = dir.path().join("shop");
    fs::create_dir(&root).unwrap();
    for (name, text) in files.iter().chain(&[(DOCKERFILE, "")]) {
        fs::write(root.join(name), text).unwrap();
    }
    if files == [("none", "")] {
        fs::remove_file(root.join(DOCKERFILE)).unwrap();
    }
    let mut project = Project::read(Location::of(&root, None)?)?;
    project.existing.extend(
        current.map(|spec| std::sync::Arc::new(serde_json::from_value::<AgentSpec>(spec.clone()).unwrap())),
    );
    Plan::of(args.options(), &project)
}

fn spec(flags: &str, image: Value) -> Result<AgentSpec, CliError> {
    let mut draft = plan(&[], flags)?.unwrap().drafts.remove(0);
    ImageConfig::parse(image, 0)?.complete(&mut draft)?;
    Ok(draft.spec)
}

#[test]
fn a_project_that_runs_without_its_dockerfile_needs_to_ask_for_it() {
    let (go, python, file) = (("main.go", ""), ("main.py", ""), "quorate.toml");
    let several = "[[agents]]\nname = 'web'\n[[agents]]\nname = 'work'\ncommand = 'work'";
    // `Some(true)` leaves the Dockerfile unused.
    for (files, flags, expected) in [
        (vec![go], "", Some(false)),
        (vec![go, (file, several)], "", Some(false)),
        (vec![go], "-- ./server", Some(true)),
        (vec![go, (file, "command = './server'")], "", Some(true)),
        (vec![python], "", Some(true)),
        (vec![python], "--dockerfile", Some(false)),
        (vec![python, (file, "dockerfile = true")], "", Some(false)),
        (vec![go], "--no-dockerfile", None),
        (vec![go], "--image app", None),
        (vec![go, (file, "image = 'app'")], "", None),
        (vec![go, (file, "dockerfile = false")], "", None),
        (vec![go, (file, "dockerfile = true")], "--image app", None),
    ] {
        let found = plan(&files, flags).unwrap().map(|plan| plan.is_optional);
        assert_eq!(found, expected, "{files:?} {flags}");
    }
}

#[test]
fn an_existing_agent_keeps_its_kind_of_deployment_and_its_dockerfile() {
    let id = "0".repeat(64);
    let bundled = json!({"name": "shop", "command": "sh", "bundles": {"code": id}});
    let mut built =
        json!({"name": "shop", "image": "upload.invalid/shop", "image_upload": {"config": id, "layers": []}});
    let file = |files: &[(&str, &str)], flags, current: &Value| {
        let plan = plan_over(files, flags, Some(current)).unwrap();
        plan.filter(|plan| !plan.is_optional)
            .map(|plan| plan.recipe.file.display().to_string())
    };
    let procfile = [("Procfile", "web: ./serve")];
    assert_eq!(file(&procfile, "", &bundled), None);
    assert_eq!(file(&procfile, "--dockerfile", &bundled).unwrap(), DOCKERFILE);
    assert_eq!(file(&[("main.py", "")], "", &built).unwrap(), DOCKERFILE);
    assert_eq!(file(&procfile, "--no-dockerfile", &built), None);
    assert_fails(
        plan_over(&[("none", "")], "", Some(&built)),
        "--no-dockerfile to switch",
    );

    built["last_deploy"] = json!({"options": {"dockerfile": "prod"}});
    assert_eq!(file(&[("prod", "")], "", &built).unwrap(), "prod");
    assert_eq!(
        file(&[("prod", "")], "--unset dockerfile", &built).unwrap(),
        DOCKERFILE
    );
    built["last_deploy"]["options"]["dockerfile"] = json!("../shop/prod");
    assert_eq!(file(&[("prod", "")], "", &built).unwrap(), DOCKERFILE);
}

#[test]
fn a_flag_replaces_only_the_file_of_the_setting() {
    let setting = "dockerfile = { file = 'a', target = 'prod', args = { A = '1' } }";
    let found = plan(&[("quorate.toml", setting), ("b", "")], "--dockerfile=b");
    let expected = Recipe {
        file: "b".into(),
        target: Some("prod".into()),
        platform: None,
        args: [("A".into(), "1".into())].into(),
    };
    assert_eq!(found.unwrap().unwrap().recipe, expected);
}

#[test]
fn bad_input_is_named() {
    let with = |setting| plan(&[("quorate.toml", setting)], "");
    assert_fails(plan(&[], "--dockerfile=none"), "has no file none");
    assert_fails(with("dockerfile = true\nimage = 'app'"), "both an `image`");
    assert_fails(
        with("dockerfile = { stage = 'a' }"),
        "`file`, `target` and `args`",
    );
    assert_fails(spec("", json!({"config": {"Cmd": null}})), "no `CMD`");
    assert_fails(ImageConfig::parse(json!({}), 129), "129 layers");
    assert_fails(ImageConfig::parse(json!({}), 1), "damaged");
    assert_fails(layers::check_size("layer 1/2", (2 << 30) + 1), "limit is 2 GiB");
}

#[test]
fn the_port_comes_from_the_variable_or_the_last_expose() {
    let image = |ports: &[&str], last: &str, env: &[&str]| {
        let ports: Value = ports.iter().map(|port| (*port, json!({}))).collect();
        let history = json!([{"created_by": "EXPOSE 80"}, {"created_by": last}]);
        json!({"config": {"Cmd": ["run"], "ExposedPorts": ports, "Env": env}, "history": history})
    };
    let derived = image(&["80/tcp", "9000/tcp"], "EXPOSE map[9000/tcp:{}]", &[]);
    let several = image(
        &["443/tcp", "53/udp", "8080/tcp"],
        "#(nop)  EXPOSE 443 53/udp 8080",
        &[],
    );
    let variable = image(&["80/tcp"], "", &["PORTS=1", "PORT=7000"]);
    for (flags, image, port, told) in [
        ("", &derived, Some(9000), Some("9000")),
        ("--expose http", &several, Some(8080), Some("8080")),
        ("--expose http", &variable, Some(7000), None),
        ("--env PORT=81", &variable, Some(81), Some("81")),
        ("--port 82", &variable, Some(82), Some("82")),
        ("--expose http", &image(&[], "", &[]), None, None),
        ("--expose mcp-stdio", &derived, None, None),
        ("--dockerfile -- work", &derived, None, None),
    ] {
        let spec = spec(flags, image.clone()).unwrap();
        let found = (
            spec.ports.first().copied(),
            spec.env.get("PORT").map(String::as_str),
        );
        assert_eq!(found, (port, told), "{flags} {image}");
    }
}

#[test]
fn an_image_without_a_workdir_runs_in_the_root_directory() {
    for (workdir, expected) in [("", Some("/")), ("/app", None)] {
        let spec = spec("", json!({"config": {"Cmd": ["./run"], "WorkingDir": workdir}})).unwrap();
        assert_eq!(spec.working_dir.as_deref(), expected);
        assert!(spec.names_upload() && spec.command.is_empty());
    }
}

#[test]
fn a_volume_is_kept_unless_it_would_hide_the_next_build() {
    let image = |steps: [&str; 2]| {
        let history = steps.map(|step| json!({"created_by": step}));
        json!({"config": {"Cmd": ["a"], "Volumes": {"/app/data": {}, "/tmp": {}}}, "history": history})
    };
    let kinds = |steps| {
        let container = spec("", image(steps)).unwrap().container.unwrap();
        json!(Vec::from_iter(container.mounts.iter().map(|one| one.kind)))
    };
    let beside = ["WORKDIR /app", "COPY . . # buildkit"];
    assert_eq!(kinds(beside), json!(["volume"]));
    assert_eq!(
        kinds(["WORKDIR /app", "COPY a ./data/ # buildkit"]),
        json!(["anonymous"])
    );
    let classic = [
        "/bin/sh -c #(nop) WORKDIR /app/data",
        "/bin/sh -c #(nop) COPY dir:1 in . ",
    ];
    assert_eq!(kinds(classic), json!(["anonymous"]));
    assert_fails(
        spec("--replicas 2", image(beside)),
        "would share the VOLUME /app/data",
    );
}
