"""The Compose set-up of `config/docker`, with other ports and image names, and a base image made of this machine's Python."""

import re
import shutil
import subprocess
import tarfile
from pathlib import Path

from harness import PROGRAM, ROOT, docker, until

from .site_cluster import MANAGERS, CommandLineTest, page, port

SETUP = ROOT / "config/docker"
PYTHON = "/usr/bin/python3"


def import_python(archive: Path, image: str) -> None:
    """Creates an image with Python, its standard library and a shell."""
    library = subprocess.check_output([PYTHON, "-c", "import sysconfig; print(sysconfig.get_path('stdlib'))"], text=True).strip()
    linked = subprocess.check_output(["ldd", PYTHON, *Path(library).glob("lib-dynload/*.so")], text=True)
    with tarfile.open(archive, "w", dereference=True) as files:
        for path in {PYTHON, *re.findall(r"(/\S+) \(0x", linked)}:
            files.add(path)
        files.add(library, filter=lambda entry: None if re.search(r"/(config-|test$)", entry.name) else entry)
        files.add("/bin/busybox", "bin/sh")
        files.add("/tmp", recursive=False)
    docker("import", "--change", "ENV PATH=/usr/local/bin:/usr/bin:/bin", str(archive), image)


class ComposeSetup(CommandLineTest):
    def compose(self, *args: str) -> str:
        line = ["docker-compose", "--project-name", self.project, *args]
        env = self.env | {"RUNNER_BASE": f"{self.project}-base"}
        done = subprocess.run(line, cwd=self.home / "setup", env=env, capture_output=True, text=True, check=False)
        self.assertEqual(done.returncode, 0, done.stdout + done.stderr)
        return done.stdout.strip()

    def setUp(self) -> None:
        super().setUp()
        self.project = f"quorate-{self.label.partition('=')[2]}"
        setup = Path(shutil.copytree(SETUP, self.home / "setup"))
        for file in (setup / "compose.yaml", setup / "runner.Dockerfile"):
            text = file.read_text().replace("quorate:latest", self.project)
            file.write_text(
                re.sub(r"127\.0\.0\.1:74(\d)(\d)", lambda old: f"127.0.0.1:{port(int(old[1]) + 1, int(old[2]))}", text)
            )

        context = self.home / "dist"
        context.mkdir()
        shutil.copy(SETUP / "Dockerfile", context)
        shutil.copy(PROGRAM, context / "quorate")
        docker("build", "--tag", self.project, str(context))
        self.addCleanup(docker, "rmi", "--force", self.project)
        import_python(self.home / "base.tar", f"{self.project}-base")
        self.addCleanup(docker, "rmi", "--force", f"{self.project}-base")

        self.addCleanup(self.compose, "down", "--volumes", "--rmi", "local", "--timeout", "1")
        self.compose("up", "--detach", "--build")
        docker("cp", f"{self.compose('ps', '--all', '--quiet', 'init')}:/bundle", str(self.home / "bundle"))

    def wait_for_output(self, word: str) -> None:
        def is_printed() -> bool:
            return all(word in self.attempt("agent", "logs", "greeter", "--replica", number).stdout for number in "12")

        until(f"both replicas print {word}", is_printed)

    def test_the_first_example_runs_and_the_gateways_serve(self) -> None:
        for runner in ("runner-1", "runner-2"):
            self.wait_for("container", runner, "ready")
        for word in ("hello", "bonjour"):
            (self.home / "greeter.py").write_text(f'import time; print("{word}"); time.sleep(3600)\n')
            self.cli("deploy", "greeter.py", "--replicas", "2", "--spread", "container")
            self.wait_for_output(word)
        self.cli("agent", "rollback", "greeter", "--wait")
        self.wait_for_output("hello")

        server = "echo served > index.html; exec python3 -m http.server $PORT"
        self.cli("agent", "deploy", "--name", "web", "--expose", "http", "--wait", "--", "sh", "-c", server)
        token = self.cli("token", "create", "caller", "--agent", "web")
        for number in MANAGERS:
            until(f"gateway {number} serves", lambda number=number: page(number, "/web/", token) == "served\n")
