#!/usr/bin/env python3
"""Writes 0d13ebb.tar.gz, the fixture of tests/compat/legacy.rs, with a binary of release 0d13ebb.

Usage: generate.py OLD_BINARY (needs the package `cryptography`)

The archive holds three managers' directories after `kill -9`, a runner's directory, the tokens, and the old API's last
answers (expected.json). Manager 1 has the longest log, but its end was never acknowledged and it lacks later writes.
Manager 2 has no snapshot. Manager 3 has every kind of object both in its snapshot and in the log after it.

The CA and the runner's certificate are valid from 2000 to 2200, so that the tests do not depend on the date.
"""

import contextlib
import datetime
import http.client
import http.server
import json
import re
import socketserver
import ssl
import subprocess
import sys
import tarfile
import tempfile
import threading
import time
import urllib.request
from collections.abc import Callable
from pathlib import Path
from typing import Any

from cryptography import x509
from cryptography.hazmat.primitives import hashes, serialization
from cryptography.hazmat.primitives.asymmetric import ec

# Members' addresses are part of the data. These are below the ports that other tests take.
HOST = "127.13.235.{}"
API, PEER, SESSION, PROBE = 17700, 17701, 17702, 17703
SNAPSHOT_EVERY = {1: 120, 2: 1_000_000, 3: 120}
PEM = serialization.Encoding.PEM
LISTS = [
    "configs",
    "agents",
    "containers",
    "engines",
    "tokens",
    "cluster/join-tokens",
    "events",
]


def certificate(
    subject: x509.Name,
    public: Any,
    extensions: list[tuple[Any, bool]],
    issuer: x509.Name,
    key: Any,
) -> str:
    since, until = (datetime.datetime(year, 1, 1, tzinfo=datetime.timezone.utc) for year in (2000, 2200))
    builder = x509.CertificateBuilder(issuer, subject, public, x509.random_serial_number(), since, until)
    for extension, critical in extensions:
        builder = builder.add_extension(extension, critical)
    return builder.sign(key, hashes.SHA256()).public_bytes(PEM).decode()


def until(condition: Callable[[], Any]) -> Any:
    for _ in range(250):
        with contextlib.suppress(OSError):
            if result := condition():
                return result
        time.sleep(0.1)
    raise TimeoutError(condition)


class Engine(http.server.BaseHTTPRequestHandler):
    """A Docker Engine with one container, which is named after the socket."""

    def do_GET(self) -> None:
        name = Path(str(self.server.server_address)).stem
        container = {
            "Id": name.encode().hex().ljust(64, "0"),
            "Names": [f"/on-{name}"],
            "Image": "busybox",
        }
        container |= {"State": "running", "Status": "Up", "Labels": {"quorate.enable": "true", "found": name}}
        self.send_response(200)
        self.end_headers()
        if "/events" in self.path:
            time.sleep(600)
        answer = [container] if "/containers/json" in self.path else {"ApiVersion": "1.43", "Version": "24.0.0"}
        self.wfile.write(json.dumps(answer).encode())

    def log_message(self, *_: Any) -> None:
        pass


