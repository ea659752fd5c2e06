"""The checks of cluster version 4: incremental saves of state directories, beside the archives and runners of the old release."""

import io
import json
import tarfile
from functools import partial
from pathlib import Path

import objects
from cluster import MANAGERS, RUNNERS, Cluster
from harness import progress, require, require_finalize_advice, until

# These are never upgraded. A move from one to the other needs both a save and a restore.
OLD_RUNNERS = ("old-1", "old-2")

# Each agent keeps one word in this file.
FILE = "word"


class Version4:
    """Incremental saves. The old release takes part only if it lacks them, which is when `require_rejected` is called."""

    def __init__(self, cluster: Cluster, binary: Path) -> None:
        self._cluster = cluster
        self._binary = binary
        self._cli = partial(cluster.cli, binary)
        self._has_old_runners = False
        # Cluster version 1 has no state directories.
        self._has_archives = False
        self._has_project = False
        self._words: dict[str, str] = {}

    def _deploy(self, name: str, runner: str, **checkpoint: int) -> None:
        spec = self._cluster.directory / f"{name}.json"
        fields = {"name": name, "command": "/bin/sleep", "args": ["100000"], "constraints": f"runner={runner}"}
        spec.write_text(json.dumps({**fields, "checkpoint": {"directory": True, **checkpoint}}))
        self._cli("agent", "deploy", "-f", spec)
        objects.wait_for_replicas(self._cluster, name, "running")

    def _shell(self, name: str, script: str) -> str:
        return self._cli("agent", "exec", name, "--", "/bin/sh", "-c", f'cd "$QUORATE_STATE_DIR" && {script}')

    def _saved_word(self, name: str, binary: Path, *options: str) -> str | None:
        path = self._cluster.directory / "saved.tar"
        path.unlink(missing_ok=True)
        self._cluster.cli(binary, "agent", "checkpoint", "get", name, "--out", path, *options)
        with tarfile.open(path) as archive:
            file = next((archive.extractfile(one) for one in archive if Path(one.name) == Path(FILE)), None)
            return file.read().decode() if file else None

    def _save(self, name: str, word: str) -> None:
        self._words[name] = word
        self._shell(name, f"printf {word} >{FILE}")
        until(f"agent {name} has saved {word!r}", lambda: self._saved_word(name, self._binary) == word)

    def _is_incremental(self, name: str) -> bool:
        """An archive always has a digest. An incremental save has none at a manager that was never asked to compute it."""
        lists = (self._cluster.get(f"agents/{name}/checkpoints?digests=false", manager) for manager in MANAGERS)
        return any(not one["items"][-1]["sha256"] for one in lists)

    def _pause(self, name: str) -> None:
        self._cli("agent", "pause", name)
        objects.wait_for_state(self._cluster, name, "paused")

    def _resume_on(self, name: str, runner: str) -> None:
        self._cli("agent", "update", name, "--constraints", f"runner={runner}")
        self._cli("agent", "resume", name)

    def _restore_on(self, name: str, runner: str) -> None:
        """Resumes a paused agent on a runner that does not have its directory."""
        self._resume_on(name, runner)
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

    def _deploy_project(self, binary: Path, word: str, runner: str, *flags: str) -> str:
        """Each start appends a word to two files beside the code, of which version 0.3 keeps one. Returns both."""
        project = self._cluster.directory / "diary"
        project.mkdir(exist_ok=True)
        (project / "quorate.toml").write_text(f'keep_files = ["listed"]\nconstraints = "runner={runner}"')
        (project / "run.sh").write_text(f"printf {word} >>listed; printf {word} >>upload; exec /bin/sleep 100000")
        self._cluster.cli(binary, "deploy", project, *flags, "--", "/bin/sh", "run.sh")
        return self._cli("agent", "exec", "diary", "--", "/bin/cat", "listed", "upload")

    def require_rejected(self) -> None:
        self._has_old_runners, self._has_archives = True, self._cluster.version() >= 2
        self._cluster.add_runners(OLD_RUNNERS, self._cluster.first_binary)
        if self._has_archives:
            for name, runner in (("converted", RUNNERS[0]), ("archived", OLD_RUNNERS[0]), ("remaining", OLD_RUNNERS[0])):
                self._deploy(name, runner, every_seconds=1)
                self._save(name, f"{name}-before")
                require(not self._is_incremental(name), f"agent {name} has an incremental save before the cluster was finalized")
            self._pause("archived")
            require_finalize_advice({"a checkpoint above 64 MiB": partial(self._put_large, "archived")})
            progress("  state directories are saved as archives, and one above 64 MiB was rejected")
        self._has_project = self._cluster.version() >= 3
        if self._has_project:
            self._deploy_project(self._cluster.first_binary, "a", RUNNERS[0])
            require_finalize_advice({"`files`": partial(self._cli, "agent", "update", "diary", "--keep-files")})
        # The checks of the other versions expect new runners.
        self._cli("container", "cordon", *OLD_RUNNERS)

    def use(self) -> None:
        self._deploy("incremental", RUNNERS[0])
        for word in ("first", "second"):
            self._save("incremental", word)
        require(self._is_incremental("incremental"), "a new agent saves archives after the cluster was finalized")
        found = self._saved_word("incremental", self._cluster.first_binary)
        require(found == "second", f"the old command line got {found!r} from an incremental save")
        if self._has_old_runners:
            self._cli("container", "uncordon", *OLD_RUNNERS)
            self._require_old_runners_avoided("incremental")
        self._pause("incremental")
        self._restore_on("incremental", RUNNERS[1])
        if self._has_archives:
            self._use_archives()
        self._use_large_archive()
        self._use_kept_files()
        progress("  incremental saves and archives above 64 MiB work")

    def _use_kept_files(self) -> None:
        self._deploy_project(self._binary, "b", RUNNERS[1], "--keep-files")
        self._cluster.cli(self._cluster.first_binary, "agent", "get", "diary")
        if self._has_project:
            found = self._deploy_project(self._cluster.first_binary, "c", RUNNERS[0])
            require(found == "abcabc", f"agent diary has {found!r} in its files")
            progress("  the files of an old project are carried over, and outlive a deploy with the old command line")

    def _require_old_runners_avoided(self, name: str) -> None:
        reason = "older than 0.4" if self._has_archives else "older than 0.2"
        self._pause(name)
        epoch = self._cluster.get(f"agents/{name}")["replicas"][0]["epoch"]
        self._resume_on(name, OLD_RUNNERS[0])

        def waits() -> bool:
            replica = self._cluster.get(f"agents/{name}")["replicas"][0]
            require(not replica["placement"] and reason in (replica["reason"] or ""), f"its replica is {replica}")
            return True

        until(f"agent {name} waits for a newer runner", waits)
        require(self._cluster.get(f"agents/{name}")["replicas"][0]["epoch"] == epoch, f"agent {name} was placed on an old runner")

    def _use_archives(self) -> None:
        # Its process has been running since before the cluster was finalized.
        until("agent converted has an incremental save", lambda: self._is_incremental("converted"))
        self._save("converted", "converted-after")
        self._pause("converted")
        self._restore_on("converted", RUNNERS[1])
        self._restore_on("archived", RUNNERS[1])
        self._save("remaining", "remaining-after")
        self._pause("remaining")
        self._restore_on("remaining", OLD_RUNNERS[1])
        self._save("remaining", "remaining-moved")
        progress("  archives are restored, and old runners still save and restore their directories")

    def _use_large_archive(self) -> None:
        self._deploy("large", RUNNERS[0])
        self._pause("large")
        self._put_large("large")
        self._restore_on("large", RUNNERS[1])
        # This keeps the downloads of `require_kept` small.
        self._shell("large", "rm padding")
        self._save("large", "shrunk")

    def require_kept(self) -> None:
        for endpoint in self._cluster.client_environment()["QUORATE_ENDPOINT"].split(","):
            for name, word in self._words.items():
                found = self._saved_word(name, self._cluster.first_binary, "--endpoint", endpoint)
                require(found == word, f"{endpoint} has {found!r} in the save of agent {name}, not {word!r}")
