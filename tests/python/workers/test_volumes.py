"""A Compose project with nginx, PostgreSQL and Redis on real engines, which are rebooted and destroyed."""

import json
import os
import shutil
import subprocess
from concurrent.futures import ThreadPoolExecutor
from contextlib import suppress
from http.client import HTTPConnection, HTTPException

from harness import PROGRAM, ROOT, TOOLS, docker, until

from .engines import HOST, Engine
from .site_cluster import CommandLineTest, port

PROXY = """
services:
  proxy:
    image: ${ID}-nginx
    volumes: ["./nginx.conf:/nginx.conf:ro"]
    ports: ["80:80"]
    restart: unless-stopped
    depends_on: [web]
"""

NGINX = """
daemon off; user root; pid /tmp/pid; events {}
http {
    access_log off;
    client_body_temp_path /tmp/a; proxy_temp_path /tmp/b; fastcgi_temp_path /tmp/c; uwsgi_temp_path /tmp/d; scgi_temp_path /tmp/e;
    server { location / { proxy_pass http://web:8000; proxy_connect_timeout 1s; } }
    server { server_name address; return 200 $remote_addr; }
}
"""


def visit(engine, host="shop", timeout=60):
    connection = HTTPConnection(engine.address, timeout=timeout)
    with suppress(OSError, HTTPException):
        connection.request("GET", "/cgi-bin/visit", headers={"Host": host})
        response = connection.getresponse()
        return response.read().decode().strip() if response.status == 200 else None


def counts(page):
    """The visits that Redis, the web server's file and PostgreSQL have counted."""
    redis, dots, _, rows = page.replace(",", "").split()[-4:]
    return int(redis), len(dots), int(rows)


