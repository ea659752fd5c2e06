"""Runs the commands of the README and of the first guides, and compares their output with what the pages show.

`QUORATE_PROGRAM` names the binary, and `QUORATE_PORT` the first of 23 free ports, which replaces the pages' 7400.
The lines below a `$ ` command must appear in its standard output, in that order. `…` matches any text.
"""

import os
import re
import secrets
import shlex
import shutil
import signal
import subprocess
import sys
import tempfile
import time
import unittest
from dataclasses import dataclass, field
from itertools import takewhile
from pathlib import Path

ROOT = Path(__file__).resolve().parents[2]
PORT = int(os.environ.get("QUORATE_PORT", "7400"))

# In seconds. It only ends a hang.
TIMEOUT = 600


@dataclass
class Step:
    command: str
    shown: list[str] = field(default_factory=list)


def steps(page):
    """Returns the `$ ` commands of a page's console blocks. A prompt such as `m1$ ` belongs to another machine."""
    found = []
    for block in re.findall(r"^```console\n(\$ .*?)^```", (ROOT / page).read_text(), re.MULTILINE | re.DOTALL):
        for line in block.splitlines():
            if line.startswith("$ "):
                found.append(Step(line[2:]))
            elif found[-1].command.endswith("\\"):
                found[-1].command += f"\n{line}"
            else:
                found[-1].shown.append(line)
    return found


def with_own_ports(text):
    return re.sub(r"(?<=:)74\d\d\b", lambda port: str(int(port[0]) - 7400 + PORT), text)


def shows(output, shown):
    """Whether the output has the shown lines in their order. The widths of columns do not matter."""
    lines = (" ".join(line.split()) for line in output.splitlines())
    patterns = (".*".join(map(re.escape, " ".join(with_own_ports(line).split()).split("…"))) for line in shown)
    return all(any(re.fullmatch(pattern, line) for line in lines) for pattern in patterns)


class Reader(unittest.TestCase):
    """Types commands in a directory that has the repository's examples."""

    def setUp(self):
        program = shutil.which(os.environ.get("QUORATE_PROGRAM", "quorate"))
        self.assertTrue(program, "put `quorate` on the PATH, or name it in QUORATE_PROGRAM")
        self.program = os.path.abspath(program)
        self.home = Path(tempfile.mkdtemp(prefix="quorate-manual-"))
        self.addCleanup(shutil.rmtree, self.home)
        shutil.copytree(ROOT / "examples/guestbook", self.home / "examples/guestbook")
        self.bin = self.home / "bin"
        self.bin.mkdir()
        # The default timeout of a request is too short for a busy machine.
        self.install("quorate", self.program, "--timeout=60s")
        if not shutil.which("curl"):
            self.install("curl", sys.executable, str(Path(__file__).with_name("curl.py")))
        # No login to another cluster, and no proxy.
        self.env = {"HOME": str(self.home), "PATH": f"{self.bin}:{os.environ['PATH']}"}
        self.dev = None
        self.functions = ""
        # Other tests have containers on this machine's Docker Engine.
        self.adoption = ["--no-adopt"]

    def install(self, name, *command):
        (self.bin / name).write_text(f'#!/bin/sh\nexec {shlex.join(command)} "$@"\n')
        (self.bin / name).chmod(0o755)

    def follow(self, page):
        for step in page:
            if step.command.startswith("make "):
                self.assert_make_has(step.command.split()[1])
            elif re.match(r"\w+\(\) ", step.command):
                self.functions += f"{step.command}\n"
            elif step.command.startswith("quorate dev"):
                self.start(step)
            else:
                self.type(step)

    def assert_make_has(self, target):
        self.assertTrue(re.search(rf"^{target}:", (ROOT / "Makefile").read_text(), re.MULTILINE), f"make {target}")

    def start(self, step):
        flags = shlex.split(with_own_ports(step.command), comments=True)[1:]
        line = [self.program, *flags, *self.adoption, "--port", str(PORT)]
        with open(self.home / "dev.log", "wb") as log:
            self.dev = subprocess.Popen(line, cwd=self.home, env=self.env, stdout=subprocess.PIPE, stderr=log, text=True)
        self.addCleanup(self.stop)
        ready = self.dev.stdout.readline()
        self.assertTrue(ready and shows(ready, step.shown), ready + (self.home / "dev.log").read_text())
        # `quorate dev` waits only 10 s for its runners, which may be too short on a busy machine.
        if "--runners" not in flags:
            self.type(Step("""until [ "$(quorate container ls | grep -c ' ready ')" = 2 ]; do sleep 0.2; done"""))

    def stop(self):
        self.dev.send_signal(signal.SIGINT)
        try:
            self.dev.communicate(timeout=TIMEOUT)
        finally:
            self.dev.kill()
        self.assertEqual(self.dev.returncode, 0)
        # An ordinary user cannot remove read-only directories.
        self.assertEqual(self.shell("find quorate-dev -type d ! -perm -u+w").stdout, "")

    def shell(self, command):
        """Runs a command line, and keeps the variables that it sets for the next one."""
        script = f"[ ! -e .variables ] || . ./.variables\nset -ae\n{with_own_ports(command)}\nexport -p > .variables"
        line = ["sh", "-c", self.functions + script]
        return subprocess.run(
            line, cwd=self.home, env=self.env, input="", capture_output=True, text=True, timeout=TIMEOUT, check=False
        )

    def type(self, step):
        deadline = time.monotonic() + TIMEOUT
        done = self.shell(step.command)
        # The page's number of retries is for an idle machine. Only failures are repeated, and never a wrong answer.
        while done.returncode != 0 and " --retry " in step.command and time.monotonic() < deadline:
            time.sleep(1)
            done = self.shell(step.command)
        if done.returncode != 0 or not shows(done.stdout, step.shown):
            shown = "\n".join(step.shown)
            events = self.shell("quorate events").stdout
            output = f"{done.stdout}{done.stderr}--- exit code {done.returncode}"
            self.fail(f"$ {step.command}\n{output}; the page shows:\n{shown}\n---\n{events}")

    def assert_failed_over(self):
        """Checks that the page's `kill` moved the guest book. A runner that is restarted in time would keep it."""
        self.type(Step("quorate agent get guestbook -o 'jsonpath=$.replicas[0].went_back.sync'", ["true"]))


