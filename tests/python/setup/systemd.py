"""Machines for the production guide: containers with systemd and a Docker Engine of their own, on a network without a way out."""

import json
import os
import re
import subprocess
import tempfile
import zlib
from pathlib import Path

from harness import ROOT, until

from .clock import prlimit_option

CONTROL = ROOT / "config/packaging/debian/control"
# The machines have no route to a mirror, so the image includes the package's dependencies.
DEPENDS = re.search(r"^Depends: (.*)$", CONTROL.read_text(), re.MULTILINE)[1].replace(" ", "")
PACKAGES = f"systemd,docker.io,iptables,curl,busybox-static,sudo,{DEPENDS}"
# The tag changes with the packages, so an outdated image is not reused.
IMAGE = f"quorate-test-machine:bookworm-{zlib.crc32(PACKAGES.encode()):08x}"

# The cgroup namespace is private, so systemd sees only the container's own subtree.
BOOT = """set -e
umount --recursive /sys/fs/cgroup
mount -t cgroup2 cgroup2 /sys/fs/cgroup
id ops || useradd --create-home --groups docker ops
echo 'ops ALL=(ALL) NOPASSWD: ALL' >/etc/sudoers.d/ops
exec /lib/systemd/systemd --unit=basic.target"""

# Without CAP_SYS_RESOURCE, only a process's own user can change its limits. The second pass finds those that forked meanwhile.
SET_LIMIT = """for pass in 1 2; do
    ps -eo pid=,uid=,gid= | while read -r pid uid gid; do
        setpriv --reuid="$uid" --regid="$gid" --clear-groups prlimit --pid="$pid" "$0" || true
    done
done"""

# What systemd and a nested Docker Engine need.
RIGHTS = [f"--cap-add={name}" for name in ("SYS_ADMIN", "NET_ADMIN", "SYS_PTRACE")]
RIGHTS += [f"--security-opt={name}=unconfined" for name in ("apparmor", "seccomp", "systempaths")]


def docker(*args, check=True):
    done = subprocess.run(["docker", *map(str, args)], capture_output=True, text=True, check=False)
    assert done.returncode == 0 or not check, f"docker {args[0]}: {done.stdout}{done.stderr}"
    return done


def build_image():
    """Creates the image from Debian's packages, unless an earlier run has."""
    if docker("image", "inspect", IMAGE, check=False).returncode != 0:
        with tempfile.TemporaryDirectory() as root:
            subprocess.run(["debootstrap", "--variant=minbase", f"--include={PACKAGES}", "bookworm", root], check=True)
            subprocess.run(f"tar -C {root} -c . | docker import - {IMAGE}", shell=True, check=True)


class Network:
    def __init__(self):
        self.name = f"quorate-guide-{os.getpid()}"
        self.machines = {}
        # Docker chooses a free subnet, but fixed addresses need one that was named.
        docker("network", "create", "--internal", self.name)
        subnet = json.loads(docker("network", "inspect", self.name).stdout)[0]["IPAM"]["Config"][0]["Subnet"]
        docker("network", "rm", self.name)
        docker("network", "create", "--internal", f"--subnet={subnet}", self.name)
        self.prefix = subnet.rpartition(".")[0]
        self.first = int(subnet.rpartition(".")[2].partition("/")[0])
        self.host = self.address(1)

    def address(self, number):
        return f"{self.prefix}.{self.first + number}"

    def add(self, name, number):
        self.machines[name] = SystemdMachine(self, name, self.address(number))
        return self.machines[name]

    def close(self):
        for machine in self.machines.values():
            machine.destroy()
        docker("network", "rm", self.name)


class SystemdMachine:
    def __init__(self, network, name, address):
        self.name, self.address, self.container = name, address, f"{network.name}-{name}"
        self.ahead = 0
        options = [
            "--detach",
            "--pull=never",
            "--cgroupns=private",
            "--tmpfs=/run",
            "--tmpfs=/run/lock",
            "--env=container=docker",
        ]
        options += [f"--name={self.container}", f"--hostname={name}", f"--network={network.name}", f"--ip={address}"]
        docker("run", *options, *RIGHTS, "--volume=/var/lib/docker", IMAGE, "sh", "-c", BOOT)

    def boot(self):
        until(f"{self.name} runs Docker", lambda: self.try_run("sudo systemctl start docker").returncode == 0)

    def set_clock_ahead(self, seconds):
        self.ahead = seconds
        docker("exec", self.container, "sh", "-c", SET_LIMIT, prlimit_option(seconds))

    def power_off(self):
        docker("kill", self.container)
        docker("wait", self.container)

    def power_on(self, seconds_ahead):
        docker("start", self.container)
        self.set_clock_ahead(seconds_ahead)
        self.boot()
        self.run("cd /etc/systemd/system/multi-user.target.wants && sudo systemctl start --no-block quorate-*")

    def try_run(self, line, env=None):
        variables = [f"--env={key}={value}" for key, value in (env or {}).items()]
        options = ["--user=ops", "--workdir=/home/ops", "--env=USER=ops", *variables]
        limits = ["prlimit", prlimit_option(self.ahead), "timeout", "600"]
        return docker("exec", *options, self.container, *limits, "sh", "-c", line, check=False)

    def run(self, line, env=None):
        done = self.try_run(line, env)
        assert done.returncode == 0, f"{self.name}$ {line}\n{done.stdout}{done.stderr}"
        return done.stdout

    def json(self, line):
        return json.loads(self.run(f"{line} --timeout 60s -o json"))

    def copy(self, path: Path):
        docker("cp", path, f"{self.container}:/home/ops/")
        self.run(f"sudo chown -R ops {path.name}")

    def write(self, name, text):
        self.run(f'mkdir -p "$(dirname {name})" && printf %s "$TEXT" >{name}', {"TEXT": text})

    def journal(self):
        return self.try_run("sudo journalctl --no-pager --output=cat --lines=40 --unit='quorate-*'").stdout

    def destroy(self):
        docker("rm", "--force", "--volumes", self.container, check=False)
