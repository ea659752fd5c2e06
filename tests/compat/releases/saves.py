"""The checks of cluster version 4: incremental saves of state directories, kept files, and the whole archives that runners of 0.4.0 send."""

import io
import itertools
import json
import tarfile
from functools import partial
from pathlib import Path

import objects
from cluster import MANAGERS, RUNNERS, Cluster
from harness import Features, progress, require, until

# This runner has `agents.save_archives`, and is never upgraded.
ARCHIVER = "archiver"

# Each agent keeps one word in this file.
FILE = "word"


class Version4(Features):
    """Saves, through the command line of the old release."""

    def __init__(self, cluster: Cluster, binary: Path) -> None:
        self._cluster = cluster
        self._binary = binary
        self._cli = partial(cluster.cli, binary)
        self._is_prepared = False
        self._numbers = itertools.count()
        self._words: dict[str, str] = {}

    def _deploy(self, name: str, runner: str, *flags: str, **checkpoint: int) -> None:
        spec = self._cluster.directory / f"{name}.json"
        fields = {"name": name, "command": "/bin/sleep", "args": ["100000"], "constraints": f"runner={runner}"}
        spec.write_text(json.dumps({**fields, "checkpoint": {"directory": True, **checkpoint}}))
        self._cli("agent", "deploy", "-f", spec, *flags)
        objects.wait_for_replicas(self._cluster, name, "running")

    def _shell(self, name: str, script: str) -> str:
        return self._cli("agent", "exec", name, "--", "/bin/sh", "-c", f'cd "$QUORATE_STATE_DIR" && {script}')

    def _saved_word(self, name: str, *options: str) -> str | None:
        path = self._cluster.directory / "saved.tar"
        path.unlink(missing_ok=True)
        self._cli("agent", "checkpoint", "get", name, "--out", path, *options)
        with tarfile.open(path) as archive:
            file = next((archive.extractfile(one) for one in archive if Path(one.name) == Path(FILE)), None)
            return file.read().decode() if file else None

    def _save(self, name: str, word: str) -> None:
        self._words[name] = word
        self._shell(name, f"printf {word} >{FILE}")
        until(f"agent {name} has saved {word!r}", lambda: self._saved_word(name) == word)

    def _is_incremental(self, name: str) -> bool:
        """An archive always has a digest. An incremental save has none at a manager that was never asked to compute it."""
        lists = (self._cluster.get(f"agents/{name}/checkpoints?digests=false", manager) for manager in MANAGERS)
        return any(not one["items"][-1]["sha256"] for one in lists)

    def _pause(self, name: str) -> None:
        self._cli("agent", "pause", name)
        objects.wait_for_state(self._cluster, name, "paused")

    def _restore_on(self, name: str, runner: str) -> None:
        """Resumes a paused agent on a runner that does not have its directory."""
        self._cli("agent", "update", name, "--constraints", f"runner={runner}")
        self._cli("agent", "resume", name)
        objects.wait_for_replicas(self._cluster, name, "running")
        found = self._shell(name, f"cat {FILE}")
        require(found == self._words[name], f"agent {name} has {found!r} on {runner}, not {self._words[name]!r}")

    def _put_large(self, name: str) -> None:
        path = self._cluster.directory / "large.tar"
        with tarfile.open(path, "w") as archive:
            for file, content in (("padding", bytes(65 << 20)), (FILE, b"uploaded")):
                member = tarfile.TarInfo(file)
                member.size = len(content)
                archive.addfile(member, io.BytesIO(content))
        self._cli("--timeout=60s", "agent", "checkpoint", "put", name, path)
        self._words[name] = "uploaded"

    def _deploy_project(self, word: str, runner: str, *flags: str) -> str:
        """Each start appends a word to two files beside the code, of which cluster version 3 keeps one. Returns both."""
        project = self._cluster.directory / "diary"
        project.mkdir(exist_ok=True)
        (project / "quorate.toml").write_text(f'keep_files = ["listed"]\nconstraints = "runner={runner}"')
        (project / "run.sh").write_text(f"printf {word} >>listed; printf {word} >>upload; exec /bin/sleep 100000")
        self._cli("deploy", project, *flags, "--", "/bin/sh", "run.sh")
        return self._cli("agent", "exec", "diary", "--", "/bin/cat", "listed", "upload")

    def prepare(self) -> None:
        self._is_prepared = True
        for name in ("converted", "archived"):
            self._deploy(name, RUNNERS[0], every_seconds=1)
            self._save(name, f"{name}-before")
            require(not self._is_incremental(name), f"agent {name} has an incremental save at cluster version 3")
        self._pause("archived")
        self._deploy_project("a", RUNNERS[0])
        progress("  state directories are saved as archives")

    def use(self) -> None:
        self._deploy("incremental", RUNNERS[0])
        for word in ("first", "second"):
            self._save("incremental", word)
        require(self._is_incremental("incremental"), "a new agent saves archives at cluster version 4")
        self._pause("incremental")
        self._restore_on("incremental", RUNNERS[1])
        if self._is_prepared:
            self._use_prepared_archives()
        self._use_large_archive()
        self._use_kept_files()
        self._add_archiver()
        progress("  incremental saves, kept files and archives work")

    def _use_kept_files(self) -> None:
        self._deploy_project("b", RUNNERS[1], "--keep-files")
        found = self._deploy_project("c", RUNNERS[0])
        expected = "abcabc" if self._is_prepared else "bcbc"
        require(found == expected, f"agent diary has {found!r} in its files, not {expected!r}")

    def _use_prepared_archives(self) -> None:
        # Its process has been running since cluster version 3.
        until("agent converted has an incremental save", lambda: self._is_incremental("converted"))
        self._save("converted", "converted-after")
        self._pause("converted")
        self._restore_on("converted", RUNNERS[1])
        self._restore_on("archived", RUNNERS[1])

    def _add_archiver(self) -> None:
        self._cluster.add_runners([ARCHIVER], self._binary, ["agents.save_archives=true"])
        # Kept files are never saved as archives.
        self._deploy("whole", ARCHIVER, "--set", "files.keep=false", every_seconds=1)
        self._cli("container", "cordon", ARCHIVER)

    def _use_large_archive(self) -> None:
        self._deploy("large", RUNNERS[0])
        self._pause("large")
        self._put_large("large")
        self._restore_on("large", RUNNERS[1])
        # This keeps the downloads of `require_kept` small.
        self._shell("large", "rm padding")
        self._save("large", "shrunk")

    def require_kept(self) -> None:
        """Also saves again in both forms, so that each combination of managers and runners has to accept a save."""
        for name in ("whole", "incremental"):
            self._save(name, f"{name}-{next(self._numbers)}")
        require(not self._is_incremental("whole"), "agent whole does not save archives")
        for endpoint in self._cluster.client_environment()["QUORATE_ENDPOINT"].split(","):
            for name, word in self._words.items():
                found = self._saved_word(name, "--endpoint", endpoint)
                require(found == word, f"{endpoint} has {found!r} in the save of agent {name}, not {word!r}")
