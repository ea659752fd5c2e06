"""Docker Engines on simulated machines, each with its own processes, mounts and network."""

import shutil
import subprocess
from pathlib import Path

from harness import FIRST_PORT, until

NETWORK = f"10.94.{FIRST_PORT // 30 % 256}"

# This machine, as every engine sees it.
HOST = f"{NETWORK}.1"

# The engine's id comes from a key in /etc/docker. The shell stays, to collect orphaned processes.
BOOT = """
mkdir -p /etc/docker "$0/etc" && mount --bind "$0/etc" /etc/docker && mount -t tmpfs tmpfs /run
dockerd --data-root "$0/data" --host "unix://$0/docker.sock" &
wait
"""


def ip(line, check=True):
    subprocess.run(["ip", *line.split()], check=check, capture_output=not check)


class Engine:
    def __init__(self, home: Path, number: int):
        self.name, self.address, self.dir = f"e{number}", f"{NETWORK}.{number + 1}", home / f"e{number}"
        self.url, self.link = f"unix://{self.dir}/docker.sock", f"qe{FIRST_PORT}-{number}"
        self.dir.mkdir()
        self.disconnect()
        link = self.link
        ip(f"netns add {link}")
        ip(f"link add {link} type veth peer name eth0 netns {link}")
        ip(f"addr add {HOST} peer {self.address} dev {link}")
        ip(f"link set {link} up")
        for line in (f"addr add {self.address} peer {HOST} dev eth0", "link set eth0 up", "link set lo up"):
            ip(f"-n {link} {line}")
        self.boot()

    def boot(self):
        machine = ["nsenter", f"--net=/run/netns/{self.link}", "unshare", "--pid", "--mount-proc", "--kill-child"]
        with open(self.dir / "log", "ab") as log:
            self.process = subprocess.Popen([*machine, "sh", "-c", BOOT, self.dir], stdout=log, stderr=log)
        until(f"engine {self.name} responds", self.responds)

    def responds(self):
        return subprocess.run(["docker", "-H", self.url, "version"], capture_output=True, check=False).returncode == 0

    def power_off(self):
        """Kills the engine and all of its containers at once."""
        self.process.kill()
        self.process.wait()
        until(f"engine {self.name} is gone", lambda: not self.responds())

    def destroy(self):
        self.power_off()
        until("its disk is deleted", lambda: shutil.rmtree(self.dir, ignore_errors=True) or not self.dir.exists())

    def disconnect(self):
        ip(f"link del {self.link}", check=False)
        ip(f"netns del {self.link}", check=False)
