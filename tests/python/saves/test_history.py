"""Going back to an earlier save, and reading its files, with the command line and the Python client."""

import json
import os
import subprocess
import tarfile
from datetime import datetime, timedelta, timezone
from typing import Any

from harness import ClusterTest, until

from quorate import NotFound, QuorateError


class History(ClusterTest):
    def run_in(self, agent: str, script: str) -> str:
        return self.cluster.cli("agent", "exec", agent, "--", "sh", "-c", script)

    def fails(self, *args: str, token: str | None = None) -> str:
        done = self.cluster.run("agent", *args, token=token)
        self.assertNotEqual(done.returncode, 0, done.stdout)
        return done.stderr

    def last_save(self, agent: str) -> dict[str, Any]:
        """Pauses an agent, because the save after an exit always stays in the history."""
        self.cluster.cli("agent", "pause", agent, "--wait")
        return self.client.saves(agent)[-1]

    def test_kept_files_go_back_and_the_restore_is_undone(self) -> None:
        project = self.cluster.home / "notes"
        project.mkdir()
        (project / "main.py").write_text("import time\ntime.sleep(3600)\n")
        (project / "quorate.toml").write_text("update = { settle_seconds = 0 }\n")
        self.cluster.cli("deploy", str(project))
        self.run_in("notes", "echo good > $QUORATE_CODE_DIR/note")
        good = self.last_save("notes")
        self.cluster.cli("agent", "resume", "notes", "--wait")
        self.run_in("notes", "cd $QUORATE_CODE_DIR; echo bad > note; touch added")
        look = "cd $QUORATE_CODE_DIR; cat note; ls"

        epoch = self.client.agent("notes")["epoch"]
        oldest = self.client.saves("notes")[0]["version"]
        too_early = self.fails("restore", "notes", "--to", "2d ago")
        self.assertIn(f"the nearest is version {oldest} of ", too_early)
        self.assertIn("`quorate agent checkpoint ls", too_early)
        self.assertIn("`10m ago`", self.fails("restore", "notes", "--to", "yesterday"))
        for command in (["restore", "notes", "--to", str(good["version"])], ["files", "notes"]):
            self.assertIn("(forbidden)", self.fails(*command, token=self.cluster.token("viewer")))
        self.assertRaises(NotFound, self.client.restore, "notes", timedelta(days=2))
        self.assertEqual(self.client.agent("notes")["epoch"], epoch)

        time = datetime.fromtimestamp((good["saved_at"] + 1) / 1000, timezone.utc)
        said = self.cluster.cli("agent", "restore", "notes", "--to", time.isoformat())
        self.assertIn(f"notes/1 runs from save {good['version']} of ", said)
        self.assertEqual(self.run_in("notes", look).split(), ["good", "main.py", "note"])
        self.assertNotIn("went_back", self.client.agent("notes")["replicas"][0])

        undone = self.client.restore("notes", int(said.strip().rstrip("`").split()[-1]))
        self.assertEqual(self.run_in("notes", look).split(), ["bad", "added", "main.py", "note"])
        self.assertEqual(self.cluster.cli("agent", "files", "notes", "note", f"--at={undone['replaced']}", "--out=-"), "good\n")

    def test_the_files_of_a_stopped_replica_are_listed_and_downloaded(self) -> None:
        self.cluster.deploy("store", command="sleep", args=["3600"], checkpoint={"directory": True})
        policy = self.client.agent("store")["spec"]["checkpoint"]
        self.assertEqual((policy["keep"], policy["history"]), (3, True))
        long_name, content, source = "d/" + "n" * 150, os.urandom(5_000_001), self.cluster.home / "source"
        source.write_bytes(content)
        script = (
            f"cd $QUORATE_STATE_DIR; mkdir d many; cat > {long_name}; : > empty; ln -s empty link; cd many; touch $(seq 1100)"
        )
        with source.open("rb") as stdin:
            line = [str(self.cluster.program), "agent", "exec", "-i", "store", "--", "sh", "-c", script]
            subprocess.run(line, env=self.cluster.env, cwd=self.cluster.home, stdin=stdin, check=True)
        save = self.last_save("store")
        until("the replica has ended", lambda: not self.client.agent("store")["replicas"][0]["placement"])

        listed = json.loads(self.cluster.cli("agent", "files", "store", "-o", "json"))
        self.assertEqual((listed["version"], listed["bytes"], len(listed["items"])), (save["version"], len(content), 1105))
        self.assertEqual(listed["items"], self.client.files("store"))
        found = [(one["path"], one["kind"], one["bytes"]) for one in self.client.files("store", "d")]
        self.assertEqual(found, [("d", "directory", 0), (long_name, "file", len(content))])

        copy = self.cluster.home / "copy"
        for path, expected in ((long_name, content), ("empty", b"")):
            self.cluster.cli("agent", "files", "store", path, "--out", str(copy))
            self.assertEqual(copy.read_bytes(), expected)
        self.assertEqual(self.client.download_file("store", long_name, copy, at=timedelta(0)), save["version"])
        self.assertEqual(copy.read_bytes(), content)
        self.client.download_file("store", "d", copy)
        with tarfile.open(copy) as archive:
            self.assertEqual(archive.getnames(), ["d", long_name])
        for path in ("absent", "../d", "link/x"):
            self.assertIn(f"has no file `{path}`", self.fails("files", "store", path, "--out", str(copy)))
        with self.assertRaisesRegex(QuorateError, "beyond the end"):
            self.client.api("GET", "agents/store/files/content", path="empty", offset=1)

        said = self.cluster.cli("agent", "restore", "store", "--to", str(save["version"]))
        self.assertIn("is not running; its next start will be from", said)

    def test_a_listing_continues_after_its_save_is_gone(self) -> None:
        self.cluster.deploy("paged", command="sleep", args=["3600"], checkpoint={"directory": True})
        self.run_in("paged", "cd $QUORATE_STATE_DIR; touch a b")
        self.last_save("paged")
        until("the replica has ended", lambda: not self.client.agent("paged")["replicas"][0]["placement"])
        first = self.client.api("GET", "agents/paged/files", limit=1)
        self.cluster.cli("agent", "checkpoint", "rm", "paged", str(first["version"]), "--yes")
        second = self.client.api("GET", "agents/paged/files", limit=1, **{"continue": first["continue"]})
        self.assertEqual([page["items"][0]["path"] for page in (first, second)], ["a", "b"])
