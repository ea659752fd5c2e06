//! What `deploy` and `apply` say about the agents, files and settings that they leave behind.

use super::Project;
use crate::stage::Stage;

/// All output of a command that succeeds.
async fn output(stage: &Stage, line: &str) -> String {
    let output = stage.fed(line, b"").await;
    assert!(output.status.success(), "{line}: {output:?}");
    String::from_utf8([output.stderr, output.stdout].concat()).unwrap()
}

/// The agents that a command advises to remove.
async fn leftovers(stage: &Stage, line: &str) -> String {
    let said = output(stage, line).await;
    let rests = said.split("`quorate agent rm ").skip(1);
    Vec::from_iter(rests.filter_map(|rest| rest.split('`').next())).join(" ")
}

#[tokio::test(flavor = "multi_thread")]
async fn a_renamed_process_or_entry_is_named_and_kept() {
    let stage = Stage::with_processes(&[]).await;
    let project = Project::new(&stage, "shop");
    project.write("Procfile", "worker: sleep 100\nclock: sleep 200");
    stage.ok("deploy shop --no-wait").await;
    stage.ok("deploy shop --no-wait --name shop-staging").await;
    project.write("Procfile", "worker: sleep 100\nscheduler: sleep 200");
    for _ in 0..2 {
        assert_eq!(leftovers(&stage, "deploy shop --no-wait").await, "shop-clock");
    }

    let list = "command = 'sleep 100'\nagents = [{name = 'one'}, {name = 'two'}]";
    project.write("quorate.toml", list);
    stage.ok("deploy shop --no-wait").await;
    assert_eq!(leftovers(&stage, "deploy shop --no-wait --name two").await, "");
    project.write("quorate.toml", &list.replace("one", "first"));
    assert_eq!(leftovers(&stage, "deploy shop --no-wait").await, "one");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_removed_service_and_another_compose_project_are_named() {
    let stage = Stage::with_processes(&[]).await;
    stage.ok("pool images --allow example.org/*").await;
    let (shop, blog) = (Project::new(&stage, "shop"), Project::new(&stage, "blog"));
    let file = "name: app\nservices: {web: {image: example.org/a}, old: {image: example.org/a}}";
    shop.write("compose.yaml", file);
    stage
        .fails("deploy shop", 2, "quorate apply -f compose.yaml")
        .await;
    stage.ok("apply -f shop/compose.yaml").await;

    blog.write("compose.yaml", file);
    let said = output(&stage, "apply -f blog/compose.yaml").await;
    assert!(
        !said.contains("is updated") && !said.contains("another project"),
        "{said}"
    );
    blog.write("compose.yaml", &file.replace("/a", "/b"));
    for line in [
        "apply --dry-run -f blog/compose.yaml",
        "apply -f blog/compose.yaml",
    ] {
        stage
            .fails(line, 4, "replace agent app-old of another project")
            .await;
    }
    stage.ok("apply --dry-run -f blog/compose.yaml --replace").await;

    shop.write("compose.yaml", &file.replace("old", "new"));
    assert_eq!(leftovers(&stage, "apply -f shop/compose.yaml").await, "app-old");
}

#[tokio::test(flavor = "multi_thread")]
async fn an_ignored_env_file_is_named_and_a_saved_key_is_not_shown() {
    let stage = Stage::with_processes(&[]).await;
    let project = Project::new(&stage, "bot");
    project.says("one");
    project.write(".gitignore", ".env\n");
    project.write(".env", "BOT_TOKEN=hunter2\n");
    let said = output(&stage, "deploy bot --no-wait").await;
    assert!(said.contains("`--env-file bot/.env`"), "{said}");
    let said = output(&stage, "deploy bot --no-wait --env BOT_TOKEN=hunter2 --save").await;
    assert!(said.contains("--secret bot-token=BOT_TOKEN"), "{said}");
    assert!(
        !said.contains("hunter2") && !said.contains("--env-file"),
        "{said}"
    );
}

#[tokio::test(flavor = "multi_thread")]
async fn only_an_existing_agent_runs_a_definition_as_a_script() {
    let stage = Stage::with_processes(&[]).await;
    let code = "from agents import Agent\nagent = Agent(name='a')\n";
    let project = Project::new(&stage, "bot");
    project.write("agent.py", code);
    stage
        .fails("deploy bot --no-wait", 2, "only defines an agent")
        .await;
    project.write("agent.py", &format!("{code}agent.run()"));
    stage.ok("deploy bot --no-wait").await;
    project.write("agent.py", code);
    stage.ok("deploy bot --no-wait").await;
}
