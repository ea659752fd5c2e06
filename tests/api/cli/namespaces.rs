//! `quorate namespace`, scoped tokens, and the prefix that a namespace adds.

use std::fs;

use serde_json::{Value, json};

use super::everyday::Shell;
use crate::support::{Cluster, QUORATE};

async fn data(shell: &Shell, line: &str) -> Value {
    let output = shell.command(&format!("{line} -o json")).output().await.unwrap();
    assert!(output.status.success(), "{line}: {output:?}");
    serde_json::from_slice(&output.stdout).unwrap()
}

#[tokio::test(flavor = "multi_thread")]
async fn namespaces_are_managed_and_prefix_names() {
    let cluster = Cluster::start(1).await;
    let shell = Shell::at(&cluster, 1);
    settings_are_changed_and_cleared(&shell).await;
    names_get_the_prefix(&shell, &cluster).await;
    ids_stay_in_the_namespace(&shell).await;
    a_default_namespace_limits_new_access(&shell).await;
    a_login_has_a_default(&shell, &cluster).await;
    shell.says("namespace rm shop --yes", 4, "token").await;
    shell.ends("token revoke shop-ci support --yes", 0).await;
    shell.ends("namespace rm shop --yes", 0).await;
    shell.says("namespace get shop", 3, "shop").await;
    shell.says("agent ls -q", 0, "shop-web").await;
}

async fn settings_are_changed_and_cleared(shell: &Shell) {
    shell.ends("config put shop-old --value x", 0).await;
    let create = "namespace create shop --agents 2 --cpu 2cores --memory 1GiB --reach billing";
    let said = shell.ends(create, 0).await;
    assert!(
        said.contains("shop-old") && said.contains("token create"),
        "{said}"
    );
    shell
        .says("namespace create shop", 4, "namespace update shop")
        .await;
    shell
        .says("namespace create my-shop", 2, "not a namespace name")
        .await;
    let update = "namespace update shop --reach mail --user www --clear cpu,memory --blobs 1GiB";
    shell.ends(update, 0).await;
    let spec = &data(shell, "namespace get shop").await["spec"];
    assert_eq!(spec["reach"], json!(["billing", "mail"]));
    let limits = ["agents", "cpu_millis", "blob_bytes"].map(|field| spec["quota"][field].as_u64());
    assert_eq!(limits, [Some(2), None, Some(1 << 30)]);
    shell.says("namespace ls", 0, "0/2").await;
}

async fn names_get_the_prefix(shell: &Shell, cluster: &Cluster) {
    let file = "configs: [{name: mode, value: x}]\nagents: [{name: web, command: sleep, configs: [mode]}]\n";
    fs::write(cluster.bundle().join("all.yaml"), file).unwrap();
    shell.ends("apply -f all.yaml", 0).await;
    shell
        .says(
            "--namespace shop apply -f all.yaml",
            0,
            "config shop-mode is created",
        )
        .await;
    shell.ends("diff -f all.yaml --namespace shop", 0).await;
    for name in ["web", "shop-web"] {
        let agent = data(shell, &format!("agent get {name} --namespace shop")).await;
        assert_eq!(agent["spec"]["configs"][0]["name"], "shop-mode");
    }
    assert_eq!(shell.ends("agent ls -q --namespace shop", 0).await, "shop-web\n");
    shell.says("namespace get shop", 0, "1/2").await;
    for line in [
        "emergency stop --all --yes --reason test",
        "hub send all x",
        "hub dead-letters purge --all --yes",
    ] {
        let line = format!("--namespace shop {line}");
        shell.says(&line, 2, "not limited to namespace shop").await;
    }
}

