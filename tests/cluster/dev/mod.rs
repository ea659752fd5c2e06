//! `quorate dev` and `quorate demo`, as people and scripts use them.

mod compose;
mod manual;

use std::{
    fs,
    io::{self, BufRead},
    net::TcpListener,
    os::unix::fs::PermissionsExt,
    path::{Path, PathBuf},
    process::{Command, Output, Stdio},
    thread,
    time::{Duration, Instant},
};

use nix::sys::signal::Signal;
use quorate::dev::docker;
use quorate_client::Client;
use quorate_security::install_crypto;
use tempfile::TempDir;
use tokio::runtime::Runtime;

use crate::support::{
    PATIENCE, QUORATE,
    ports::Ports,
    process::{Process, lives, send_signal},
    tools::require_docker,
};

/// A `quorate dev` and what it printed when it was ready. Its children exit with it.
struct Dev {
    child: Process,
    dir: PathBuf,
    ready: String,
}

impl Drop for Dev {
    fn drop(&mut self) {
        if thread::panicking() {
            self.show_how_it_is();
        }
    }
}

impl Dev {
    /// The directory is gone when somebody reads of the failure.
    fn show_how_it_is(&self) {
        eprintln!("{:?}", self.try_ask(&["cluster", "health"]));
        for name in ["manager-1", "manager-2", "manager-3", "runner-1"] {
            let log = fs::read_to_string(self.dir.join(format!("{name}.log"))).unwrap_or_default();
            eprintln!("--- {name}\n{log}");
        }
    }

    fn start(dir: &Path, args: &[&str]) -> Self {
        Self::run(dir, dev(dir, args))
    }

    fn run(dir: &Path, mut command: Command) -> Self {
        let mut child = Process::spawn(command.stdout(Stdio::piped()));
        let mut ready = String::new();
        child.stdout().read_line(&mut ready).unwrap();
        let dir = dir.to_owned();
        Self { child, dir, ready }
    }

    fn pid(&self, name: &str) -> Option<i32> {
        let text = fs::read_to_string(self.dir.join(format!("{name}.pid"))).ok()?;
        Some(text.trim().parse().unwrap())
    }

    fn pids(&self) -> Vec<i32> {
        let names = ["manager-1", "manager-2", "manager-3", "runner-1"];
        names.map(|name| self.pid(name).unwrap()).to_vec()
    }

    /// The exit code after SIGTERM.
    fn stop(mut self) -> Option<i32> {
        self.child.signal(Signal::SIGTERM);
        self.child.wait().code()
    }

    /// What a noun of the command line prints.
    fn ask(&self, args: &[&str]) -> String {
        self.try_ask(args)
            .unwrap_or_else(|output| panic!("{args:?}: {output:?}"))
    }

    fn try_ask(&self, args: &[&str]) -> Result<String, Output> {
        let mut command = Command::new(QUORATE);
        command.arg("--timeout=30s");
        let output = command.arg("--dir").arg(&self.dir).args(args).output().unwrap();
        if output.status.success() {
            Ok(String::from_utf8(output.stdout).unwrap())
        } else {
            Err(output)
        }
    }
}

fn dev(dir: &Path, args: &[&str]) -> Command {
    let mut command = Command::new(QUORATE);
    // Other tests have containers on the same engine.
    command
        .args(["dev", "--no-adopt", "--runners", "1", "--data"])
        .arg(dir)
        .args(args);
    command
        .stdin(Stdio::null())
        .stdout(Stdio::null())
        .stderr(Stdio::null());
    command
}

/// The exit code and the words of a `quorate dev` that is to refuse.
fn refused(dir: &Path, args: &[&str]) -> (Option<i32>, String) {
    let mut child = Process::spawn(dev(dir, args).stderr(Stdio::piped()));
    until("`quorate dev` to exit", || child.status().is_some());
    (child.wait().code(), io::read_to_string(child.stderr()).unwrap())
}

fn until(what: &str, mut holds: impl FnMut() -> bool) {
    let end = Instant::now() + PATIENCE;
    while !holds() {
        assert!(Instant::now() < end, "waited {PATIENCE:?} for {what}");
        thread::sleep(Duration::from_millis(20));
    }
}

/// Room for the ports of three managers: the first one's API is at the first.
fn free_ports() -> Ports {
    Ports::take(23)
}

