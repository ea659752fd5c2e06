"""Reads the public surface of a build, and writes one file for each part of it.

    cd tests/compat && python3 -B -m surface.record BINARY SOURCE surface/RELEASE

A file has one line for each entry: its name, a tab, and its type. The part `redis` needs redis-server and
redis-cli; the others need only Python.
"""

import argparse
from collections.abc import Callable
from pathlib import Path
from tempfile import TemporaryDirectory

from . import command_line, live, python_package
from .release import Entries, Release

READERS: dict[str, Callable[[Release], Entries]] = {
    "command-line": command_line.verbs_and_flags,
    "configuration": command_line.configuration,
    "environment": lambda release: command_line.variables(release) | live.agent_variables(release),
    "error-codes": live.error_codes,
    "local-api": live.local_api,
    "metrics": live.metrics,
    "openapi": live.public_api,
    "python": python_package.names_and_signatures,
    "redis": live.redis_keys,
}


def recorded(part: str) -> Entries:
    files = sorted(Path(__file__).parent.glob(f"*/{part}.tsv"))
    lines = (line.partition("\t") for file in files for line in file.read_text().splitlines())
    return {name: kind for name, _, kind in lines}


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("binary", type=Path)
    parser.add_argument("source", type=Path, help="the source tree of that binary")
    parser.add_argument("out", type=Path, help="the directory to write")
    parser.add_argument("--only", choices=READERS, help="read this part only")
    args = parser.parse_args()
    args.out.mkdir(exist_ok=True)
    for part in [args.only] if args.only else READERS:
        with TemporaryDirectory() as scratch:
            binary, source = str(args.binary.resolve()), args.source.resolve()
            entries = READERS[part](Release(binary, source, Path(scratch), recorded(part)))
        lines = (f"{name}\t{kind}\n" for name, kind in sorted(entries.items()))
        (args.out / f"{part}.tsv").write_text("".join(lines))


if __name__ == "__main__":
    main()
