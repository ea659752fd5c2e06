"""Follows docs/install.md on machines with systemd, from the Debian package to a restore from S3. Then three weeks pass.

Each command is read from the guide. Only these differ: TOKEN is the printed one, the S3 URL is SeaweedFS's, and `setup` gets the
options for Pebble instead of Let's Encrypt. DNS is Pebble's server for the CA, and /etc/hosts for the user.
"""

import re
import socket
import subprocess
import sys
import tempfile
import threading
import time
import unittest
from contextlib import suppress
from pathlib import Path

from harness import PROGRAM, ROOT, pebble, until
from harness.seaweed import CREDENTIALS, PORT, Seaweed

from .clock import WEEK, with_movable_clock
from .systemd import Network, build_image

GUIDE = (ROOT / "docs/install.md").read_text()
SITE = "site.agents.example.org"
HAS_NEW_CERTIFICATE = "sudo test /var/lib/quorate/runner/identity.json -nt before-the-jump"

DOCKERFILE = """FROM scratch
COPY busybox /bin/busybox
RUN ["/bin/busybox", "--install", "/bin"]
COPY index.html /www/
EXPOSE 8080
CMD ["httpd", "-f", "-p", "8080", "-h", "/www"]
"""


def block(page, containing):
    """Returns the machine and the command of each line in the console block that contains a text."""
    found = next(text for text in re.findall(r"```console\n(.*?)```", page, re.DOTALL) if containing in text)
    return re.findall(r"^(\w*)\$ (.*)$", found, re.MULTILINE)


def forward_to_loopback(listener):
    """Lets the machines reach a server that listens on the same port of this host's loopback address."""

    def copy(source, target):
        with suppress(OSError):
            while data := source.recv(1 << 16):
                target.sendall(data)
        with suppress(OSError):
            target.shutdown(socket.SHUT_RDWR)

    def serve(client):
        with client, socket.create_connection(("127.0.0.1", PORT)) as server:
            back = threading.Thread(target=copy, args=(server, client), daemon=True)
            back.start()
            copy(client, server)
            back.join()

    with suppress(OSError):
        while True:
            threading.Thread(target=serve, args=(listener.accept()[0],), daemon=True).start()


