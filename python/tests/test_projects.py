"""Bundles, `Client.deploy` of a directory, and the FastAPI and LangGraph examples, against a real cluster."""

import asyncio
import hashlib
import json
import os
import shutil
import subprocess
import tempfile
import unittest
from collections.abc import Callable
from pathlib import Path
from typing import Any
from unittest.mock import patch

from cluster import PACKAGE, PATIENCE, Cluster, until

import quorate
from quorate import AsyncClient, Client
from quorate._http import Call, Wire

EXAMPLES = PACKAGE.parent / "examples"

# A first deployment may download its dependencies.
DEPLOY_SECONDS = 4 * PATIENCE

cluster: Cluster
client: Client


def setUpModule() -> None:
    global cluster, client
    cluster = Cluster("--no-adopt")
    unittest.addModuleCleanup(cluster.close)
    client = cluster.client


def run(*words: object) -> None:
    """Runs the command line, with the caller's home directory for the caches of uv and pip."""
    line = [str(word) for word in (cluster.program, "--dir", cluster.directory, "--timeout=30s", *words)]
    done = subprocess.run(line, capture_output=True, text=True, timeout=DEPLOY_SECONDS, check=False)
    assert done.returncode == 0, done.stderr


class Interrupted(Exception):
    pass


def interrupt(done: int, total: int) -> None:
    if done > total // 2:
        raise Interrupted


def recorder(seen: list[int]) -> Callable[[int, int], None]:
    return lambda done, _: seen.append(done)


class InDirectory(unittest.TestCase):
    def setUp(self) -> None:
        self.dir = Path(tempfile.mkdtemp(dir=cluster.home))


class Bundles(InDirectory):
    def setUp(self) -> None:
        super().setUp()
        self.data, self.archive, self.copy = os.urandom(1 << 20), self.dir / "archive", self.dir / "copy"
        self.archive.write_bytes(self.data)

    def test_interrupted_transfers_resume(self) -> None:
        sent: list[int] = []
        with patch("quorate._deploy.MAX_PART", 1 << 18):
            self.assertRaises(Interrupted, client.upload_bundle, self.archive, progress=interrupt)
            sha256 = client.upload_bundle(self.archive, progress=recorder(sent))
        self.assertEqual((sha256, sent), (hashlib.sha256(self.data).hexdigest(), [3 << 18, 4 << 18]))
        self.assertRaises(Interrupted, client.download_bundle, sha256, self.copy, progress=interrupt)
        self.assertFalse(self.copy.exists())
        received: list[int] = []
        client.download_bundle(sha256, self.copy, progress=recorder(received))
        self.assertGreater(received[0], 1 << 19)
        self.assertEqual((self.copy.read_bytes(), list(self.dir.glob("*.part"))), (self.data, []))

    def test_a_download_continues_after_a_broken_connection(self) -> None:
        sha256, really_open = client.upload_bundle(self.archive), client._transport.open
        offsets = []

        def open_and_cut(call: Call) -> Wire:
            offsets.append(call.query["offset"])
            wire = really_open(call)
            wire.answer.length = min(wire.answer.length or 0, 1 << 19)
            return wire

        with patch.object(client._transport, "open", open_and_cut):
            client.download_bundle(sha256, self.copy)
        self.assertEqual((offsets, self.copy.read_bytes()), ([0, 1 << 19], self.data))

    def test_damaged_data_is_refused(self) -> None:
        with patch("quorate._deploy.MAX_PART", 1 << 18), self.assertRaises(quorate.Invalid):
            client.upload_bundle(self.archive, progress=lambda *_: self.archive.write_bytes(bytes(1 << 20)))
        sha256 = client.upload_bundle(self.archive)
        Path(f"{self.copy}.{sha256[:12]}.part").write_bytes(b"damaged")
        self.assertRaisesRegex(quorate.QuorateError, "checksum", client.download_bundle, sha256, self.copy)
        self.assertEqual(list(self.dir.iterdir()), [self.archive])
        self.assertRaises(quorate.NotFound, client.download_bundle, "0" * 64, self.copy)
        self.assertRaises(ValueError, client.download_bundle, "../agents", self.copy)

    def test_an_uploaded_archive_runs(self) -> None:
        (self.dir / "app").mkdir()
        (self.dir / "app/note").write_text("from the bundle\n")

        async def deploy() -> None:
            async with AsyncClient(directory=cluster.directory) as other:
                code = await other.upload_bundle(shutil.make_archive(str(self.dir / "code"), "gztar", self.dir / "app"))
                spec = {"name": "note", "kind": "job", "command": "cat", "args": ["note"], "bundles": {"code": code}}
                await other.deploy(spec, wait=PATIENCE)

        asyncio.run(deploy())
        self.assertIn("from the bundle", [line["text"] for line in client.logs("note")])


