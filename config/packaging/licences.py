"""Prints the licences of the crates that are linked into the `quorate` binary. Run it from the repository's root."""

import json
import re
import subprocess
import sys
from pathlib import Path
from typing import Any

HEADER = """\
Third-party software in Quorate

The binary is statically linked with the GNU C Library (LGPL-2.1-or-later, https://www.gnu.org/software/libc/), the Rust
standard library (MIT OR Apache-2.0) and the crates below. The source of each crate is on https://crates.io.
The numbers in brackets refer to the texts after the list. For a crate that ships no text, see https://spdx.org/licenses/.
"""

LICENCE_FILE = re.compile(r"licen[cs]e|copying|copyright|notice|unlicense", re.IGNORECASE)


def cargo(*args: str) -> str:
    return subprocess.run(["cargo", *args, "--locked"], check=True, stdout=subprocess.PIPE, encoding="utf-8").stdout


def linked_crates() -> list[dict[str, Any]]:
    """Returns the metadata of the third-party crates. Procedural macros and build scripts are not part of the binary."""
    tree = cargo("tree", "--package", "quorate", "--edges", "normal,no-proc-macro", "--prefix", "none")
    linked = {tuple(line.split()[:2]) for line in tree.splitlines()}
    packages = json.loads(cargo("metadata", "--format-version", "1"))["packages"]
    crates = [package for package in packages if package["source"] and (package["name"], f"v{package['version']}") in linked]
    return sorted(crates, key=lambda crate: (crate["name"], crate["version"]))


def licence_texts(crate: dict[str, Any]) -> list[str]:
    """Returns the licence files of a crate and of the code that it bundles."""
    files = sorted(Path(crate["manifest_path"]).parent.rglob("*"))
    found = [file for file in files if LICENCE_FILE.match(file.name) and file.suffix != ".rs" and file.is_file()]
    return [file.read_text(encoding="utf-8", errors="replace").strip("\n") for file in found]


def main() -> None:
    numbers: dict[str, int] = {}
    lines = [HEADER]
    for crate in linked_crates():
        texts = sorted({numbers.setdefault(text, len(numbers) + 1) for text in licence_texts(crate)})
        credit = str(texts) if texts else f"by {', '.join(crate['authors']) or 'its contributors'}"
        lines.append(f"{crate['name']} {crate['version']}: {crate['license']} {credit}")
    lines += [f"\n---- [{number}] ----\n\n{text}" for text, number in numbers.items()]
    sys.stdout.buffer.write(("\n".join(lines) + "\n").encode())


if __name__ == "__main__":
    main()