#[test]
fn a_cluster_serves_goes_on_and_ends_whole() {
    let dir = TempDir::new().unwrap();
    let place = dir.path().join("place");
    let ports = free_ports();
    let port = ports.first;
    let text = port.to_string();
    let dev = Dev::start(&place, &["--port", &text]);
    let urls = [port, port + 10, port + 20].map(|port| format!("https://127.0.0.1:{port}"));
    assert_eq!(dev.ready, format!("ready {}\n", urls.join(" ")));
    assert_eq!(
        fs::read_to_string(place.join("endpoints")).unwrap(),
        urls.join("\n") + "\n"
    );
    let mode = fs::metadata(place.join("admin.token"))
        .unwrap()
        .permissions()
        .mode();
    assert_eq!(mode & 0o777, 0o600);
    dev.ask(&["config", "put", "kept", "--value", "yes"]);
    assert_eq!(dev.ask(&["engine", "ls", "-q"]), "", "--no-adopt adds no engine");

    let (code, words) = refused(&place, &[]);
    assert!(
        code == Some(1) && words.contains("another `quorate dev` is using"),
        "{words}"
    );

    let before = dev.pid("manager-1").unwrap();
    send_signal(before, Signal::SIGKILL);
    until("manager-1 to be started again", || {
        dev.pid("manager-1").is_some_and(|pid| pid != before)
    });
    until("all to be well again", || {
        dev.try_ask(&["cluster", "health"]).is_ok()
    });

    let pids = dev.pids();
    assert_eq!(dev.stop(), Some(0));
    assert!(pids.iter().all(|pid| !lives(*pid)), "a child outlived it");

    let (code, words) = refused(&place, &["--managers", "1"]);
    assert!(
        code == Some(2) && words.contains("was created with --managers 3"),
        "{words}"
    );

    let mut dev = Dev::start(&place, &[]);
    assert_eq!(dev.ask(&["config", "get", "kept"]), "yes");
    let pids = dev.pids();
    dev.child.kill();
    until("the children to end with it", || {
        pids.iter().all(|pid| !lives(*pid))
    });
}

#[test]
#[ignore = "make test-system: needs git"]
fn git_ignores_a_new_directory_but_not_the_users_files() {
    let dir = TempDir::new().unwrap();
    let git = |args: &[&str]| Command::new("git").args(args).current_dir(&dir).output().unwrap();
    assert!(git(&["init"]).status.success());
    fs::create_dir(dir.path().join("project")).unwrap();
    for name in ["new", "project"] {
        let ports = free_ports();
        let args = ["--managers", "1", "--port", &ports.first.to_string()];
        assert_eq!(Dev::start(&dir.path().join(name), &args).stop(), Some(0));
    }
    fs::write(dir.path().join("project/main.py"), "").unwrap();
    let untracked = git(&["ls-files", "--others", "--exclude-standard", "new", "*.py"]);
    assert_eq!(String::from_utf8(untracked.stdout).unwrap(), "project/main.py\n");
}

#[test]
fn ready_is_not_printed_before_the_runner_has_joined() {
    let dir = TempDir::new().unwrap();
    let (place, said) = (dir.path().join("dev"), dir.path().join("said"));
    let ports = free_ports();
    let mut command = dev(&place, &["--managers", "1", "--port", &ports.first.to_string()]);
    command.stderr(fs::File::create(&said).unwrap());
    let dev = Dev::run(&place, command);
    let listed = dev.ask(&["container", "ls"]);
    // On a busy machine the wait may time out, which must be reported.
    let said = fs::read_to_string(said).unwrap();
    assert!(
        listed.contains(" ready ") || said.contains("runner-1 has not joined yet"),
        "{listed}{said}"
    );
}

/// It ended as a removed manager does, and was started again for ever. The next `quorate dev` waited for it for ever.
#[test]
fn a_removed_manager_stays_down() {
    let dir = TempDir::new().unwrap();
    let (place, said) = (dir.path().join("dev"), dir.path().join("said"));
    let ports = free_ports();
    let mut command = dev(&place, &["--port", &ports.first.to_string()]);
    command.stderr(fs::File::create(&said).unwrap());
    let dev = Dev::run(&place, command);
    let client = Client::builder()
        .endpoints([format!("https://127.0.0.1:{}", ports.first)])
        .token(fs::read_to_string(place.join("admin.token")).unwrap())
        .ca_pem(fs::read_to_string(place.join("ca.pem")).unwrap());
    install_crypto();
    let (client, runtime) = (client.build().unwrap(), Runtime::new().unwrap());
    // It is refused while another manager is not heard, and its outcome may be unknown.
    until("manager 3 to be removed", || {
        let _ = runtime.block_on(client.remove_manager(3));
        let status = runtime.block_on(client.cluster_status());
        status.is_ok_and(|status| status.managers.len() == 2)
    });
    until("it to stay down", || {
        let said = fs::read_to_string(&said).unwrap();
        said.contains("manager-3 was removed from the cluster; it stays down")
    });
    assert_eq!((dev.pid("manager-3"), dev.stop()), (None, Some(0)));

    let dev = Dev::start(&place, &[]);
    assert_eq!(dev.ready.matches("https://").count(), 2, "{}", dev.ready);
    assert_eq!(dev.pid("manager-3"), None);
}

