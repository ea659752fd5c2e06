"""A server with three ports on all addresses, and callers that try them. Both need only BusyBox."""

from collections.abc import Iterable, Sequence
from itertools import product

from harness import PATIENCE

from .lan import LanTest, Machine, must

DECLARED, UNDECLARED, PUBLISHED = PORTS = 8001, 8002, 8003

# How long a caller waits at a port that should be closed, in seconds. A slow machine cannot make that fail.
SILENCE = 2

# The words that run a command as a caller. The test's own process is on another host than any agent.
Caller = Sequence[object]
OTHER_HOST: Caller = ()


def server(text: str, *listen: object) -> list[str]:
    """A command that serves `text` on each port or `ADDRESS:PORT`, and logs each request. It fails if one is taken."""
    script = f'cd "$(busybox mktemp -d -p /dev/shm)"; echo {text} >index.html; '
    script += "".join(f"busybox httpd -f -vv -p {one} & " for one in listen[1:])
    return ["busybox", "sh", "-c", f"{script}exec busybox httpd -f -vv -p {listen[0]}"]


def user_of(machine: Machine, user: int = 1234) -> Caller:
    return [*machine.enter, "setpriv", f"--reuid={user}", f"--regid={user}", "--clear-groups"]


def targets(hosts: Iterable[str], ports: Iterable[int]) -> set[str]:
    return {f"[{host}]:{port}" if ":" in host else f"{host}:{port}" for host, port in product(hosts, ports)}


def reached(caller: Caller, tried: set[str], patient: Iterable[str] = (), page: str = "") -> set[str]:
    """Tries all targets at once, and returns those that serve their page."""
    script = "".join(
        f"(busybox timeout {PATIENCE // 2 if one in patient else SILENCE} busybox wget -Y off -q -O /dev/null "
        f"'http://{one}/{page}' 2>/dev/null && echo '{one}') & "
        for one in tried
    )
    return set(must(*caller, "busybox", "sh", "-c", f"{script}wait").split())


class ProbeTest(LanTest):
    def agent(self, name: str) -> Caller:
        return ["env", f"HOME={self.lan.home}", *self.lan.command("agent", "exec", name, "--")]

    def assert_reaches(
        self, caller: Caller, hosts: Sequence[str], open_ports: Iterable[int], ports: Iterable[int] = PORTS
    ) -> None:
        """Of the `ports` on each host, the caller reaches exactly the open ones."""
        expected = targets(hosts, open_ports)
        self.assertEqual(reached(caller, targets(hosts, ports), expected), expected)

    def assert_shown_as_closed(self, agent: str) -> None:
        self.assertIn("closed unless published", self.lan.cli("container", "get", self.lan.container_of(agent)))
