"""A runner in namespaces of its own, so that its agents and their shared memory die with it."""

import os
import shutil
import signal
import subprocess
from pathlib import Path

from .cluster import Cluster

# Without these mounts, a killed runner would leave its files and control groups on the host.
MOUNTS = "mount -t tmpfs tmpfs /dev/shm && mount -t tmpfs -o ro tmpfs /sys/fs/cgroup"


class Machine:
    """As in a Docker container, the runner is root without `CAP_SYS_PTRACE`."""

    def __init__(
        self, cluster: Cluster, name: str, separation: str, has_watches: bool, agent: str, parent: Path | None = None
    ) -> None:
        self.name = name
        self.log = cluster.home / f"{name}.log"
        self._disk = (parent or cluster.home) / name
        line = ["setpriv", "--pdeathsig=KILL", "unshare", "--pid", "--ipc", "--mount-proc", "--kill-child"]
        setup = MOUNTS
        if not has_watches:
            # The limit belongs to the new user namespace.
            line += ["--user", "--map-root-user"]
            setup += " && echo 0 >/proc/sys/user/max_inotify_watches"
        line += ["sh", "-c", f'{setup} && exec "$@"', "sh", "setpriv", "--bounding-set=-sys_ptrace", "--inh-caps=-sys_ptrace"]
        sessions = ",".join(f"127.0.0.1:{int(endpoint.rpartition(':')[2]) + 2}" for endpoint in cluster.endpoints)
        line += [cluster.program, "runner", "--name", name, "--data-dir", self._disk, "--managers", sessions]
        line += ["--join-token-file", cluster.directory / "bundle/join.token"]
        line += [f"--set=agents.separation={separation}", "--set=agents.unnamed_users=true", f"--set=labels.agent={agent}"]
        # It shares the host's network, whose firewall tests must leave alone.
        line += ["--set=agents.firewall=false"]
        env = cluster.env | {key: value for key, value in os.environ.items() if key == "QUORATE_PLANTED"}
        with self.log.open("wb") as log:
            self._unshare = subprocess.Popen(line, cwd=cluster.home, env=env, stdin=subprocess.DEVNULL, stdout=log, stderr=log)

    def destroy(self) -> None:
        """Kills all of its processes, waits until they have exited, and deletes its disk."""
        if self._unshare.poll() is None:
            pid = self._unshare.pid
            runner = Path(f"/proc/{pid}/task/{pid}/children").read_text()
            os.kill(int(runner or pid), signal.SIGKILL)
            self._unshare.wait()
        if self._disk.exists():
            shutil.rmtree(self._disk)
