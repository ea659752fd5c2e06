//! Memory limits where the runner has no control groups.

use std::{fs, process::Command};

use crate::{stage::Stage, support::runner::Runner};

const OOM: &str = "oom: the agent exceeded its `resources.memory_bytes`";

const PYTHON: &str = "
import sys, threading, time
threading.stack_size(8 << 20)
for _ in range(200):
    threading.Thread(target=time.sleep, args=(1000,), daemon=True).start()
data = b'x' * (int(sys.argv[1]) << 20)
time.sleep(int(sys.argv[2]))
print('done')";

const NODE: &str = "
const reserved = new ArrayBuffer(1 << 30), data = Buffer.alloc(process.argv[2] << 20, 1);
setTimeout(() => reserved.byteLength + data.length && console.log('done'), process.argv[3] * 1000);";

const JAVA: &str = r#"
class Main {
    static byte[] data;
    public static void main(String[] args) throws Exception {
        data = new byte[Integer.parseInt(args[0]) << 20];
        java.util.Arrays.fill(data, (byte) 1);
        Thread.sleep(Integer.parseInt(args[1]) * 1000);
        System.out.println("done");
    }
}"#;

/// The program's arguments are the MiB to fill and the seconds to keep them.
async fn is_limited_by_what_it_uses(program: &str, options: &str, file: &str, source: &str) {
    let is_installed = Command::new(program).arg("--version").output().is_ok();
    assert!(is_installed, "{program} is missing: run `make tools`");
    let stage = Stage::with_processes(&[]).await;
    let _runner = Runner::start_with(&stage.cluster, "a", |command| {
        command.env("QUORATE_AGENTS_SEPARATION", "privileges");
    });
    stage.cluster.ready("a").await;
    let file = stage.cluster.dir.path().join(file);
    fs::write(&file, source).unwrap();
    let run = format!(
        "agent run --rm --memory 256MiB -- exec {program} {options} {}",
        file.display()
    );
    assert_eq!(stage.ok(&format!("{run} 20 1")).await, "done\n");
    stage.fails(&format!("{run} 300 1000"), 137, OOM).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn python_with_200_threads() {
    is_limited_by_what_it_uses("python3", "", "main.py", PYTHON).await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "make test-system: needs Node.js"]
async fn node_with_an_untouched_buffer() {
    is_limited_by_what_it_uses("node", "", "main.js", NODE).await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "make test-system: needs Java"]
async fn java_with_a_heap_above_the_limit() {
    is_limited_by_what_it_uses(
        "java",
        "-Xms512m -Xmx512m -XX:TieredStopAtLevel=1",
        "Main.java",
        JAVA,
    )
    .await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "make test-system: needs Docker"]
async fn processes_count_together_and_shared_pages_count_once() {
    let stage = Stage::with(&["a"]).await;
    let run = "agent run --rm --memory 64MiB --";
    let forks = r"data=$(head -c 8000000 /dev/zero | tr '\0' x)
        for _ in $(seq 20); do (sleep 2; echo -n .) & done; wait";
    assert_eq!(stage.ok(&format!("{run} {forks}")).await, ".".repeat(20));
    // Each `dd` fills its buffer and then blocks on the pipe. The script ends when one of them is killed.
    let workers = "trap 'exit 3' USR1
        for _ in 1 2 3; do (dd if=/dev/zero bs=30M count=1; kill -USR1 $$) | sleep 1000 & done; wait";
    stage.fails(&format!("{run} {workers}"), 3, OOM).await;
}
