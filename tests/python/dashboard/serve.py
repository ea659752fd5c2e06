"""Runs a populated cluster until Ctrl-C, for manual work on the dashboard. `QUORATE_PORT` sets its first port."""

import argparse
import os
import signal
import sys
from contextlib import closing

from harness import Cluster
from harness.population import populate


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--docker", action="store_true", help="add the local Docker Engine and a pool")
    parser.add_argument("--empty", action="store_true", help="create no objects")
    options = parser.parse_args()
    for number in (signal.SIGINT, signal.SIGTERM):
        signal.signal(number, lambda *_: sys.exit())
    with closing(Cluster(with_docker=options.docker)) as cluster:
        if not options.empty:
            populate(cluster)
        print(f"ready; process {os.getpid()}, directory {cluster.directory}")
        print(f"to open the dashboard, run: {cluster.program} --dir {cluster.directory} dashboard", flush=True)
        signal.pause()


if __name__ == "__main__":
    main()