/// The pause grew to 5 s whenever it was killed sooner than 10 s after its start, however well it served.
#[test]
fn a_manager_that_served_is_soon_started_again() {
    let dir = TempDir::new().unwrap();
    let (place, said) = (dir.path().join("dev"), dir.path().join("said"));
    let port = free_ports();
    let mut command = dev(&place, &["--managers", "1", "--port", &port.first.to_string()]);
    command.stderr(fs::File::create(&said).unwrap());
    let dev = Dev::run(&place, command);
    for _ in 0..5 {
        let before = dev.pid("manager-1").unwrap();
        until("it to serve", || dev.try_ask(&["config", "ls"]).is_ok());
        send_signal(before, Signal::SIGKILL);
        until("it to be started again", || {
            dev.pid("manager-1").is_some_and(|pid| pid != before)
        });
    }
    let said = fs::read_to_string(said).unwrap();
    assert_eq!(said.matches("restarting in").count(), 5, "{said}");
    // It may have been killed before anybody saw that it served, but not each time.
    assert!(!said.contains("restarting in 3.2s"), "{said}");
}

/// Whoever collects JSON lost the one line that said why a manager did not start.
#[test]
fn a_start_that_fails_says_so_in_the_format_of_the_log() {
    let taken = TcpListener::bind("127.0.0.1:0").unwrap();
    let listen = format!("api.listen={}", taken.local_addr().unwrap());
    for (wrong, words) in [
        (listen.as_str(), "cannot listen"),
        ("nam=x", "is not a known key"),
    ] {
        let mut manager = Command::new(QUORATE);
        manager.args(["manager", "--set", "logs.format=json", "--set", wrong]);
        let said = String::from_utf8(manager.output().unwrap().stderr).unwrap();
        let json = |line| serde_json::from_str::<serde_json::Value>(line).expect(line);
        let last = said.lines().map(json).collect::<Vec<_>>().pop().unwrap();
        assert_eq!(last["level"], "ERROR");
        assert!(last["message"].as_str().unwrap().contains(words), "{said}");
    }
}

#[test]
fn a_taken_port_is_named() {
    let dir = TempDir::new().unwrap();
    let ports = free_ports();
    let port = ports.first;
    let _taken = TcpListener::bind(("127.0.0.1", port + 11)).unwrap();
    let (code, words) = refused(dir.path(), &["--port", &port.to_string()]);
    let named = format!("port {} (peer port of manager 2) is in use", port + 11);
    assert!(code == Some(1) && words.contains(&named), "{words}");
    // The directory is not bound to ports that it never had.
    assert!(!dir.path().join("dev.toml").exists());
}

/// What a demonstration said, and its process id.
fn demo(args: &[&str]) -> (String, u32) {
    let ports = free_ports();
    let port = ports.first.to_string();
    let mut child = Process::spawn(
        Command::new(QUORATE)
            .args(["demo", "--once", "--port", &port])
            .args(args)
            .stdout(Stdio::piped()),
    );
    let words = io::read_to_string(child.stdout()).unwrap();
    assert!(child.wait().success(), "{words}");
    let said = |word: &str| words.lines().filter(|line| line.ends_with(word)).count();
    assert_eq!((said(": hello"), said(": bonjour")), (4, 2), "{words}");
    assert!(words.contains("the guest book has all "), "{words}");
    let spread = words.lines().find(|line| line.contains("the load has spread"));
    assert_eq!(
        spread.map(|line| line.matches("2 in ").count()),
        Some(3),
        "{words}"
    );
    (words, child.id())
}

#[test]
fn the_demonstration_works_with_processes() {
    let (words, _) = demo(&["--no-docker"]);
    assert!(
        words.contains("Not using Docker") && words.contains("All steps succeeded"),
        "{words}"
    );
}

#[test]
#[ignore = "make test-system: needs Docker"]
fn the_demonstration_works_with_containers_and_leaves_none() {
    require_docker();
    let (words, pid) = demo(&[]);
    assert!(
        words.contains("(docker kill)") && words.contains("All steps succeeded"),
        "{words}"
    );
    let containers = format!("label=quorate.demo={pid}");
    let left = docker::docker(&["ps", "--all", "--quiet", "--filter", &containers]);
    assert_eq!(left.unwrap(), "", "a container was left over");
    let image = docker::docker(&["images", "--quiet", &format!("quorate-demo:{pid}")]);
    assert_eq!(image.unwrap(), "", "the image was left over");
}
