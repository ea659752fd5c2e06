"""Namespaces and scoped tokens work at every manager, and survive a restart from a snapshot."""

from contextlib import suppress

from harness import until

from .api import UNPLACED, Api, NamespaceTest, archive, digest

MANAGERS = (1, 2, 3)
BUNDLE = archive("code")


class Restart(NamespaceTest):
    runners = 0

    def test_namespaces_work_at_every_manager_after_a_restart_from_a_snapshot(self) -> None:
        admin = self.admin
        admin.call("PUT", "namespaces/shop", {"quota": {"agents": 1}, "max_priority": 7})
        admin.call("PUT", "namespaces/bank", {})
        self.tokens = {
            "operator": admin.create_token("operator", "operator", "shop").token,
            "reader": admin.create_token("reader", "viewer", "shop", logs=True).token,
            "neighbour": admin.create_token("neighbour", "operator", "bank").token,
        }
        for name in ("shop-web", "bank-web"):
            admin.call("POST", "agents", UNPLACED | {"name": name})
        self.assertEqual(admin.with_token(self.tokens["operator"]).upload(BUNDLE).status, 200)
        admin.call("PUT", "configs/last-before-the-snapshot", b"1")
        self.check_every_manager()
        namespaces = admin.items("namespaces")

        self.cluster.env["QUORATE_RAFT_SNAPSHOT_EVERY"] = "10"
        self.restart()
        until("every manager has a snapshot", self.write_and_look_for_snapshots)
        self.restart()
        self.assertEqual(admin.items("namespaces"), namespaces)
        self.check_every_manager()

    def restart(self) -> None:
        for manager in MANAGERS:
            self.cluster.kill(f"manager-{manager}")
        for manager in MANAGERS:
            self.cluster.start(f"manager-{manager}")

        def all_serve() -> bool:
            with suppress(OSError):
                return all(Api(self.cluster, self.admin.token, one).send("GET", "agents").status == 200 for one in MANAGERS)
            return False

        until("all managers serve", all_serve)

    def write_and_look_for_snapshots(self) -> bool:
        self.admin.call("PUT", "configs/filler", b"1")

        def has_snapshot(manager: int) -> bool:
            # A newer snapshot may replace the file.
            with suppress(FileNotFoundError):
                files = (self.cluster.directory / f"manager-{manager}/snapshots").glob("snapshot-*[0-9]")
                return any(b"last-before-the-snapshot" in file.read_bytes() for file in files)
            return False

        return all(map(has_snapshot, MANAGERS))

    def check_every_manager(self) -> None:
        """Two of the three are followers."""
        for manager in MANAGERS:
            operator, reader, neighbour = (Api(self.cluster, token, manager) for token in self.tokens.values())
            self.assertEqual([one["name"] for one in operator.items("agents")], ["shop-web"])
            operator.call("PUT", "configs/shop-setting", b"1")
            self.assert_problem(operator.send("PUT", "configs/bank-setting", b"1"), 403, "forbidden")
            self.assert_problem(operator.send("POST", "agents/bank-web/stop"), 404, "not_found")
            self.assertIn(operator.send("POST", "hub/send", {"to": "bank-web", "text": "hello"}).status, (403, 404))
            self.assert_problem(operator.send("POST", "agents", UNPLACED | {"name": "shop-more"}), 409, "quota_exceeded")
            self.assertEqual(reader.send("GET", "agents/shop-web/logs").status, 200)
            self.assertEqual(reader.send("GET", "agents/bank-web/logs").status, 404)
            self.assertEqual(operator.send("GET", f"bundles/{digest(BUNDLE)}/content").status, 200)
            self.assertEqual(neighbour.send("GET", f"bundles/{digest(BUNDLE)}/content").status, 404)
