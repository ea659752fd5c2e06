"""Machines with their own network, host name and `/run`, connected by a router that is in a namespace too. Needs root."""

import subprocess

from .machines import Machine, MachinesTest

# The router's addresses on the machines' network, and outside.
ROUTER, ROUTER_V6, PUBLIC = "192.0.2.1", "2001:db8::1", "198.51.100.1"


class Namespaces:
    """They last until the standard input of their first process is closed."""

    def __init__(self):
        script = "mount -t tmpfs none /run && ip link set lo up && echo ready && exec cat"
        line = ["unshare", "--net", "--uts", "--mount", "sh", "-c", script]
        self.holder = subprocess.Popen(line, stdin=subprocess.PIPE, stdout=subprocess.PIPE)
        assert self.holder.stdout.readline() == b"ready\n", "cannot create namespaces"
        self.enter = ["nsenter", f"--target={self.holder.pid}", "--net", "--uts", "--mount"]

    def sh(self, script):
        return subprocess.check_output([*self.enter, "sh", "-ec", script], text=True)


class Host(Machine):
    """A machine whose name, address and ports `setup` and `join` choose themselves."""

    def __init__(self, root, name):
        super().__init__(root, name, 7400)
        self.namespaces = Namespaces()
        self.wrapper, self.sh = list(self.namespaces.enter), self.namespaces.sh
        self.last_command = ()

    def options(self, args):
        self.last_command = args
        return []

    def set_address(self, address):
        self.sh("ip addr flush dev eth0 scope global")
        if ":" in address:
            self.sh(f"ip addr add {address}/64 dev eth0 nodad; ip route replace default via {ROUTER_V6}")
        else:
            self.sh(f"ip addr add {address}/24 dev eth0")
            if address.startswith("192."):
                self.sh(f"ip route replace default via {ROUTER}")

    def boot(self):
        self.start(*self.last_command)

    def reaches(self, address, port):
        line = [*self.wrapper, "bash", "-c", f": </dev/tcp/{address}/{port}"]
        return subprocess.run(line, capture_output=True, check=False).returncode == 0


class NetworkTest(MachinesTest):
    def setUp(self):
        super().setUp()
        self.router = Namespaces()
        self.addCleanup(self.router.holder.communicate)
        for number, (bridge, address) in enumerate([("lan", ROUTER), ("wan", PUBLIC)], 1):
            self.router.sh(
                f"ip link add {bridge} address 02:00:00:00:00:0{number} up type bridge; ip addr add {address}/24 dev {bridge}"
            )
        self.router.sh(f"ip addr add {ROUTER_V6}/64 dev lan nodad; echo 1 >/proc/sys/net/ipv4/ip_forward")

    def host(self, name, address, network="lan"):
        host = Host(self.root, name)
        self.machines.append(host)
        self.addCleanup(host.namespaces.holder.communicate)
        self.router.sh(f"ip link add to-{name} master {network} up type veth peer name eth0 netns {host.namespaces.holder.pid}")
        host.sh(f"hostname {name}; ip link set eth0 up")
        host.set_address(address)
        return host

    def clone(self, original, name, address):
        """Copies the disk of a machine."""
        copy = self.host(name, address)
        subprocess.run(["cp", "-aT", original.dir, copy.dir], check=True)
        for file in copy.dir.glob("etc/quorate/*.toml"):
            file.write_text(file.read_text().replace(str(original.dir), str(copy.dir)))
        copy.last_command = original.last_command
        return copy

    def forward_to(self, address):
        """Forwards the router's public address, for callers from outside only."""
        self.router.sh(f"iptables -t nat -A PREROUTING -i wan -d {PUBLIC} -j DNAT --to-destination {address}")
