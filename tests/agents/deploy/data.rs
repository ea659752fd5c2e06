//! Files beside the code and in the home are kept, or else reported by the update that would delete them.

use std::{fs, process::Command};

use super::{Project, dangers::saved, deploy, platforms::on_terminal, prints};
use crate::stage::Stage;

/// A program that counts its starts in the database that `path` evaluates to.
fn counter(path: &str, word: &str) -> String {
    format!(
        "import os, sqlite3, time
os.makedirs('data', exist_ok=True)
db = sqlite3.connect({path}, isolation_level=None)
db.executescript('pragma journal_mode=wal; create table if not exists starts (n); insert into starts values (1)')
print('{word}', db.execute('select count(*) from starts').fetchone()[0])
time.sleep(1000)"
    )
}

#[tokio::test(flavor = "multi_thread")]
async fn a_database_beside_the_code_outlives_updates_and_moves() {
    let stage = Stage::with_processes(&["a", "b"]).await;
    let project = Project::new(&stage, "shop");
    project.write("main.py", &counter("'data/app.db'", "first"));
    let said = deploy(&stage, "shop").await.1;
    assert!(said.contains("agent shop keeps the files"), "{said}");
    project.write("main.py", &counter("'data/app.' + 'db'", "second"));
    deploy(&stage, "shop").await;
    prints(&stage, "shop", "second 2").await;
    stage.ok("agent migrate shop").await;
    prints(&stage, "shop", "second 3").await;
    assert_eq!(deploy(&stage, "shop").await.0["changed"], false);

    // A spec file need not know that files are kept.
    project.write("agent.toml", "name = 'shop'\ncommand = 'python3 -u main.py'");
    stage.ok("apply -f shop/agent.toml --wait").await;
    prints(&stage, "shop", "second 4").await;
    stage
        .fails("agent scale shop 2", 4, "has written: data/app.db")
        .await;

    project.write("quorate.toml", "keep_files = ['../app.db']");
    stage.fails("deploy shop", 2, "relative path").await;
}

#[tokio::test(flavor = "multi_thread")]
async fn an_update_does_not_delete_a_database_unasked() {
    let stage = Stage::with_processes(&["a"]).await;
    let project = Project::new(&stage, "shop");
    project.write("reference.db", "is only read");
    project.write("quorate.toml", "keep_files = ['other.db']\nfiles.keep = false");
    project.says("unused");
    deploy(&stage, "shop").await;
    project.write(
        "run.sh",
        "echo a | tee -a notes cache.db >> app.db; echo $(cat app.db); exec sleep 1000",
    );
    deploy(&stage, "shop").await;
    assert_eq!(deploy(&stage, "shop").await.0["changed"], false);

    for line in [
        "deploy shop --env A=1 --yes",
        "agent update shop --env A=1",
        "agent rollback shop",
    ] {
        stage
            .fails(line, 1, "shop/1 has written: ./app.db, ./notes\n")
            .await;
    }
    assert!(!on_terminal(&stage, "deploy shop --env A=1", "y\n").await.0);
    assert_eq!(stage.running("shop").await.generation, 2);
    stage
        .ok("agent update shop --env A=1 --wait --discard-data")
        .await;

    // A downloaded file becomes the first content of a link.
    let saved = stage.ok("agent exec shop -- cat app.db").await;
    fs::write(project.0.join("app.db"), saved).unwrap();
    project.write(".quorateignore", "app.db");
    project.write("quorate.toml", "keep_files = ['app.db']");
    stage.fails("deploy shop", 1, "app.db is not bundled").await;
    project.write("quorate.toml", "keep_files = ['app.db']\ninclude = ['app.db']");
    deploy(&stage, "shop --discard-data").await;
    prints(&stage, "shop", "a a").await;
    // The database is kept by now, but `notes` is not.
    stage
        .fails("deploy shop --env A=2", 1, "has written: ./notes\n")
        .await;
    deploy(&stage, "shop --env A=2 --discard-data").await;
    prints(&stage, "shop", "a a a").await;
}