class Shop(CommandLineTest):
    def setUp(self):
        super().setUp()
        self.engines = []
        for number in (1, 2, 3):
            self.engines.append(engine := Engine(self.home, number))
            self.addCleanup(engine.disconnect)
            self.addCleanup(engine.destroy)
        self.prepare_project()
        subprocess.run([PROGRAM, "cluster", "init", "--out", "bundle"], cwd=self.home, check=True, capture_output=True)
        api, peer, session = f"127.0.0.1:{port(1, 0)}", f"127.0.0.1:{port(1, 1)}", f"{HOST}:{port(1, 2)}"
        self.config = f"""
            data_dir = "{self.home}/manager"
            api.listen = "{api}"
            peers.listen = "{peer}"
            sessions.listen = "{session}"
            adoption = {{ enabled = true, binary = "{self.home}/runner", selector = "{self.label}", grace = "1s" }}
        """
        subprocess.run(["strip", "-o", self.home / "runner", PROGRAM], check=True)
        peers = f'[{{ id = 1, api = "{api}", peer = "{peer}", session = "{session}" }}]'
        (self.home / "manager.toml").write_text(f'{self.config}bootstrap = {{ dir = "bundle", id = 1, peers = {peers} }}')
        self.start_manager()

    def prepare_project(self):
        shop, first = self.home / "shop", self.engines[0].url
        shutil.copytree(ROOT / "tests/cluster/dev/shop", shop)
        (shop / "proxy.yaml").write_text(PROXY)
        (shop / "nginx.conf").write_text(NGINX)
        self.edit("web/Dockerfile", "BASE", "shop-clients")
        self.edit("compose.yaml", 'ports: ["127.0.0.1:${PORT}:8000"]', "")
        self.env |= {"ID": "shop", "DOCKER_HOST": first}
        nginx = shutil.which("nginx") or TOOLS / "nginx/bin/nginx"
        subprocess.run(["chmod", "-R", "a+rX", shop], check=True)
        subprocess.run([shop / "images.sh", "shop", self.label, nginx], env=self.env, check=True, stdout=subprocess.DEVNULL)
        images = str(self.home / "images.tar")
        docker("-H", first, "save", "--output", images, "shop-postgres", "shop-redis", "shop-nginx")
        for engine in self.engines[1:]:
            docker("-H", engine.url, "load", "--input", images)

    def edit(self, name, old, new):
        file = self.home / "shop" / name
        self.assertIn(old, file.read_text())
        file.write_text(file.read_text().replace(old, new))

    def start_manager(self):
        line = [PROGRAM, "manager", "--config", "manager.toml", "--die-with", str(os.getpid())]
        self.manager = subprocess.Popen(line, cwd=self.home, env=self.env, stdin=subprocess.DEVNULL)
        self.addCleanup(self.manager.wait)
        self.addCleanup(self.manager.kill)
        until("the manager responds", lambda: self.attempt("agent", "ls").returncode == 0)

    def add(self, engine):
        self.cli("engine", "add", engine.name, engine.url)
        self.wait_for("engine", engine.name, "connected")

    def apply(self, *flags):
        return self.cli("apply", "-f", "shop/compose.yaml", "-f", "shop/proxy.yaml", "--wait=4m", *flags)

    def expect_visit(self, engine, number):
        """Each visit is counted in the volumes of PostgreSQL, Redis and the web server, which is not root."""

        def is_ready():
            agents, containers = self.listed("agent"), self.listed("container")
            replicas = [self.get("agent", "get", name)["replicas"][0] for name in agents if name != "shop-migrate"]
            running = docker("-H", engine.url, "ps", "--format", "{{.Names}}").split()
            return all(one["state"] == "running" and one["container_name"] in containers.keys() & running for one in replicas)

        until(f"the services run on {engine.name}", is_ready)
        page = until(f"the site responds on {engine.name}", lambda: visit(engine))
        self.assertTrue(page.endswith(f"counted {number}, {'.' * number} visit {number}"), page)
        return page

    def await_saves(self, mark):
        """A save that has a later write has the visits too."""
        for service, volume in (("db", "/var/lib/postgresql/data"), ("cache", "/data"), ("web", "/log")):
            self.cli("agent", "exec", f"shop-{service}", "--", "touch", f"{volume}/{mark}")
            until(f"{service} is saved", lambda service=service: mark.encode() in self.last_save(service))

    def last_save(self, service):
        file = self.home / "save.tar"
        file.unlink(missing_ok=True)
        self.attempt("agent", "checkpoint", "get", f"shop-{service}", "--out", str(file))
        return file.read_bytes() if file.exists() else b""

    def went_back(self):
        return self.get("agent", "get", "shop-db")["replicas"][0].get("went_back")

    def cut_power(self, engine):
        """A state directory is in no volume, so its unsaved writes need their container to be started again."""
        script = "cd $QUORATE_STATE_DIR; echo row >> note; echo has $(cat note).; exec busybox sleep 1000"
        spec = {"name": "notes", "image": "shop-redis", "command": "sh", "args": ["-c", script]}
        (self.home / "notes.json").write_text(json.dumps(spec | {"checkpoint": {"directory": True, "every_seconds": 3600}}))
        self.cli("agent", "deploy", "-f", "notes.json", "--wait=4m")
        until("it has written", lambda: "has row." in self.attempt("agent", "logs", "notes").stdout)
        engine.power_off()
        until("its container is lost", lambda: self.get("agent", "get", "notes")["replicas"][0]["state"] == "pending")
        engine.boot()
        until("it has its write", lambda: "has row row." in self.attempt("agent", "logs", "notes").stdout)
        self.cli("agent", "rm", "notes", "--yes")
        until("it is removed", lambda: "notes" not in self.listed("agent"))

    def deploy(self):
        self.add(self.engines[0])
        grants = ["--uploads", "as-image-user", "--grant", "image-user", "--grant", "publish"]
        self.cli("pool", "images", "--allow", "*", "--max", "30", "--label", self.label, *grants)
        self.apply()
        self.expect_visit(self.engines[0], 1)

    def test_every_confirmed_visit_outlives_the_machine(self):
        first, second, _ = self.engines
        self.deploy()
        self.assertEqual(visit(first, "address"), HOST)
        closed = self.attempt("agent", "exec", "shop-web", "--", "psql", "-h", "db", "-p", "5433", "-U", "postgres")
        self.assertIn("Connection refused", closed.stderr)

        self.add(second)
        for service in ("db", "cache", "web"):
            # Only a response that waits for a save can then cause one.
            self.cli("agent", "update", f"shop-{service}", "--move-after", "1s", "--set", "checkpoint.every=1h")
        confirmed = []

        def keep_visiting():
            while page := visit(first, timeout=15):
                confirmed.append(counts(page))

        with ThreadPoolExecutor() as pool:
            visitors = [pool.submit(keep_visiting) for _ in range(3)]
            try:
                until("the site has had visitors", lambda: len(confirmed) >= 20)
            finally:
                first.destroy()
        for visitor in visitors:
            visitor.result()
        found = counts(until("the site responds on the other engine", lambda: visit(second)))
        for before in confirmed:
            self.assertTrue(all(now > then for now, then in zip(found, before, strict=True)), (found, before))

    def test_the_rows_outlive_updates_moves_an_engine_and_the_cluster(self):
        first, second, third = self.engines
        self.deploy()

        # nginx resolves the backend's name only when it starts.
        self.edit("web/visit", "first", "second")
        self.assertIn("shop-proxy is unchanged", self.apply())
        self.assertTrue(self.expect_visit(first, 2).startswith("second"))

        self.cut_power(first)
        self.expect_visit(first, 3)

        # The volumes that stay on the first engine are outdated when the project returns.
        self.add(second)
        for number, engine in ((4, second), (5, first)):
            self.cli("pool", "projects", "shop", "--move-to", engine.name, "--yes")
            self.expect_visit(engine, number)
        self.assertIsNone(self.went_back())
        self.assertEqual(docker("-H", first.url, "volume", "ls", "--quiet").count(".shop.data"), 2)

        self.apply("--move-after", "1s")
        first.destroy()
        self.expect_visit(second, 6)
        self.assertIsNotNone(self.went_back())

        self.await_saves("before-the-flood")
        (self.home / "passphrase").write_text("a long passphrase")
        self.cli("cluster", "snapshot", "save", "backup", "--passphrase-file", "passphrase")
        self.manager.kill()
        self.manager.wait()
        second.destroy()
        shutil.rmtree(self.home / "manager")
        (self.home / "manager.toml").write_text(self.config)
        self.cli(
            "cluster", "snapshot", "restore", "backup", "--passphrase-file", "passphrase", "--config", "manager.toml", "--yes"
        )
        self.start_manager()
        self.cli("cluster", "settings", "--unset", "restore.suspended")
        self.add(third)
        self.expect_visit(third, 7)
