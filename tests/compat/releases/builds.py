"""The source and the binary of the last release.

Both are cached in `target/compat`. A file appears there only when it is complete, so an interrupted run can be repeated.
"""

import os
import shutil
import subprocess
from pathlib import Path

from harness import ROOT, Failure, capture, progress, require

# The commit of 0.4.0.
RELEASE = "30b14ddb"

CACHE = ROOT / "target" / "compat" / RELEASE


def source() -> Path:
    """Returns a directory with the files of the release."""
    directory = CACHE / "source"
    if not directory.exists():
        partial, archive = directory.with_suffix(".partial"), directory.with_suffix(".tar")
        shutil.rmtree(partial, ignore_errors=True)
        partial.mkdir(parents=True)
        try:
            capture(["git", "archive", "--output", archive, RELEASE])
        except Failure as failure:
            raise Failure(f"cannot read release {RELEASE}; in a shallow clone, run `git fetch --unshallow`: {failure}") from None
        capture(["tar", "-xf", archive, "-C", partial])
        archive.unlink()
        partial.rename(directory)
    return directory


def binary() -> Path:
    """Returns the static binary of the release."""
    cached = CACHE / "quorate"
    if not cached.exists():
        progress(f"building {RELEASE}, which takes several minutes and is done once")
        target = CACHE / "build"
        static = ["-C", "target-feature=+crt-static"]
        command = ["cargo", "rustc", "--locked", "--bin", "quorate", "--target-dir", str(target), "--", *static]
        env = os.environ | {"CARGO_PROFILE_DEV_DEBUG": "false", "CARGO_INCREMENTAL": "0"}
        code = subprocess.run(command, cwd=source(), env=env, check=False).returncode
        require(code == 0, f"cannot build {RELEASE}; cargo's output is above")
        (target / "debug" / "quorate").rename(cached)
        shutil.rmtree(target)
    return cached