#[tokio::test(flavor = "multi_thread")]
async fn any_file_but_a_log_stops_an_update_and_a_restart() {
    let stage = Stage::with_processes(&["a"]).await;
    Project::new(&stage, "shop").write("run.sh", "echo a >> $FILE; exec sleep 1000");
    let said = deploy(&stage, "shop --keep-files=false --env FILE=notes").await.1;
    assert!(said.contains("--keep-files keeps them"), "{said}");
    for line in [
        "deploy shop --keep-files=false --env FILE=server.log",
        "agent deploy --name shop -- sleep 1000",
        "agent restart shop",
    ] {
        stage.fails(line, 1, "shop/1 has written: ./notes\n").await;
    }
    stage.ok("agent restart shop --wait --discard-data").await;
    stage
        .ok("agent update shop --env FILE=server.log --wait --discard-data")
        .await;
    stage.ok("agent restart shop --wait").await;
    stage.ok("agent rollback shop --wait").await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_kept_database_is_migrated_even_if_the_bundled_one_is_up_to_date() {
    let stage = Stage::with_processes(&["a"]).await;
    for (name, setting) in [("shop", "keep_files = ['app.db']"), ("site", "")] {
        let project = Project::new(&stage, name);
        project.write(
            "run.sh",
            "echo row >> app.db; echo has $(tail -n +2 app.db); exec sleep 1000",
        );
        for version in ["one", "two"] {
            let release = format!("grep -q {version} app.db || echo {version} >> app.db");
            project.write("quorate.toml", &format!("{setting}\nrelease = '{release}'"));
            project.write("app.db", &format!("SQLite format 3\0\n{version}\n"));
            deploy(&stage, name).await;
        }
        prints(&stage, name, "has one row two row").await;
    }
}

/// A script that appends a word to files beside its code and in its home, and prints those on which they agree.
fn diary(word: &str) -> String {
    format!(
        "files=\"notes media/a $HOME/.history\"; mkdir -p media; printf {word}, | tee -a $files >/dev/null; echo $(sort -u $files); exec sleep 1000"
    )
}

async fn follows_its_replica(stage: &Stage, settings: &str) {
    let project = Project::new(stage, "bot");
    project.write(
        "quorate.toml",
        &format!("{settings}\nclean_env = true\nupdate.settle = '1s'"),
    );
    project.write("run.sh", &diary("old"));
    deploy(stage, "bot --keep-files=false").await;
    project.write("run.sh", &diary("new"));
    let said = deploy(stage, "bot --keep-files").await.1;
    assert!(!said.contains("warning"), "{said}");
    let mut expected = "old,new,".to_owned();
    for (line, word) in [
        ("restart bot --wait", "new,"),
        ("migrate bot", "new,"),
        ("rollback bot --wait", "old,"),
    ] {
        prints(stage, "bot", &expected).await;
        stage.ok(&format!("agent {line}")).await;
        expected += word;
    }
    prints(stage, "bot", &expected).await;

    stage.ok("agent pause bot --wait").await;
    stage.ok("agent checkpoint get bot --out files.tar").await;
    stage.ok("agent checkpoint put bot files.tar").await;
    stage.ok("agent resume bot --wait").await;
    prints(stage, "bot", &format!("{expected}old,")).await;

    fs::create_dir(project.0.join("media")).unwrap();
    project.write("media/a", "local");
    let said = deploy(stage, "bot").await.1;
    assert!(
        said.contains("bot/1: the replica's own media/a is used"),
        "{said}"
    );
    expected += "old,new,";
    prints(stage, "bot", &expected).await;
    let said = deploy(stage, "bot --prefer-bundle media").await.1;
    assert!(said.contains("bot/1: the deploy replaced media/a"), "{said}");
    assert_eq!(
        stage.ok("agent exec bot -- cat ../replaced/*/media/a").await,
        expected
    );
    assert!(stage.running("bot").await.replicas[0].went_back.is_none());
}

#[tokio::test(flavor = "multi_thread")]
async fn the_files_of_a_running_replica_are_carried_over_and_then_follow_it() {
    follows_its_replica(&Stage::with_processes(&["a", "b"]).await, "").await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "make test-system: needs Docker"]
async fn files_and_linked_files_follow_a_replica_whose_user_changes() {
    follows_its_replica(&Stage::with(&["a", "b"]).await, "keep_files = ['notes']").await;
}

#[tokio::test(flavor = "multi_thread")]
async fn the_checkpoint_of_the_local_api_is_kept_with_the_files() {
    let stage = Stage::with_processes(&["a", "b"]).await;
    let project = Project::new(&stage, "bot");
    project.write("quorate.toml", "local_api = 'loopback'\nupdate.settle = '1s'");
    project.write("main.py", "import http.client, os, time
def call(method, body=None, **headers):
    api = http.client.HTTPConnection(os.environ['QUORATE_API_URL'][7:])
    headers = {name.replace('_', '-'): value for name, value in headers.items()}
    api.request(method, '/v1/checkpoint', body, {'Authorization': 'Bearer ' + os.environ['QUORATE_API_TOKEN'], **headers})
    return api.getresponse()
path = os.environ['QUORATE_CHECKPOINT']
old = open(path).read() if os.path.exists(path) else ''
version = call('PUT', old + '?').getheader('ETag')
codes = [call('PUT', old + end, If_Match=version).status for end in 'xxy']
print(call('GET').read().decode(), *codes)
time.sleep(1000)");
    deploy(&stage, "bot --keep-files=false").await;
    prints(&stage, "bot", "x 200 200 412").await;
    assert_eq!(stage.ok("agent checkpoint get bot").await, "x");
    deploy(&stage, "bot --keep-files").await;
    prints(&stage, "bot", "xx 200 200 412").await;
    stage.ok("agent migrate bot").await;
    prints(&stage, "bot", "xxx 200 200 412").await;
    deploy(&stage, "bot --keep-files=false").await;
    prints(&stage, "bot", "xxxx 200 200 412").await;
}

#[tokio::test(flavor = "multi_thread")]
async fn formerly_kept_files_are_no_checkpoint_and_an_upload_does_not_drop_them_silently() {
    let stage = Stage::with_processes(&["a"]).await;
    let project = Project::new(&stage, "bot");
    project.write("quorate.toml", "update.settle = '1s'");
    project.write(
        "run.sh",
        "echo a > notes; test -e $QUORATE_CHECKPOINT; echo $STEP $?; exec sleep 1000",
    );
    deploy(&stage, "bot --keep-files").await;
    deploy(&stage, "bot --keep-files=false --env STEP=off --discard-data").await;
    prints(&stage, "bot", "off 1").await;

    deploy(&stage, "bot --keep-files --discard-data").await;
    saved(&stage, "bot", 1, "notes").await;
    stage.ok("agent pause bot --wait").await;
    stage.ok("agent checkpoint get bot --out files.tar").await;
    // The second round replaces an uploaded archive, and not a save.
    for _ in 0..2 {
        let plain = "agent checkpoint put bot bot/run.sh";
        stage
            .fails(plain, 4, "bot/1 would start without its kept files: notes\n")
            .await;
        stage.ok("agent checkpoint put bot files.tar").await;
    }
    stage
        .ok("agent checkpoint put bot bot/run.sh --discard-data")
        .await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_file_outlives_the_deploy_that_stops_excluding_it() {
    let stage = Stage::with_processes(&["a"]).await;
    let project = Project::new(&stage, "bot");
    project.write("run.sh", "printf x >> notes; echo $(cat notes); exec sleep 1000");
    project.write("quorate.toml", "files.exclude = ['notes']");
    deploy(&stage, "bot").await;
    project.write("quorate.toml", "");
    deploy(&stage, "bot").await;
    // The first generation's last save has it, wherever the second one starts.
    stage.ok("agent rollback bot --restore-data --wait").await;
    prints(&stage, "bot", "xx").await;
}

/// With `import quorate`, any word that contained "state" was taken for a use of checkpoints.
#[tokio::test(flavor = "multi_thread")]
async fn a_word_in_a_comment_does_not_turn_off_kept_files() {
    let stage = Stage::with_processes(&["a", "b"]).await;
    let project = Project::new(&stage, "shop");
    let comment = "# Add an `import quorate` statement to send messages.";
    project.write("main.py", &format!("{comment}\n{}", counter("'app.db'", "start")));
    deploy(&stage, "shop").await;
    prints(&stage, "shop", "start 1").await;
    stage.ok("agent migrate shop").await;
    let log = async || stage.ok("agent logs shop --replica 1").await;
    let has_started = async || log().await.contains("start ");
    stage.cluster.eventually("shop starts again", has_started).await;
    assert!(log().await.contains("start 2"), "{}", log().await);
}

/// The number in the first line of an agent's log that starts with `words`.
async fn number_after(stage: &Stage, logs: &str, words: &str) -> u32 {
    let find = async || {
        let output = stage.fed(logs, b"").await;
        let text = String::from_utf8_lossy(&output.stdout);
        let rest = text.lines().find_map(|line| line.strip_prefix(words))?;
        rest.split(' ').next()?.parse::<u32>().ok()
    };
    let is_found = async || find().await.is_some();
    stage
        .cluster
        .eventually(&format!("`{logs}` has `{words}`"), is_found)
        .await;
    find().await.unwrap()
}

/// The program and the commands of "Save your own checkpoints" in the manual.
#[tokio::test(flavor = "multi_thread")]
async fn a_program_with_its_own_checkpoints_resumes_with_and_without_kept_files() {
    let stage = Stage::with_processes(&["a", "b"]).await;
    for (name, setting, keeps_files) in [("kept", "", true), ("plain", "checkpoint = {}", false)] {
        let project = Project::new(&stage, name);
        project.write("main.py", include_str!("../../../config/examples/tally/tally.py"));
        project.write("quorate.toml", setting);
        deploy(&stage, name).await;
        assert_eq!(stage.running(name).await.spec.keeps_files(), keeps_files);
        let logs = format!("agent logs {name} --replica 1");
        let resumed = async || number_after(&stage, &logs, "resumed with ").await;
        let agent = async |line: &str| stage.ok(&format!("agent {}", line.replace("NAME", name))).await;
        assert_eq!(resumed().await, 0);

        agent("migrate NAME").await;
        let saved = number_after(&stage, &format!("{logs} --previous"), "saved ").await;
        assert!(saved > 0);
        assert_eq!(resumed().await, saved);

        // A plain upload replaces the checkpoint in both cases, and with it the files that the program has kept.
        let fill = "import sqlite3, sys; sqlite3.connect(sys.argv[1]).executescript(\
            'create table tally (at, container);' + 'insert into tally values (0, 0);' * 500)";
        let mut python = Command::new("python3");
        python.args(["-c", fill]).arg(project.0.join("other.db"));
        assert!(python.status().unwrap().success());
        agent("pause NAME --wait").await;
        agent("checkpoint put NAME NAME/other.db --discard-data").await;
        agent("resume NAME --wait").await;
        assert_eq!(resumed().await, 500);
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn the_question_of_a_removal_names_the_files_and_their_size() {
    let stage = Stage::with_processes(&["a"]).await;
    let project = Project::new(&stage, "shop");
    project.write("run.sh", "printf 12345 > orders.json; exec sleep 1000");
    deploy(&stage, "shop --no-wait").await;
    saved(&stage, "shop", 1, "orders.json").await;
    let (is_removed, question) = on_terminal(&stage, "agent rm shop", "n\n").await;
    assert!(
        !is_removed && question.contains("orders.json (5 B)"),
        "{question}"
    );
    stage.ok("agent exec shop -- test -s orders.json").await;
}
