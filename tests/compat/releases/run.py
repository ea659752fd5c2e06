"""Checks a binary against the last release. This is the program behind `make compat`.

steps:
  clients              the released command line and Python package work with a new cluster
  upgrade              a released cluster is upgraded under load, taken back, upgraded again and finalized
  upgrade-unfinalized  the same for a released cluster that still has the previous cluster version
"""

import argparse
import os
import signal
import sys
import time
from collections.abc import Callable
from pathlib import Path

import clients
import upgrade
from harness import Failure

# A step takes the new binary.
STEPS: dict[str, Callable[[Path], None]] = {
    "clients": clients.run,
    "upgrade": upgrade.run,
    "upgrade-unfinalized": upgrade.run_unfinalized,
}


def parse_arguments() -> tuple[Path, list[str]]:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("--binary", type=Path, required=True, help="the static binary of the working tree")
    parser.add_argument("steps", nargs="*", metavar="STEP", help="the steps to run (default: all)")
    arguments = parser.parse_args()
    for step in arguments.steps:
        if step not in STEPS:
            parser.error(f"there is no step {step!r}; choose from {', '.join(STEPS)}")
    if not (arguments.binary.is_file() and os.access(arguments.binary, os.X_OK)):
        parser.error(f"{arguments.binary} is not an executable file")
    return arguments.binary.resolve(), arguments.steps or list(STEPS)


def main() -> int:
    binary, steps = parse_arguments()
    # Like Ctrl-C, these raise KeyboardInterrupt, so that the clusters are stopped.
    for number in (signal.SIGTERM, signal.SIGHUP):
        signal.signal(number, signal.default_int_handler)
    failed = []
    for step in steps:
        print(f"{step}:", flush=True)
        began = time.monotonic()
        try:
            STEPS[step](binary)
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