class Guide(unittest.TestCase):
    def setUp(self):
        build_image()
        self.home = Path(tempfile.mkdtemp(prefix="quorate-guide-"))
        self.addCleanup(subprocess.run, ["rm", "-rf", self.home], check=True)
        (self.home / "bin").mkdir()
        program = with_movable_clock(PROGRAM, self.home / "bin")
        subprocess.run([ROOT / "config/packaging/build", program, self.home], check=True, stdout=subprocess.DEVNULL)
        self.network = Network()
        self.addCleanup(self.network.close)
        self.machines = self.network.machines
        pebble.ACME = self.network.host
        self.pebble = pebble.Pebble(self.home, PORT + 10, 80, self.network.address(11), reuses_validations=True)
        self.addCleanup(self.pebble.close)
        self.pebble.start()
        self.s3 = Seaweed()
        self.addCleanup(self.s3.close)
        listener = socket.create_server((self.network.host, PORT))
        self.addCleanup(listener.close)
        threading.Thread(target=forward_to_loopback, args=(listener,), daemon=True).start()
        self.printed = {}

    def install(self, name, number):
        machine = self.network.add(name, number)
        machine.boot()
        machine.copy(next(self.home.glob("quorate_*.deb")))
        machine.copy(self.pebble.ca)
        machine.run(block(GUIDE, "apt install")[0][1])
        # Otherwise an unattended upgrade of a library restarts all managers and runners.
        machine.run("grep -q quorate /etc/needrestart/conf.d/quorate.conf")
        return machine

    def follow(self, name, line):
        """Runs one line of the guide, and remembers the tokens that it prints."""
        started = time.monotonic()
        typed = self.printed[line] if line.endswith("TOKEN") else line
        typed = typed.replace("https://s3.example.org", f"http://{self.network.host}:{PORT}")
        if "setup --domain" in line:
            typed += f" --acme {self.pebble.directory} --acme-ca {self.pebble.ca.name}"
        output = self.machines[name].run(typed, CREDENTIALS | {"CURL_CA_BUNDLE": self.pebble.root.name})
        for command in re.findall(r"^ *((?:sudo )?quorate .*) (qit_\S+)$", output, re.MULTILINE):
            self.printed[f"{command[0]} TOKEN"] = " ".join(command)
        print(f"{time.monotonic() - started:5.1f} s  {name}$ {line}", file=sys.stderr)
        return output

    def follow_block(self, containing):
        return [self.follow(name, line) for name, line in block(GUIDE, containing)]

    def serves(self, name):
        line = f"curl --fail --max-time 5 --cacert {self.pebble.root.name} --resolve {SITE}:443:{self.machines[name].address}"
        return self.machines["me"].try_run(f"{line} https://{SITE}/").stdout == "hello\n"

    def machine_of_site(self):
        containers = self.machines["me"].json("quorate container ls")["items"]
        return [one["machine"] for one in containers if one["agents"] and one["state"] == "ready"]

    def voters(self):
        managers = self.machines["me"].json("quorate cluster status")["managers"]
        return sorted(one["api"].partition(":")[0] for one in managers if one["voter"] and one["healthy"])

    def addresses(self, *names):
        return sorted(self.machines[name].address for name in names)

    def test_from_the_package_to_a_restore(self):
        try:
            self.set_up_and_deploy()
            self.lose_a_worker_and_a_manager()
            self.lose_all_managers()
            self.let_weeks_pass()
        except BaseException:
            for name, machine in self.machines.items():
                print(f"--- {name}\n{machine.journal()}", file=sys.stderr)
            views = "quorate cluster health; quorate agent ls; quorate container ls -o wide; quorate pool ls"
            print(self.machines["me"].try_run(views).stdout, file=sys.stderr)
            raise

    def set_up_and_deploy(self):
        for name, number in [("me", 10), ("m1", 11), ("m2", 12), ("m3", 13), ("w1", 21)]:
            self.install(name, number)
        me = self.machines["me"]
        self.assertEqual(block(GUIDE, "setup --domain"), block((ROOT / "README.md").read_text(), "setup --domain"))
        outputs = self.follow_block("setup --domain")
        self.assertEqual(len(outputs), 5)
        self.key = re.search(r"AGE-SECRET-KEY-\w+", outputs[0])[0]
        until("three managers vote", lambda: self.voters() == self.addresses("m1", "m2", "m3"))

        me.copy(self.pebble.root)
        me.run(f"echo {self.machines['m2'].address} {SITE} | sudo tee -a /etc/hosts")
        me.write("site/Dockerfile", DOCKERFILE)
        me.write("site/index.html", "hello\n")
        me.run("cp /bin/busybox site/ && for m in m1 m2 m3; do quorate machine cordon $m; done")
        self.assertEqual(self.follow_block("quorate deploy")[-1], "hello\n")
        self.assertEqual(self.machine_of_site(), ["w1"])
        self.assertEqual([self.serves(name) for name in ("m1", "m2", "m3")], [True] * 3)
        me.run("for m in m1 m2 m3; do quorate machine uncordon $m; done")
        self.follow_block("quorate cluster settings")

    def lose_a_worker_and_a_manager(self):
        me = self.machines["me"]
        self.machines["w1"].destroy()
        until("the site runs elsewhere", lambda: self.machine_of_site() not in ([], ["w1"]) and self.serves("m1"))
        me.run("quorate leave w1")

        self.install("m4", 14)
        self.follow_block("quorate leave m3")
        until("three managers vote", lambda: self.voters() == self.addresses("m1", "m2", "m4"))
        until("the new manager serves the site", lambda: self.serves("m4"))
        self.machines["m3"].run("sudo quorate leave --local && ! systemctl is-active quorate-manager quorate-runner")
        self.machines["m3"].run(me.run("quorate invite worker"))
        until("the cluster is healthy", lambda: me.try_run("quorate cluster health").returncode == 0)

    def lose_all_managers(self):
        me = self.machines["me"]
        me.run("quorate config put kept --value yes && quorate backup now")
        for name in ("m1", "m2", "m4"):
            self.machines[name].destroy()
        self.install("m5", 11).write("backup.key", self.key)
        self.follow_block("setup --restore")
        until("the site has returned", lambda: self.serves("m5"))
        self.follow("me", "quorate login TOKEN")
        self.assertEqual(me.run("quorate config get kept").strip(), "yes")

        def is_back():
            containers = me.json("quorate container ls")["items"]
            return any(one["machine"] == "m3" and one["state"] == "ready" for one in containers)

        until("the worker has rejoined", is_back)
        me.run("for m in m1 m2 m4; do quorate leave $m || exit; done")
        me.run("quorate cluster settings --unset restore.suspended")
        until("the cluster is healthy", lambda: me.try_run("quorate cluster health").returncode == 0)
        self.assertTrue(self.serves("m5"))

    def let_weeks_pass(self):
        me, manager, worker = (self.machines[name] for name in ("me", "m5", "m3"))
        # The S3 server keeps the real time, and would reject the signatures.
        stored = me.json("quorate cluster settings")["values"]
        me.run("quorate cluster settings " + " ".join(f"--unset {key}" for key in stored if key.startswith("backups.s3.")))
        me.run(f"quorate agent deploy --name report --schedule '0 {(time.gmtime().tm_hour + 12) % 24} * * *' -- true")

        def ready_machines():
            containers = me.json("quorate container ls")["items"]
            usable = (one for one in containers if one["state"] == "ready" and not one["cordoned"])
            return {one["name"]: one["id"] for one in usable if one["name"].startswith(("m3", "m5"))}

        def successes():
            return sum(run["result"] == "succeeded" for run in me.json("quorate agent get report")["schedule"]["runs"])

        def engines():
            return [one["state"] for one in me.json("quorate engine ls")["items"]]

        before = ready_machines()
        self.assertEqual(len(before), 2)
        for weeks, off in enumerate([[], [worker], [manager, worker]], start=1):
            started = time.monotonic()
            for machine in (manager, worker):
                machine.run("touch before-the-jump")
            for machine in off:
                machine.power_off()
            for machine in (me, manager, worker):
                (machine.power_on if machine in off else machine.set_clock_ahead)(weeks * WEEK)
            until("the missed runs are made up", lambda weeks=weeks: successes() == weeks)
            for machine in (manager, worker):
                until(f"{machine.name} is readmitted", lambda one=machine: one.try_run(HAS_NEW_CERTIFICATE).returncode == 0)
            until("both machines are the same containers", lambda: ready_machines() == before)
            until("both engines are connected", lambda: engines() == ["connected"] * 2)
            until("the site has returned", lambda: self.serves("m5"))
            until("the cluster is healthy", lambda: me.try_run("quorate cluster health").returncode == 0)
            self.assertEqual(me.run("quorate config get kept").strip(), "yes")
            print(f"{time.monotonic() - started:5.1f} s  a week with {len(off)} of 2 machines off", file=sys.stderr)
