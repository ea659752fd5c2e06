"""Checks the promise of `sync` with `agents/notes`: when a client has an answer, the newest save has the write before it."""

import os
import subprocess
from collections.abc import Callable
from pathlib import PurePath

from .gateway_case import HERE, GatewayTest

# Several notes show that every answer waits, and not only the first on a connection.
NOTES = ("one", "two", "three")


def deploy_notes(test: GatewayTest, agent: str, protocol: str) -> None:
    command = [test.python("mcp2"), "notes.py", protocol]
    test.cluster.cli("deploy", str(HERE / "agents/notes"), "--name", agent, "--expose", protocol, "--keep-files", "--", *command)


def assert_answers_follow_saves(test: GatewayTest, agent: str, ask: Callable[[str], str]) -> None:
    """`ask` makes the agent write a note, and returns its answer."""
    for name in NOTES:
        test.assertEqual(ask(name), name)
        test.assertIn(name, [PurePath(entry["path"]).name for entry in test.cluster.client.files(agent)])


def assert_sdk_answers_follow_saves(test: GatewayTest, agent: str, kind: str, path: str = "") -> None:
    line = [test.python("mcp2"), HERE / "clients/notes_client.py", kind, f"{test.urls[0]}/{agent}{path}"]
    env = os.environ | {"TOKEN": test.token}
    with subprocess.Popen(line, env=env, stdin=subprocess.PIPE, stdout=subprocess.PIPE, text=True) as client:

        def ask(name: str) -> str:
            print(name, file=client.stdin, flush=True)
            return client.stdout.readline().strip()

        assert_answers_follow_saves(test, agent, ask)
