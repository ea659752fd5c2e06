//! Runs one Compose project, with PostgreSQL and Redis, with Docker Compose and then on `quorate dev`.

use std::{
    fs,
    path::{Path, PathBuf},
    process::{Command, Output},
};

use quorate::dev::docker::docker;
use tempfile::TempDir;

use super::{Dev, free_ports, until};
use crate::{adoption::yard, support::ports::Ports};

/// A copy of the project `shop`. Everything that it leaves on the engine has its id in a name or a label.
struct Shop {
    dir: TempDir,
    id: String,
    port: Ports,
}

impl Drop for Shop {
    fn drop(&mut self) {
        let (label, name) = (format!("label={}", self.label()), format!("name={}", self.id));
        for (list, filter, remove) in [
            ("ps --all", &label, "rm --force --volumes"),
            ("images", &label, "rmi --force"),
            ("volume ls", &name, "volume rm"),
            ("network ls", &name, "network rm"),
        ] {
            for id in listed(list, filter) {
                let _ = docker(&Vec::from_iter(remove.split(' ').chain([id.as_str()])));
            }
        }
    }
}

fn listed(command: &str, filter: &str) -> Vec<String> {
    let words = Vec::from_iter(command.split(' ').chain(["--quiet", "--filter", filter]));
    docker(&words)
        .unwrap_or_default()
        .lines()
        .map(String::from)
        .collect()
}

impl Shop {
    fn new() -> Self {
        let (dir, id) = (
            TempDir::new().unwrap(),
            format!("shop{:08x}", rand::random::<u32>()),
        );
        let shop = Self {
            dir,
            id,
            port: Ports::take(1),
        };
        let source = Path::new(env!("CARGO_MANIFEST_DIR")).join("tests/cluster/dev/shop");
        shop.ok(&format!(
            "cp -r '{}/.' . && chmod -R a+rX . && ./images.sh $ID {}",
            source.display(),
            shop.label()
        ));
        shop.edit("web/Dockerfile", "BASE", &format!("{}-clients", shop.id));
        shop
    }

    fn label(&self) -> String {
        format!("test={}", self.id)
    }

    fn path(&self, name: &str) -> PathBuf {
        self.dir.path().join(name)
    }

    fn edit(&self, name: &str, old: &str, new: &str) {
        let text = fs::read_to_string(self.path(name)).unwrap();
        assert!(text.contains(old), "{text}");
        fs::write(self.path(name), text.replace(old, new)).unwrap();
    }

    fn run(&self, line: &str) -> Output {
        let line = line.replace(
            "quorate ",
            &format!("'{}' --timeout=60s ", yard::program().display()),
        );
        let mut shell = Command::new("sh");
        shell.args(["-c", &line]).current_dir(&self.dir);
        shell.env("ID", &self.id).env("COMPOSE_PROJECT_NAME", &self.id);
        shell
            .env("PORT", self.port.first.to_string())
            .env("XDG_CACHE_HOME", self.path("cache"));
        shell
            .env("QUORATE_DIR", self.path("quorate-dev"))
            .output()
            .unwrap()
    }

    fn ok(&self, line: &str) -> String {
        let output = self.run(line);
        assert!(output.status.success(), "{line}: {output:?}");
        String::from_utf8(output.stdout).unwrap()
    }

    /// The page, as soon as one is served through the published port.
    fn visit(&self) -> String {
        let mut page = Vec::new();
        until("a page", || {
            page = self
                .run("curl --silent --fail --noproxy '*' http://127.0.0.1:$PORT/cgi-bin/visit")
                .stdout;
            !page.is_empty()
        });
        String::from_utf8(page).unwrap().trim().to_owned()
    }
}

#[test]
#[ignore = "make test-system: needs Docker, PostgreSQL"]
fn a_project_runs_as_with_docker_compose_and_keeps_its_data() {
    let shop = Shop::new();
    shop.ok("docker-compose -f compose.yaml up --detach --build");
    let expected = [shop.visit(), shop.visit()];
    assert_eq!(
        expected[1],
        "first: hello from greeting as 4321:8765, counted 2, .. visit 2"
    );
    shop.ok("docker-compose -f compose.yaml down --volumes --timeout 1");

    let (ports, mut command) = (free_ports(), Command::new(yard::program()));
    command.args([
        "dev",
        "--runners",
        "1",
        "--adopt",
        &shop.label(),
        "--port",
        &ports.first.to_string(),
    ]);
    command.current_dir(&shop.dir);
    let _dev = Dev::run(&shop.path("quorate-dev"), command);
    let apply = "quorate apply -f compose.yaml --wait=4m";
    shop.ok(apply);
    assert_eq!([shop.visit(), shop.visit()], expected);
    assert_eq!(shop.ok("quorate diff -f compose.yaml"), "");
    assert_eq!(shop.ok(apply).matches("is unchanged").count(), 4);

    let volume = listed("volume ls", &format!("name={}.data", shop.id)).remove(0);
    docker(&["kill", &listed("ps", &format!("volume={volume}"))[0]]).unwrap();
    assert!(shop.visit().ends_with("visit 3"));

    shop.edit("web/Dockerfile", "COPY visit", "COPY absent visit");
    shop.edit("texts/greeting", "hello", "bonjour");
    assert_eq!(shop.run(apply).status.code(), Some(1));
    assert!(shop.visit().starts_with("first: hello"));
    // The new container needs the port of the old one.
    shop.edit("web/Dockerfile", "absent ", "");
    shop.edit("web/visit", "first", "second");
    shop.ok(apply);
    assert_eq!(
        shop.visit(),
        "second: bonjour from greeting as 4321:8765, counted 5, ..... visit 5"
    );

    shop.ok("quorate agent rm $ID-web $ID-migrate $ID-db $ID-cache --yes");
    until("the containers and the network to be removed", || {
        listed("ps --all", &format!("label={}", shop.label())).is_empty()
            && listed("network ls", &format!("name={}", shop.id)).is_empty()
    });
    assert!(
        shop.ok("quorate pool projects")
            .contains(volume.trim_end_matches(".data"))
    );
    shop.ok(apply);
    // Redis has only the `VOLUME` of its image.
    let page = shop.visit();
    assert!(page.ends_with("counted 6, ...... visit 6"), "{page}");
    let unknown = shop.run("quorate pool projects absent");
    assert!(
        String::from_utf8_lossy(&unknown.stderr).contains("`quorate pool projects`"),
        "{unknown:?}"
    );
}