class Dangers(unittest.TestCase):
    def test_a_dangerous_update_needs_allow_and_a_repeat_gets_its_first_answer(self) -> None:
        run("gateway", "allow", "hook")
        private = {"name": "hook", "command": "sleep", "args": ["1000"], "expose": {"protocol": "webhook"}}
        public = {**private, "expose": {"protocol": "webhook", "auth": "none"}}
        client.deploy(private)
        self.addCleanup(client.remove, "hook")
        with self.assertRaises(quorate.DangerousChange) as refused:
            client.deploy(public)
        self.assertEqual([one["danger"] for one in refused.exception.problem["dangers"]], ["public"])
        self.assertRaises(quorate.Invalid, client.deploy, public, allow=["everything"])
        self.assertEqual(client.deploy(public, allow=["public"])["spec"]["expose"]["auth"], "none")

        # The request was harmless at first, and would be refused by now.
        headers = {"content-type": "application/json", "idempotency-key": "once"}
        call = Call("PUT", "/api/v1/agents/hook", {}, json.dumps(public).encode(), headers)
        first = client._transport.call(call).json()
        client.deploy(private)
        self.assertEqual(client._transport.call(call).json(), first)
        self.assertEqual(client.agent("hook")["spec"]["expose"]["auth"], "token")


class Projects(InDirectory):
    def test_a_failure_carries_the_traceback_and_the_environment_names_no_other_cluster(self) -> None:
        (self.dir / "main.py").write_text("raise KeyError('no such setting')\n")
        # On a busy machine, Python may take longer to fail than the default settle time.
        options = ["--name", "broken", "--set", "update.settle=1m"]
        with patch.dict(os.environ, QUORATE_CONTEXT="another"), self.assertRaises(quorate.DeployFailed) as caught:
            client.deploy(self.dir, command=["python3", "main.py"], options=options, program=cluster.program)
        client.remove("broken")
        self.assertEqual(caught.exception.exit_code, 1)
        self.assertIn("Traceback (most recent call last)", caught.exception.output)
        self.assertIn("KeyError: 'no such setting'", str(caught.exception))
        self.assertRaisesRegex(FileNotFoundError, "PATH", client.deploy, self.dir, program=self.dir / "missing")

    def test_the_token_is_not_an_argument_and_cancelling_ends_the_program(self) -> None:
        program, seen = self.dir / "program", self.dir / "seen"
        program.write_text(f'#!/bin/sh\necho $$ "$@" >{seen}.new; mv {seen}.new {seen}; exec sleep {PATIENCE * 2}\n')
        program.chmod(0o755)

        async def deploy() -> None:
            async with AsyncClient(directory=cluster.directory) as other:
                task = asyncio.create_task(other.deploy(self.dir, program=program))
                await asyncio.to_thread(until, "it runs", seen.exists)
                task.cancel()

        asyncio.run(deploy())
        pid, *words = seen.read_text().split()
        self.assertEqual(words, ["deploy", str(self.dir), "-o", "json"])
        until("it has ended", lambda: not Path("/proc", pid).exists())


class Examples(InDirectory):
    def test_fastapi_answers_is_updated_and_is_rolled_back(self) -> None:
        def greeting() -> Any:
            return client.api("POST", "agents/hello-api/proxy/greet", {"name": "Ada"})["text"]

        project = shutil.copytree(EXAMPLES / "fastapi", self.dir / "fastapi")
        run("deploy", project)
        self.addCleanup(client.remove, "hello-api")
        self.assertEqual(greeting(), "Hello, Ada!")
        first = client.agent("hello-api")["spec"]["bundles"]
        (project / "main.py").write_text((project / "main.py").read_text().replace("Hello", "Welcome"))
        [second] = client.deploy(project, wait=DEPLOY_SECONDS, program=cluster.program)["agents"]
        self.assertEqual(greeting(), "Welcome, Ada!")
        self.assertEqual((second["generation"], second["bundles"]["dependencies"]), (2, first["dependencies"]))
        self.assertLess(second["uploaded_bytes"], 10_000)
        run("agent", "rollback", "hello-api", "--wait")
        self.assertEqual(greeting(), "Hello, Ada!")

    def test_langgraph_keeps_its_conversations_through_a_migration(self) -> None:
        def say(text: str, key: str) -> Any:
            return client.request("assistant", text, key=key, timeout=PATIENCE).payload

        run("deploy", EXAMPLES / "langgraph")
        self.addCleanup(client.remove, "assistant")
        self.assertEqual(say("I am Ada", "ada"), "So far you said: I am Ada")
        before = client.agent("assistant")["container_name"]
        run("agent", "migrate", "assistant")
        self.assertNotEqual(client.agent("assistant")["container_name"], before)
        self.assertEqual(say("Who am I?", "ada"), "So far you said: I am Ada / Who am I?")
        self.assertEqual(say("Hello", "bob"), "So far you said: Hello")
