//! Runs the commands of the README and of the first guides against `quorate dev`.

use std::{fs, path::Path, process::Command};

use quorate::dev::docker;
use tempfile::TempDir;

use super::{Dev, QUORATE, free_ports, until};
use crate::adoption::yard;

const CONTAINERS: &str = include_str!("../../../docs/containers.md");

/// Returns the commands of a page's console blocks between two texts.
fn commands_between(page: &'static str, from: &str, to: &str) -> Vec<&'static str> {
    let (section, _) = page.split_once(from).unwrap().1.split_once(to).unwrap();
    section
        .lines()
        .filter_map(|line| line.strip_prefix("$ "))
        .collect()
}

/// Runs a command line that must succeed, with `program` on the `PATH`, and returns its output.
fn shell(program: &Path, dir: &Path, line: &str) -> String {
    let path = format!(
        "{}:{}",
        program.parent().unwrap().display(),
        std::env::var("PATH").unwrap()
    );
    // Some of the commands would otherwise wait without a limit.
    let mut shell = Command::new("timeout");
    shell.args([
        "180",
        "sh",
        "-c",
        &line.replace("quorate agent ", "quorate --timeout=60s agent "),
    ]);
    // This home directory has no login to another cluster.
    shell.env("HOME", dir).env_remove("XDG_CONFIG_HOME");
    let output = shell.current_dir(dir).env("PATH", path).output().unwrap();
    assert!(output.status.success(), "{line}: {output:?}");
    String::from_utf8(output.stdout).unwrap()
}

/// Runs a class of `tests/docs/test_manual.py`, which compares each command's output with the page.
fn follow(class: &str) {
    follow_with(Path::new(QUORATE), class);
}

/// Like [`follow`], with another build of the binary.
fn follow_with(program: &Path, class: &str) {
    let ports = free_ports();
    let output = Command::new("python3")
        .args(["-B", "-m", "unittest", "--verbose"])
        .arg(format!("test_manual.{class}"))
        .current_dir(Path::new(env!("CARGO_MANIFEST_DIR")).join("tests/docs"))
        .env("QUORATE_PROGRAM", program)
        .env("QUORATE_PORT", ports.first.to_string())
        .output()
        .unwrap();
    let text = [output.stdout, output.stderr].concat();
    assert!(output.status.success(), "{}", String::from_utf8_lossy(&text));
}

#[test]
fn the_readme_works_as_written() {
    follow("Readme");
}

#[test]
fn the_first_guide_works_as_written() {
    follow("GettingStarted");
}

#[test]
#[ignore = "make test-system: needs Docker"]
fn the_readme_works_with_its_container() {
    follow_with(&yard::program(), "ReadmeWithDocker");
}

#[test]
#[ignore = "make test-system: needs Docker, Redis"]
fn the_guide_to_the_api_works_as_written() {
    follow_with(&yard::program(), "ApiGuide");
}

/// Removes a container and its image, which have one name.
struct Made(String);

impl Drop for Made {
    fn drop(&mut self) {
        let _ = docker::docker(&["rm", "--force", "--volumes", &self.0]);
        let _ = docker::docker(&["rmi", "--force", &self.0]);
    }
}

/// Returns the arguments of `docker run` for a substitute of the Python image: an empty image with this machine's programs.
fn python_image(name: &str, work: &Path) -> String {
    let archive = work.join("empty.tar");
    fs::write(&archive, [0; 1024]).unwrap();
    docker::docker(&["import", archive.to_str().unwrap(), name]).unwrap();
    let shared = ["/usr", "/bin", "/lib", "/lib64"].into_iter();
    let shared = shared.filter(|dir| Path::new(dir).exists());
    let mounts: Vec<_> = shared.map(|dir| format!("--volume {dir}:{dir}:ro")).collect();
    format!("{} {name}", mounts.join(" "))
}

#[test]
#[ignore = "make test-system: needs Docker"]
fn the_guide_to_containers_runs_an_agent_in_an_adopted_container() {
    let program = yard::program();
    let dir = TempDir::new().unwrap();
    let (place, said) = (dir.path().join("quorate-dev"), dir.path().join("said"));
    let made = Made(format!("quorate-readme-{:08x}", rand::random::<u32>()));
    // Other tests have containers on the same engine.
    let label = format!("quorate.test={}", made.0);
    let image = format!("--label {label} {}", python_image(&made.0, dir.path()));
    let ports = free_ports();
    let mut command = Command::new(&program);
    command.args([
        "dev",
        "--adopt",
        &label,
        "--port",
        &ports.first.to_string(),
        "--data",
    ]);
    command.arg(&place).stderr(fs::File::create(&said).unwrap());
    let _dev = Dev::run(&place, command);

    let run = |line: &str| {
        let line = line.replace("mybox", &made.0).replace("python:3-slim", &image);
        shell(&program, dir.path(), &line)
    };
    let mut greetings = ["hello", "bonjour"].into_iter();
    for line in commands_between(CONTAINERS, "## Try it with Docker", "\n## ") {
        if line.starts_with("quorate agent logs") {
            let greeting = greetings.next().unwrap();
            until(greeting, || run(line).contains(greeting));
            assert!(run("quorate agent get boxed").contains(&made.0));
        } else {
            run(line);
        }
    }
    assert_eq!(greetings.next(), None);
    let said = fs::read_to_string(said).unwrap();
    assert!(
        said.contains("to add a container to the cluster: `docker run"),
        "{said}"
    );
}
