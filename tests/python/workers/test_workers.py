"""Workers that offer their Docker Engine through their session."""

import json
import signal
import time

from harness import PROGRAM, docker, until

from .site_cluster import MANAGERS, WorkerTest


class Joining(WorkerTest):
    def test_a_token_without_the_permission_adds_no_engine(self) -> None:
        self.start_worker("plain", self.cli("cluster", "join-token", "create"))
        until("the runner explains it", lambda: "join-token create --engine" in self.log("plain"))
        self.cli("agent", "deploy", "--name", "idle", "--wait", "--", "sleep", "600")
        self.cli("agent", "stop", "idle", "--wait")
        self.assertEqual(self.listed("engine"), {})
        refused = self.attempt("cluster", "join-token", "create", "--role", "manager", "--engine")
        self.assertIn("apply only to runner join tokens", refused.stderr)

    def test_an_engine_comes_and_goes_with_its_runner(self) -> None:
        self.start_worker("w1", self.cli("cluster", "join-token", "create", "--engine"), socket=str(self.home / "absent.sock"))
        first = self.wait_for("engine", "w1", "unreachable", "cannot open this socket")
        self.kill("w1")
        self.start_worker("w1")
        engine = self.wait_for("engine", "w1", "connected")
        self.assertEqual((engine["id"], engine["runner"]), (first["id"], self.listed("container")["w1"]["id"]))
        self.assertIn("bridge", self.cli("engine", "network", "ls", "w1"))

        # The managers have a socket at the same path, and must not take it for the worker's.
        self.kill("w1")
        self.wait_for("engine", "w1", "unreachable", "not connected to a manager")
        self.cli("container", "rm", "w1", "--yes")
        self.assertEqual(self.listed("engine"), {})

    def test_an_unusable_binary_is_a_health_problem(self) -> None:
        def problems() -> list[str]:
            checks = json.loads(self.attempt("cluster", "health", "-o", "json").stdout)["checks"]
            return [check["detail"] for check in checks if check["name"] == "adoption" and not check["healthy"]]

        self.cli("cluster", "settings", "adoption.enabled=true")
        self.kill("manager-3")
        self.start_manager(3)
        until("each manager reports it", lambda: len(problems()) == len(MANAGERS))
        self.assertIn("runner-binary", problems()[0])
        (self.home / "runner-binary").symlink_to(PROGRAM)
        until("the managers find the binary", lambda: not problems())


class Failures(WorkerTest):
    def test_a_project_survives_the_loss_of_a_manager_a_tunnel_and_a_worker(self) -> None:
        self.allow_images()
        leader = self.get("cluster", "status")["leader"]
        holder, other = (number for number in MANAGERS if number != leader)
        self.join_worker("w1", manager=holder)
        self.deploy_site("first", ballast=40 << 20)
        self.wait_for_page("first")

        self.assertEqual(self.listed("container")["w1"]["manager"], holder)
        self.kill(f"manager-{holder}")
        self.deploy_site("second")
        self.wait_for_page("second", other)
        self.start_manager(holder)
        until("the first container is removed", lambda: len(self.docker_containers()) == 1)

        # Without its tunnel the engine proves nothing, so the replica is left alone.
        self.join_worker("w2")
        [before] = self.replicas()
        self.processes["w1"].send_signal(signal.SIGSTOP)
        self.wait_for("engine", "w1", "unreachable")
        until("the worker is fenced", lambda: self.listed("container")["w1"]["fenced"])
        [after] = self.replicas()
        self.assertEqual((after["epoch"], after["state"]), (before["epoch"], "running"))
        self.wait_for_page("second")
        self.assertIn("still has agents", self.attempt("container", "rm", "w1", "--yes").stderr)

        # Now the whole machine is silent. The workers share one engine, so the image's tag is removed as well.
        [dead] = self.docker_containers()
        image = docker("inspect", "--format", "{{.Image}}", dead)
        [tag] = (one for one in json.loads(docker("inspect", image))[0]["RepoTags"] if one.startswith("upload.invalid/"))
        docker("rmi", "--force", tag)
        docker("pause", dead)
        until("the replica runs on the other worker", lambda: self.machines() == ["w2-host"])
        self.wait_for_page("second")
        self.assertEqual(docker("inspect", "--format", "{{.Id}}", tag), image)

        self.processes["w1"].send_signal(signal.SIGCONT)
        self.wait_for("engine", "w1", "connected")
        until("the pool removes the dead container", lambda: dead not in self.docker_containers())

    def test_a_deploy_waits_for_the_first_worker_and_outlasts_its_manager(self) -> None:
        self.allow_images()
        self.deploy_site("first", "--no-wait", ballast=40 << 20)
        until("the reason names the cause", lambda: "has no Docker Engine" in self.get("agent", "get", "site")["reason"])
        leader = self.get("cluster", "status")["leader"]
        self.join_worker("w1", manager=leader)
        until("the image is being loaded", lambda: self.get("pool", "ls")["items"][0]["state"] == "growing")
        self.kill(f"manager-{leader}")
        self.wait_for_page("first", leader % len(MANAGERS) + 1)


class Spreading(WorkerTest):
    def test_replicas_are_spread_over_workers_and_leave_a_drained_one(self) -> None:
        self.allow_images()
        self.join_worker("w1")
        self.join_worker("w2")
        for text in ("first", "second"):
            self.deploy_site(text, "--replicas", "2")
            self.wait_for_page(text)
            self.assertEqual(self.machines(), ["w1-host", "w2-host"])

        self.join_worker("w3")
        self.cli("machine", "drain", "w1-host")
        self.assertEqual(self.machines(), ["w2-host", "w3-host"])
        until("the drained worker's containers are removed", lambda: len(self.docker_containers()) == 2)

        self.cli("machine", "drain", "w2-host")
        self.assertEqual(self.machines(), ["w3-host", "w3-host"])
        self.wait_for_page("second")


class Stopping(WorkerTest):
    def test_a_stopping_worker_waits_for_the_replicas_that_can_move(self) -> None:
        self.allow_images()
        self.join_worker("w1")
        self.deploy_site("first")
        self.stop_worker("w1")
        self.assertIn("no other container can take", self.log("w1"))
        self.assertEqual(self.machines(), ["w1-host"])
        self.start_worker("w1")
        until("the drain ends", lambda: not any(one["drain"] for one in self.listed("container").values()))
        self.wait_for("engine", "w1", "connected")

        self.join_worker("w2")
        self.stop_worker("w1")
        self.assertNotIn("w1-host", self.machines())
        until("the replica runs on the other worker", lambda: self.machines() == ["w2-host"])
        self.wait_for_page("first")

        for number in MANAGERS:
            self.kill(f"manager-{number}")
        self.stop_worker("w2")
        self.assertIn("no manager with a quorum", self.log("w2"))


class Silence(WorkerTest):
    def test_a_silent_tunnel_stays_open(self) -> None:
        leader = self.get("cluster", "status")["leader"]
        self.join_worker("w1", manager=leader % len(MANAGERS) + 1)
        before = self.listed("engine")["w1"]["version"]
        # Other streams are reset after five minutes without data.
        time.sleep(340)
        self.assertEqual(self.listed("engine")["w1"]["version"], before)
