//! Shells complete names from the cluster.

use std::{fs, net::TcpListener, os::unix::fs::symlink, path::Path, process::Stdio};

use nix::sys::stat::Mode;
use serde_json::json;
use tokio::{process::Command, time::timeout};

use crate::{
    stage::{IDLE, QUORATE, Stage},
    support::PATIENCE,
};

/// Calls the script as bash does when Tab is pressed at the end of `$LINE`.
const TAB: &str = r#"source ./script; COMP_LINE=$LINE COMP_POINT=${#LINE}; read -ra COMP_WORDS <<< "$LINE"
    [[ $LINE == *' ' ]] && COMP_WORDS+=(''); COMP_CWORD=$((${#COMP_WORDS[@]} - 1))
    _quorate ./quorate "${COMP_WORDS[-1]}" "${COMP_WORDS[-2]}"; echo "${COMPREPLY[@]}""#;

/// What bash offers for a line. Nothing may be said beside it.
async fn offered(home: &Path, line: &str, env: &[(&str, &str)]) -> String {
    let output = Command::new("bash")
        .args(["-c", TAB])
        .env("LINE", line)
        .env("HOME", home)
        .envs(env.iter().copied())
        .current_dir(home)
        .stdin(Stdio::null())
        .output();
    let output = timeout(PATIENCE, output).await.unwrap().unwrap();
    assert!(output.stderr.is_empty(), "{line}: {output:?}");
    String::from_utf8(output.stdout).unwrap().trim().to_owned()
}

#[tokio::test(flavor = "multi_thread")]
async fn bash_offers_the_names_of_the_cluster_that_is_named_and_says_nothing_of_errors() {
    let stage = Stage::with_processes(&[]).await;
    for name in ["web", "worker", "db"] {
        stage.deploy(name, IDLE, json!({})).await;
    }
    stage.ok("container register box").await;
    stage.ok("config put settings --value 1").await;
    stage.ok("secret put key ca.pem").await;
    stage.ok("engine add far tcp://127.0.0.1:1").await;
    let (home, bundle) = (stage.cluster.dir.path(), stage.cluster.bundle());
    let endpoint = format!("https://127.0.0.1:{}", stage.cluster.api_port(0));
    fs::write(home.join("script"), stage.ok("completion bash").await).unwrap();
    fs::write(bundle.join("endpoints"), &endpoint).unwrap();
    symlink(QUORATE, home.join("quorate")).unwrap();
    symlink(&bundle, home.join("a b")).unwrap();

    let (here, elsewhere) = ([("QUORATE_DIR", "bundle")], [("QUORATE_DIR", "/nowhere")]);
    let by_endpoint =
        format!("--endpoint={endpoint} --ca bundle/ca.pem agent rm --token-file bundle/admin.token d");
    for (line, env, names) in [
        ("agent logs -f --tail 3 ", here, "db web worker"),
        ("logs -f w", here, "web worker"),
        ("agents scale w", here, "web worker"),
        ("agent update web --secret ", here, "key"),
        ("agent run --config ", here, "settings"),
        ("container exec -it ", here, "box"),
        ("secret rm ", here, "key"),
        ("config get s", here, "settings"),
        ("engine network ls ", here, "far"),
        ("agent rollb", here, "rollback"),
        ("agent logs --prev", here, "--previous"),
        ("agent scale web w", here, ""),
        ("container register b", here, ""),
        ("--dir ~/'a b' agent get d", elsewhere, "db"),
        (by_endpoint.as_str(), elsewhere, "db"),
    ] {
        let line = format!("./quorate {line}");
        // On a busy machine the answer may come too late for one key press.
        let is_offered = async || offered(home, &line, &env).await == names;
        stage.cluster.eventually(&line, is_offered).await;
    }

    let silent = TcpListener::bind("127.0.0.1:0").unwrap();
    let silent = format!("--endpoint {}", silent.local_addr().unwrap());
    for wrong in [silent.as_str(), "--context nobody", "--token wrong"] {
        let line = format!("./quorate --ca bundle/ca.pem {wrong} agent get d");
        assert_eq!(offered(home, &line, &here).await, "", "{line}");
    }
    let of_another_cluster = [("QUORATE_TOKEN_FILE", "bundle/admin.token")];
    let line = format!("./quorate --endpoint {endpoint} --ca bundle/ca.pem agent get d");
    assert_eq!(offered(home, &line, &of_another_cluster).await, "");
    nix::unistd::mkfifo(&home.join("pipe"), Mode::S_IRWXU).unwrap();
    assert_eq!(
        offered(home, "./quorate --token-file pipe agent get d", &here).await,
        ""
    );
}
