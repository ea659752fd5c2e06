"""Prints the private memory of three managers once a minute, under steady writes and messages."""

import argparse
import os
import subprocess
import tempfile
import time
from pathlib import Path

from quorate import Client, Outgoing

# Each round writes a config, and sends, receives and acknowledges a batch of messages.
ROUND_SECONDS = 0.5
CONFIG_BYTES = 64 << 10
MESSAGES = 30


def private_mib(directory: Path, manager: int) -> float:
    pid = (directory / f"manager-{manager}.pid").read_text().strip()
    fields = dict(line.split(":", 1) for line in Path("/proc", pid, "status").read_text().splitlines())
    return int(fields["RssAnon"].split()[0]) / 1024


def measure(directory: Path, minutes: int) -> None:
    with Client(directory=directory) as client:
        inbox = client.inbox("load")
        print("minute  messages  MiB of each manager")
        start, received = time.monotonic(), 0
        for minute in range(minutes + 1):
            while (now := time.monotonic()) < start + 60 * minute:
                client.put_config("load", os.urandom(CONFIG_BYTES))
                client.batch(Outgoing("inbox:load", "x" * 100) for _ in range(MESSAGES))
                messages = inbox.receive(max=2 * MESSAGES)
                inbox.ack(*messages)
                received += len(messages)
                time.sleep(max(0, now + ROUND_SECONDS - time.monotonic()))
            print(f"{minute:6}  {received:8}", *(f"{private_mib(directory, manager):6.1f}" for manager in (1, 2, 3)), flush=True)


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("binary", help="the quorate binary")
    parser.add_argument("--minutes", type=int, default=90, help="how long to run (default: %(default)s)")
    parser.add_argument("--port", default="7600", help="the first manager's API port (default: %(default)s)")
    arguments = parser.parse_args()
    with tempfile.TemporaryDirectory() as directory:
        command = [arguments.binary, "dev", "--no-adopt", "--no-restart", "--data", directory, "--port", arguments.port]
        with subprocess.Popen(command, stdout=subprocess.PIPE, text=True) as cluster:
            try:
                if not any(line.startswith("ready") for line in cluster.stdout or ()):
                    raise SystemExit("the cluster did not start")
                measure(Path(directory), arguments.minutes)
            finally:
                cluster.terminate()


if __name__ == "__main__":
    main()
