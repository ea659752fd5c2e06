"""Checks the working tree and its binary against every release. This is the program behind `make compat`.

steps:
  rust-api  no public Rust item was removed or changed
  clients   the released command lines and Python packages work with a new cluster
  upgrade   a released cluster is upgraded under load, taken back, upgraded again and finalized
"""

import argparse
import os
import signal
import sys
import time
from collections.abc import Callable, Sequence
from pathlib import Path

import builds
import clients
import rust_api
import upgrade
from harness import Failure

# A step takes the new binary, and the releases to check it against.
STEPS: dict[str, Callable[[Path, Sequence[str]], None]] = {
    "rust-api": lambda _, releases: rust_api.run(releases),
    "clients": clients.run,
    "upgrade": upgrade.run,
}


def parse_arguments() -> tuple[Path, list[str], list[str]]:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("--binary", type=Path, required=True, help="the static binary of the working tree")
    parser.add_argument(
        "--release",
        action="append",
        choices=builds.RELEASES,
        metavar="COMMIT",
        help="check against this release only; can be repeated (default: all of %(choices)s)",
    )
    parser.add_argument("steps", nargs="*", metavar="STEP", help="the steps to run (default: all)")
    arguments = parser.parse_args()
    for step in arguments.steps:
        if step not in STEPS:
            parser.error(f"there is no step {step!r}; choose from {', '.join(STEPS)}")
    if not (arguments.binary.is_file() and os.access(arguments.binary, os.X_OK)):
        parser.error(f"{arguments.binary} is not an executable file")
    releases = [release for release in builds.RELEASES if not arguments.release or release in arguments.release]
    return arguments.binary.resolve(), arguments.steps or list(STEPS), releases


def main() -> int:
    binary, steps, releases = parse_arguments()
    # Like Ctrl-C, these raise KeyboardInterrupt, so that the clusters are stopped.
    for number in (signal.SIGTERM, signal.SIGHUP):
        signal.signal(number, signal.default_int_handler)
    failed = []
    for step in steps:
        print(f"{step}:", flush=True)
        began = time.monotonic()
        try:
            STEPS[step](binary, releases)
        except (Failure, OSError) as failure:
            print(f"error: {failure}", file=sys.stderr, flush=True)
            failed.append(step)
        print(f"{step}: {'FAILED' if step in failed else 'passed'} after {time.monotonic() - began:.0f} s", flush=True)
    print(f"failed: {', '.join(failed)}" if failed else "all steps passed")
    return 1 if failed else 0


if __name__ == "__main__":
    try:
        sys.exit(main())
    except KeyboardInterrupt:
        sys.exit("interrupted")