async fn ids_stay_in_the_namespace(shell: &Shell) {
    let id_of = async |name: &str| shell.ends(&format!("agent get {name} -o jsonpath=.id"), 0).await;
    let (own, other) = (id_of("shop-web").await, id_of("web").await);
    let (own, other) = (own.trim(), other.trim());
    shell.ends("hub inbox put ops", 0).await;
    shell.ends("hub send inbox:ops x", 0).await;
    shell.ends("hub inbox rm ops --yes", 0).await;
    let number = shell.ends("hub dead-letters ls -q", 0).await;
    for line in [
        format!("agent rm {own} {other} --yes"),
        format!("key rm {other}/1 --yes"),
        format!("hub dead-letters purge {} --yes", number.trim()),
    ] {
        let line = format!("--namespace shop {line}");
        shell.says(&line, 2, "not in namespace shop").await;
    }
    let line = format!("--namespace shop agent get {own}");
    shell.says(&line, 0, "shop-web").await;
    assert_eq!(shell.ends("hub dead-letters ls -q", 0).await, number);
}

async fn a_default_namespace_limits_new_access(shell: &Shell) {
    let sso = "sso add team --issuer https://sso.example.org --audience quorate --claim sub=ci";
    for (line, code, words) in [
        (
            "token create limited --role operator",
            0,
            "limited to the default",
        ),
        ("token create whole --role operator --no-namespace", 0, ""),
        ("token create shop-site --agent shop-*", 0, ""),
        ("token create root --role admin", 2, "--no-namespace"),
        ("token create site --agent *", 2, "write `shop-*`"),
        ("invite admin", 2, "--no-namespace"),
        (&*format!("{sso} --role admin"), 2, "--no-namespace"),
        (&*format!("{sso} --agent web"), 2, "write `shop-web`"),
    ] {
        let output = shell
            .command(line)
            .env("QUORATE_NAMESPACE", "shop")
            .output()
            .await
            .unwrap();
        let said = String::from_utf8_lossy(&output.stderr);
        assert!(
            output.status.code() == Some(code) && said.contains(words),
            "{line}: {output:?}"
        );
    }
    assert_eq!(
        shell.ends("token ls -q --filter namespaces=shop", 0).await,
        "limited\n"
    );
    shell.ends("token revoke limited shop-site --yes", 0).await;
    shell
        .ends("token create support --role viewer --namespace shop --logs", 0)
        .await;
    let scoped = shell.ends("token ls -q --filter namespaces=shop", 0).await;
    assert_eq!(scoped, "support\n");
    shell
        .says("--namespace shop token create site --agent web", 2, "full names")
        .await;
}

async fn a_login_has_a_default(shell: &Shell, cluster: &Cluster) {
    let token = data(shell, "token create shop-ci --role operator --namespace shop").await;
    fs::write(
        cluster.bundle().join("shop.token"),
        token["token"].as_str().unwrap(),
    )
    .unwrap();
    let home = tempfile::tempdir().unwrap();
    let at_home = async |line: &str, code: i32| {
        let mut command = tokio::process::Command::new(QUORATE);
        command
            .arg("--timeout=30s")
            .args(line.split(' '))
            .current_dir(cluster.bundle());
        let output = command
            .env_clear()
            .env("HOME", home.path())
            .output()
            .await
            .unwrap();
        assert_eq!(output.status.code(), Some(code), "{line}: {output:?}");
        String::from_utf8(output.stdout).unwrap()
    };
    at_home("login --dir . --token-file shop.token --namespace other", 2).await;
    at_home("login --dir . --token-file shop.token", 0).await;
    assert_eq!(
        at_home("agent get web -o jsonpath=.name", 0).await.trim(),
        "shop-web"
    );
    at_home("agent get web --no-namespace", 3).await;
    for line in ["agent get web", "config put mode --value x"] {
        let line = format!("{line} --token-file shop.token --namespace other");
        let said = shell.ends(&line, 7).await;
        assert!(said.contains("no access to namespace other"), "{said}");
    }
    let refusal = shell.ends("cluster health --token-file shop.token", 7).await;
    assert!(!refusal.contains("role"), "{refusal}");
    at_home("context set --no-namespace", 0).await;
    at_home("agent get web", 3).await;
    let saved = fs::read_to_string(home.path().join(".config/quorate/contexts.toml")).unwrap();
    assert!(!saved.contains("namespace"), "{saved}");
    at_home("context set --namespace shop", 0).await;
    at_home("agent get web", 0).await;
}
