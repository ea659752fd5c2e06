"""Checks where the launcher makes ADK and LangGraph keep their conversations, with stand-ins for both. `launcher.rs` runs it."""

import asyncio
import os
import runpy
import sys
import tempfile
import unittest
import weakref
from pathlib import Path
from types import SimpleNamespace
from unittest import mock

LAUNCHER = runpy.run_path(str(Path(__file__).resolve().parents[3] / "src/cli/project/infer/commands/serve.py"))

# The options of `adk api_server` in versions 1.10 and 2.17, with the schemes that their help lists.
OLD_ADK = {"session_service_uri": "sqlite://", "artifact_service_uri": "gs://", "memory_service_uri": "rag://"}
NEW_ADK = {**OLD_ADK, "artifact_service_uri": "file://", "memory_service_uri": "sqlite:///", "use_local_storage": ""}


class Launcher(unittest.TestCase):
    def setUp(self):
        directory = tempfile.TemporaryDirectory()
        self.addCleanup(directory.cleanup)
        os.chdir(directory.name)

    def test_adk_gets_a_file_for_each_store_that_the_user_has_not_chosen(self):
        for options, args, expected, is_forced in [
            (OLD_ADK, [], ["--session_service_uri=sqlite:///CODE/.adk/session.db"], False),
            (OLD_ADK, ["--session_service_uri=postgresql://db"], [], False),
            (NEW_ADK, [], ["--memory_service_uri=sqlite:///CODE/.adk/memory.db"], True),
            (NEW_ADK, ["--no_use_local_storage"], [], False),
        ]:
            command = SimpleNamespace(params=[SimpleNamespace(name=name, help=text) for name, text in options.items()])
            with self.subTest(options=options, args=args), mock.patch.dict(os.environ, clear=True):
                added = LAUNCHER["adk_storage"](command, args)
                self.assertEqual([arg.replace(os.getcwd(), "CODE") for arg in added], expected)
                self.assertEqual("ADK_FORCE_LOCAL_STORAGE" in os.environ, is_forced)

    def test_langgraph_writes_its_threads_before_the_response_to_a_change_ends(self):
        events = []

        class Store:
            def sync(self):
                events.append("written")

        async def app(scope, receive, send):
            await send({"type": "http.response.body", "more_body": True})
            await send({"type": "http.response.body"})

        async def send(message):
            events.append("part" if message.get("more_body") else "end")

        store, config = Store(), SimpleNamespace(loaded_app=app)
        modules = {
            "langgraph_runtime_inmem._persistence": SimpleNamespace(_stores={"threads": weakref.ref(store)}),
            "langgraph.checkpoint.memory": SimpleNamespace(PersistentDict=Store),
        }
        with mock.patch.dict(sys.modules, modules):
            LAUNCHER["flush_langgraph"](config)
        for method, path, expected in [
            ("POST", "/threads/1/runs/stream", ["part", "written", "end"]),
            ("GET", "/threads/1/runs/2/join", ["part", "written", "end"]),
            ("GET", "/threads/1", ["part", "end"]),
            ("POST", "/threads/search", ["part", "end"]),
        ]:
            events.clear()
            asyncio.run(config.loaded_app({"method": method, "path": path}, None, send))
            self.assertEqual(events, expected, path)


if __name__ == "__main__":
    unittest.main()
