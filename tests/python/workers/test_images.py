"""Images that are rebuilt, registries that fail and a busy engine. `make test-containerd` uses the other image store."""

import json
import secrets
import shutil
import socket
import subprocess
import time
from contextlib import suppress

from harness import TOOLS, docker, until

from .site_cluster import SOCKET, WorkerTest, port
from .slow_engine import SlowEngine

REGISTRY = TOOLS / "registry/bin/docker-registry"


def is_deleted(image: str) -> bool:
    try:
        docker("image", "inspect", image)
    except AssertionError as error:
        return "No such image" in str(error)
    return False


class ImageTest(WorkerTest):
    def start(self, engine: str = SOCKET) -> None:
        self.host = f"127.0.0.1:{port(1, 7)}"
        self.tag = f"{self.host}/app{secrets.token_hex(4)}"
        self.allow_images()
        self.start_worker("w1", self.cli("cluster", "join-token", "create", "--engine"), socket=engine)
        self.wait_for("engine", "w1", "connected")

    def build(self, word: str) -> str:
        """Builds an image that prints `word`, and returns its id."""
        project = self.home / "image"
        project.mkdir(exist_ok=True)
        shutil.copy("/bin/busybox", project)
        command = json.dumps(["/busybox", "sh", "-c", f"echo {word}; exec /busybox sleep 1000"])
        (project / "Dockerfile").write_text(f"FROM scratch\nLABEL {self.label}\nCOPY busybox /\nCMD {command}\n")
        docker("build", "--tag", self.tag, str(project))
        return docker("inspect", "--format", "{{.Id}}", self.tag)

    def deploy(self, *flags: str) -> str:
        done = self.attempt("agent", "deploy", "--name", "app", "--image", self.tag, *flags)
        self.assertEqual(done.returncode, 0, done.stderr)
        return done.stderr

    def digest(self) -> str:
        return self.get("agent", "get", "app")["spec"]["image_digest"]

    def prints(self, word: str) -> None:
        until(f"the agent prints `{word}`", lambda: word in self.attempt("agent", "logs", "app").stdout)

    def tags(self) -> list[str]:
        def attempt() -> list[str]:
            # The containerd image store fails a list if an image is removed meanwhile.
            with suppress(AssertionError):
                return [docker("images", "--format", "{{.Repository}}:{{.Tag}}", "--filter", f"label={self.label}")]
            return []

        [listed] = until("the engine lists its images", attempt)
        return [tag for tag in listed.split() if "<none>" not in tag]

    def marks(self) -> list[str]:
        return [tag for tag in self.tags() if ":quorate-" in tag]

    def remove_agent(self) -> None:
        self.cli("agent", "rm", "app", "--yes")
        until("the cluster's tags are removed", lambda: not self.marks())


class Rebuilds(ImageTest):
    def test_a_generation_keeps_its_image(self) -> None:
        self.start()
        # No container holds the image until the worker is uncordoned.
        self.cli("container", "cordon", "w1")
        first = self.build("first")
        self.deploy("--dry-run")
        self.assertEqual(self.marks(), [])
        self.deploy()
        second = self.build("second")
        # The classic store deletes a replaced image only now.
        docker("image", "prune", "--force", "--filter", f"label={self.label}")
        self.cli("container", "uncordon", "w1")
        self.prints("first")
        self.deploy()
        self.prints("second")

        # An earlier release has left no tag, and a new leader adds it.
        [mark] = (one for one in self.marks() if second.removeprefix("sha256:") in one)
        until("the first pool is deleted", lambda: len(self.listed("pool")) == 1)
        docker("rmi", mark)
        self.kill(f"manager-{self.get('cluster', 'status')['leader']}")
        until("the tag is back", lambda: mark in self.marks())

        self.cli("agent", "rollback", "app", "--to", "1")
        self.prints("first")
        self.remove_agent()
        self.assertEqual(self.tags(), [f"{self.tag}:latest"])
        # The engine removes the last tag and the image in two steps.
        until("the first image is deleted", lambda: is_deleted(first))


class Registries(ImageTest):
    def setUp(self) -> None:
        super().setUp()
        self.start()
        # No container holds the image until the worker is uncordoned.
        self.cli("container", "cordon", "w1")
        storage = {"filesystem": {"rootdirectory": str(self.home / "registry")}}
        config = self.home / "registry.yml"
        config.write_text(json.dumps({"version": "0.1", "http": {"addr": self.host}, "storage": storage}))
        line = [REGISTRY, "serve", config]
        self.processes["registry"] = subprocess.Popen(line, stdout=subprocess.DEVNULL, stderr=subprocess.DEVNULL)
        until("the registry listens", self.listens)

    def listens(self) -> bool:
        with socket.socket() as probe:
            return probe.connect_ex(("127.0.0.1", port(1, 7))) == 0

    def push(self, word: str) -> str:
        """Pushes a build as another machine would, and returns `name@digest`."""
        self.build(word)
        docker("push", self.tag)
        pinned = docker("inspect", "--format", "{{index .RepoDigests 0}}", self.tag)
        docker("rmi", self.tag)
        return pinned

    def test_an_outage_keeps_the_newer_image_and_the_users_images_stay(self) -> None:
        old, new = self.push("old"), self.push("new")
        for pinned in (old, new):
            docker("pull", pinned)
        docker("tag", old, self.tag)
        self.deploy()
        self.assertIn(self.digest(), new)

        self.kill("registry")
        refused = self.attempt("agent", "deploy", "--name", "app", "--image", self.tag)
        self.assertEqual(refused.returncode, 4, refused.stderr)
        self.assertIn("could look up the tag", refused.stderr)
        self.assertIn(self.digest(), new)
        self.assertEqual(len(self.marks()), 1)
        # The leader looks at the pools once a second, and leaves the tag of one that it never saw to its next full sweep.
        time.sleep(2)
        self.remove_agent()
        docker("inspect", old, new, self.tag)

    def test_an_image_runs_without_its_tag_and_its_registry(self) -> None:
        self.push("only")
        docker("pull", self.tag)
        self.deploy()
        self.kill("registry")
        docker("rmi", self.tag)
        self.cli("container", "uncordon", "w1")
        self.prints("only")


class BusyEngine(ImageTest):
    def test_slow_calls_and_a_lost_response_fail_no_deploy(self) -> None:
        path = self.home / "slow.sock"
        engine = self.enter(SlowEngine(path))
        self.start(str(path))
        self.build("first")
        engine.delay_always = ["engine-proof"]
        engine.delay_once = ["/info", "/containers/json.*quorate.pool", "/top", "POST .*/exec "]
        engine.lose_once = ["/containers/create"]
        self.assertNotIn("cannot", self.deploy("--wait"))
        self.prints("first")
        self.assertEqual(engine.delay_once + engine.lose_once, [])
        self.assertRegex(" ".join(self.docker_containers()), r"^\S+-1$", "the pool has kept its first container")

        second = self.build("second")
        engine.delay_once = ["/images/.*/json"]
        self.assertNotIn("warning", self.deploy())
        self.assertEqual(self.digest(), second)