class Cluster:
    def __init__(self, binary: str, root: Path) -> None:
        self.binary, self.root = binary, root
        self.processes: dict[str, subprocess.Popen[bytes]] = {}
        self.tokens: dict[str, str] = {}
        self.via = 1
        # The founder adopts a CA that it finds in its directory. This one differs from its own only in its lifetime.
        self.key = ec.generate_private_key(ec.SECP256R1())
        public = self.key.public_key()
        name = x509.Name([x509.NameAttribute(x509.NameOID.COMMON_NAME, "Quorate CA legacy")])
        extensions = [
            (x509.BasicConstraints(ca=True, path_length=0), True),
            (
                x509.KeyUsage(False, False, False, False, False, True, True, False, False),
                True,
            ),
            (x509.SubjectKeyIdentifier.from_public_key(public), False),
        ]
        self.ca = certificate(name, public, extensions, name, self.key)
        tls = root / "manager-1/tls"
        tls.mkdir(parents=True)
        (tls / "ca.pem").write_text(self.ca)
        key = self.key.private_bytes(PEM, serialization.PrivateFormat.PKCS8, serialization.NoEncryption())
        (tls / "ca.key").write_bytes(key)
        (tls / "ca.key").chmod(0o600)
        self.tls = ssl.create_default_context(cadata=self.ca)
        self.tls.verify_flags &= ~ssl.VERIFY_X509_STRICT

    def start(self, role: str, name: str, config: str) -> None:
        file = self.root / f"{name}.toml"
        file.write_text(f'data_dir = "{self.root / name}"\nname = "{name}"\n{config}')
        with (self.root / f"{name}.log").open("a") as log:
            self.processes[name] = subprocess.Popen([self.binary, role, "--config", file], stdout=log, stderr=log)

    def kill(self, *names: str) -> None:
        processes = [self.processes.pop(name) for name in names]
        for process in processes:
            process.kill()
        for process in processes:
            process.wait()

    def manager(self, number: int) -> None:
        ports = {"api": API, "peers": PEER, "sessions": SESSION}
        config = "".join(f'{key}.listen = "{HOST.format(number)}:{port}"\n' for key, port in ports.items())
        config += f"raft.snapshot_every = {SNAPSHOT_EVERY[number]}\nraft.keep_logs = 10\nadoption.enabled = false\n"
        if number > 1:
            config += f'bootstrap.join = ["{HOST.format(1)}:{SESSION}"]\n'
            config += f'bootstrap.join_token_file = "{self.root}/manager.token"\n'
        self.start("manager", f"manager-{number}", config)

    def call(
        self,
        method: str,
        path: str,
        body: Any = None,
        headers: dict[str, str] | None = None,
    ) -> Any:
        headers = {
            "Authorization": f"Bearer {self.tokens['admin']}",
            "Content-Type": "application/json",
        } | (headers or {})
        data = None if body is None else json.dumps(body).encode()
        request = urllib.request.Request(f"https://{HOST.format(self.via)}:{API}/api/v1/{path}", data, headers)
        request.method = method
        opener = urllib.request.build_opener(
            urllib.request.ProxyHandler({}),
            urllib.request.HTTPSHandler(context=self.tls),
        )
        with opener.open(request, timeout=10) as answer:
            return json.load(answer)

    def reaches(self, path: str, state: str) -> None:
        until(lambda: self.call("GET", path)["state"] == state)

    def form(self) -> None:
        self.manager(1)
        log = self.root / "manager-1.log"
        found = until(
            lambda: re.search(
                r"admin token.*: (\S+)\n(?:.*\n)*?join token.*: (\S+)\n",
                log.read_text(),
            )
        )
        self.tokens = {"admin": found[1], "join": found[2]}
        for number in (2, 3):
            token = self.call("POST", "cluster/join-tokens", {"role": "manager"})["token"]
            (self.root / "manager.token").write_text(token)
            self.manager(number)
            until(lambda n=number: sum(m["voter"] for m in self.call("GET", "cluster/managers")["items"]) == n)

    def populate(self, tag: str, probe_host: str) -> None:
        """Makes one object of each kind, and changes some of them."""
        call = self.call
        call("PUT", f"configs/{tag}", "first")
        version = call("PUT", f"configs/{tag}", "second")["version"]
        call(
            "PUT",
            f"configs/{tag}",
            tag,
            {"If-Match": f'"{version}"', "Idempotency-Key": f"key-{tag}"},
        )
        call("PUT", f"configs/{tag}-large", "x" * 250_000)
        call("PUT", f"configs/{tag}-deleted", "gone")
        call("DELETE", f"configs/{tag}-deleted")
        self.tokens[tag] = call("POST", "tokens", {"name": tag, "role": "operator"})["token"]
        revoked = call("POST", "tokens", {"name": f"{tag}-revoked", "role": "admin"})
        self.tokens[f"{tag}-revoked"] = revoked["token"]
        call("DELETE", f"tokens/{revoked['id']}")
        call("POST", "containers", {"name": f"{tag}-registered", "labels": {"rack": "7"}})
        call("POST", f"containers/{tag}-registered/cordon", {"reason": "repairs"})

        engine = socketserver.ThreadingUnixStreamServer(str(self.root / f"{tag}.sock"), Engine)
        engine.daemon_threads = True
        threading.Thread(target=engine.serve_forever, daemon=True).start()
        call("POST", "engines", {"name": tag, "url": f"unix://{self.root}/{tag}.sock"})
        self.reaches(f"containers/on-{tag}", "candidate")

        self.start(
            "runner",
            f"{tag}-scanned",
            f'probe.listen = "{probe_host}:{PROBE}"\nprobe.trust_first = true\n',
        )
        until(lambda: (self.root / f"{tag}-scanned/probe.pem").exists())
        time.sleep(0.5)
        call("POST", "discovery/scan", {"cidrs": [f"{probe_host}/32"], "ports": [PROBE]})
        until(lambda: any(c["name"].startswith(f"{tag}-scanned") for c in call("GET", "containers")["items"]))

        managers = json.dumps([f"{HOST.format(number)}:{SESSION}" for number in (1, 2, 3)])
        config = f'managers = {managers}\njoin_token = "{self.tokens["join"]}"\nlabels.zone = "{tag}"\n'
        self.start("runner", f"{tag}-runner", config)
        self.reaches(f"containers/{tag}-runner", "ready")
        spec = {
            "command": "sleep",
            "args": ["3600"],
            "env": {"A": "$B"},
            "labels": {"app": tag},
        }
        spec |= {
            "constraints": f"zone={tag},!spot",
            "resources": {"cpu_millis": 10},
            "stop_grace_seconds": 3,
        }
        for name, changes, state in [
            ("running", {"on_disconnect": "at_least_once"}, "running"),
            ("stopped", {}, "running"),
            ("deleted", {}, "running"),
            ("failed", {"command": "false", "restart": "never"}, "failed"),
            ("pending", {"constraints": "zone=nowhere"}, "pending"),
        ]:
            call("POST", "agents", spec | changes | {"name": f"{tag}-{name}"})
            self.reaches(f"agents/{tag}-{name}", state)
        version = call("GET", f"agents/{tag}-stopped")["version"]
        call("POST", f"agents/{tag}-stopped/stop", headers={"If-Match": f'"{version}"'})
        call("DELETE", f"agents/{tag}-deleted")
        self.reaches(f"agents/{tag}-stopped", "stopped")

    def diverge(self) -> None:
        """Leaves entries on manager 1 that no other manager has, and goes on without it."""
        assert self.call("GET", "cluster/status")["leader"] == 1
        # Connected beforehand, so that the writes arrive while manager 1 still believes that it leads.
        writers = [http.client.HTTPSConnection(HOST.format(1), API, context=self.tls) for _ in range(20)]
        for writer in writers:
            writer.connect()
        self.kill("manager-2", "manager-3")
        for number, writer in enumerate(writers):
            headers = {"Authorization": f"Bearer {self.tokens['admin']}"}
            writer.request("PUT", f"/api/v1/configs/unacknowledged-{number}", b"lost", headers)
        time.sleep(0.5)
        self.kill("manager-1")
        self.manager(2)
        self.manager(3)
        self.via = 2
        until(lambda: self.call("PUT", "configs/last", "acknowledged"))

    def extend_runner_certificate(self, name: str) -> None:
        file = self.root / name / "identity.json"
        identity = json.loads(file.read_text())
        old = x509.load_pem_x509_certificate(identity["chain"].encode())
        extensions = [(extension.value, extension.critical) for extension in old.extensions]
        identity["chain"] = certificate(old.subject, old.public_key(), extensions, old.issuer, self.key) + self.ca
        file.write_text(json.dumps(identity))

    def run(self) -> None:
        self.form()
        self.populate("early", HOST.format(11))
        while not list((self.root / "manager-3/snapshots").glob("snapshot-*")):
            self.call("PUT", "configs/filler", "filler")
        self.populate("late", HOST.format(12))
        self.diverge()
        time.sleep(12)  # Runners reconnect and engines are watched again.
        expected = {path: self.call("GET", f"{path}?limit=1000")["items"] for path in LISTS}
        expected |= {
            "status": self.call("GET", "cluster/status"),
            "secrets": self.tokens,
        }
        expected["discovery"] = self.call("GET", "discovery")
        self.kill("manager-2", "manager-3")
        (self.root / "expected.json").write_text(json.dumps(expected, indent=1))

    def stop(self) -> None:
        for process in self.processes.values():
            process.terminate()
        for process in self.processes.values():
            process.wait()


def main() -> None:
    with tempfile.TemporaryDirectory() as directory:
        root = Path(directory)
        cluster = Cluster(sys.argv[1], root)
        try:
            cluster.run()
        except Exception:
            for log in sorted(root.glob("*.log")):
                print(log.name, log.read_text()[-1500:], sep="\n", file=sys.stderr)
            raise
        finally:
            cluster.stop()
        cluster.extend_runner_certificate("late-runner")
        with tarfile.open(Path(__file__).with_name("0d13ebb.tar.gz"), "w:gz") as archive:
            for name in [
                "manager-1",
                "manager-2",
                "manager-3",
                "late-runner",
                "expected.json",
            ]:
                archive.add(root / name, name)


if __name__ == "__main__":
    main()
