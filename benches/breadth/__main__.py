"""Times each feature through the command line, the API and Python, on a small and a large input, beside a local baseline."""

import argparse
import tempfile
from pathlib import Path

from bench import Bench
from features import FEATURES


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("binary", type=Path, help="the quorate binary")
    parser.add_argument("--only", nargs="+", choices=FEATURES, default=list(FEATURES), help="the features to time")
    parser.add_argument("--rounds", type=int, default=3, help="the turns of each side (default: %(default)s)")
    parser.add_argument("--small", action="store_true", help="leave out the large inputs")
    parser.add_argument("--port", type=int, default=7600, help="the first manager's API port (default: %(default)s)")
    arguments = parser.parse_args()
    print("| what | command line | API | Python | baseline | its time |\n|---|---|---|---|---|---|", flush=True)
    for name in arguments.only:
        feature, sizes = FEATURES[name]
        for size in sizes[:1] if arguments.small else sizes:
            with (
                tempfile.TemporaryDirectory() as directory,
                Bench.start(arguments.binary.resolve(), Path(directory), arguments.port, arguments.rounds) as bench,
            ):
                feature(bench, size)


if __name__ == "__main__":
    main()