class Readme(Reader):
    def test_the_example_survives_its_machine(self):
        self.follow(takewhile(lambda step: not step.command.startswith("docker "), steps("README.md")))
        self.assert_failed_over()
        self.follow(step for step in steps("README.md") if step.command.startswith("make "))

    def test_the_commands_of_the_parts(self):
        example = steps("README.md")
        deploy = next(index for index, step in enumerate(example) if step.command.startswith("quorate deploy"))
        self.follow(example[: deploy + 1])
        section = (ROOT / "README.md").read_text().split("\n## The parts\n")[1].split("\n## ")[0]
        commands = re.findall(r"\| `([^`]+)` \|$", section, re.MULTILINE)
        self.assertEqual(len(commands), 11, commands)
        # The system tests cover Docker and Redis.
        self.follow(Step(command) for command in commands if not command.startswith(("docker ", "quorate dev ")))


class GettingStarted(Reader):
    def test_the_guide_works_as_written(self):
        *guide, cleanup = steps("docs/getting-started.md")
        self.follow(guide)
        self.assert_failed_over()
        self.follow([cleanup])

    def test_a_newcomers_mistakes_get_plain_messages(self) -> None:
        self.start(Step("quorate dev"))
        self.type(Step("mkdir diary; echo 'date > notes; exec sleep 600' > diary/run.sh; quorate deploy diary"))
        self.type(Step("until quorate agent files diary | grep -q notes; do sleep 0.2; done"))
        self.assertNotIn(".quorate-files", self.shell("quorate agent files diary").stdout)

        deploy = self.shell("echo 'echo boom; exit 3' > diary/run.sh; quorate deploy diary")
        job = self.shell("quorate agent run --name once -- sh diary/missing.sh")
        for done in (deploy, job):
            self.assertIn("last output: ", done.stderr)
            self.assertNotIn("last words", done.stderr)

        split = self.shell("quorate agent deploy --name nap --restart never -- '/bin/sleep 600'")
        self.assertIn("a command is not split at spaces", split.stderr)


class DockerReader(Reader):
    """Gives the page's containers and network names of their own, and replaces its images, because there may be no registry."""

    def setUp(self) -> None:
        super().setUp()
        self.id = f"manual-{secrets.token_hex(4)}"
        self.label = f"quorate.test={self.id}"
        self.adoption = ["--adopt", self.label]
        self.addCleanup(self.remove_containers)
        # An empty image. The containers get this machine's programs as mounts.
        self.docker("import", "-", self.id, stdin=bytes(1024))
        mounts = [f"--volume {path}:{path}:ro" for path in ("/usr", "/bin", "/lib", "/lib64") if Path(path).exists()]
        self.image = f"--label {self.label} {' '.join(mounts)} {self.id}"
        # A range that is reserved for benchmarks, so that the scan reaches only the test's network.
        self.subnet = f"198.{18 + secrets.randbelow(2)}.{secrets.randbelow(256)}."

    def docker(self, *args: str, stdin: bytes = b"") -> list[str]:
        return subprocess.run(["docker", *args], input=stdin, stdout=subprocess.PIPE, check=True).stdout.decode().split()

    def remove_containers(self) -> None:
        for container in self.docker("ps", "--all", "--quiet", "--filter", f"label={self.label}"):
            self.docker("rm", "--force", "--volumes", container)
        for network in self.docker("network", "ls", "--quiet", "--filter", f"name={self.id}"):
            self.docker("network", "rm", network)
        self.docker("rmi", self.id)

    def adapt(self, text: str) -> str:
        text = re.sub(r"\b(box|lab|cache|follower)\b", rf"{self.id}-\1", text).replace("172.30.0.", self.subnet)
        text = text.replace("127.0.0.1:6379", "127.0.0.1:7409").replace("$(command -v quorate)", self.program)
        # The image of Redis starts the server unless it is given a command.
        text = re.sub(r"redis:8$", "redis:8 redis-server --protected-mode no", text)
        return re.sub(r"python:3-slim|redis:8", self.image, text)

    def follow_page(self, page: str) -> None:
        self.follow(Step(self.adapt(step.command), [self.adapt(line) for line in step.shown]) for step in steps(page))


class ReadmeWithDocker(DockerReader):
    def test_the_example_moves_into_a_container(self) -> None:
        self.follow_page("README.md")
        self.type(Step("quorate agent get guestbook -o 'jsonpath=$.container_name'", [f"{self.id}-box"]))


class ApiGuide(DockerReader):
    def test_the_guide_works_as_written(self) -> None:
        self.follow_page("docs/api.md")
