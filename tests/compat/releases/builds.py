"""Sources, binaries and rustdoc JSON of the releases, and cargo-semver-checks.

Everything is cached in `target/compat`. A file appears there only when it is complete, so an interrupted run can be repeated.
"""

import json
import os
import shutil
import subprocess
from pathlib import Path

import workspace
from harness import ROOT, Failure, capture, progress, require

# The released commits, oldest first.
RELEASES = ("0d13ebb", "ccbb41c", "2d45dbd3", "e5fdf7b7")

# It must support the rustdoc JSON format of the toolchain. This version reads formats 55 to 57; Rust 1.95 writes 57.
SEMVER_CHECKS_VERSION = "0.46.0"

CACHE = ROOT / "target" / "compat"


def releases_up_to(release: str) -> tuple[str, ...]:
    return RELEASES[: RELEASES.index(release) + 1]


def cargo(directory: Path, *args: str | Path, **env: str) -> None:
    """Runs cargo without debug information, and shows its output."""
    quick = {"CARGO_PROFILE_DEV_DEBUG": "false", "CARGO_INCREMENTAL": "0"}
    code = subprocess.run(["cargo", *args], cwd=directory, env={**os.environ, **quick, **env}, check=False).returncode
    require(code == 0, f"`cargo {args[0]}` failed in {directory}; its output is above")


def source(commit: str) -> Path:
    """Returns a directory with the files of a commit."""
    directory = CACHE / commit / "source"
    if not directory.exists():
        partial, archive = directory.with_suffix(".partial"), directory.with_suffix(".tar")
        shutil.rmtree(partial, ignore_errors=True)
        partial.mkdir(parents=True)
        try:
            capture(["git", "archive", "--output", archive, commit])
        except Failure as failure:
            raise Failure(f"cannot read release {commit}; in a shallow clone, run `git fetch --unshallow`: {failure}") from None
        capture(["tar", "-xf", archive, "-C", partial])
        archive.unlink()
        partial.rename(directory)
    return directory


def touched_source(commit: str) -> Path:
    """The releases share target directories, where cargo tells their crates apart only by modification time."""
    directory = source(commit)
    # This includes the root and the build script of each member crate.
    for file in (directory / "src").rglob("*.rs"):
        file.touch()
    return directory


def binary(commit: str) -> Path:
    """Returns the static binary of a release."""
    cached, target = CACHE / commit / "quorate", CACHE / "build"
    if not cached.exists():
        progress(f"building {commit}, which takes several minutes and is done once")
        static = ["-C", "target-feature=+crt-static"]
        cargo(touched_source(commit), "rustc", "--locked", "--bin", "quorate", "--target-dir", target, "--", *static)
        (target / "debug" / "quorate").rename(cached)
    return cached


def library_packages(directory: Path) -> list[str]:
    """Returns `quorate`, followed by the members of its workspace that it depends on, directly or not."""
    metadata = json.loads(capture(["cargo", "metadata", "--no-deps", "--format-version=1"], cwd=directory))
    members = {package["name"]: package["dependencies"] for package in metadata["packages"]}
    found = ["quorate"]
    for name in found:
        needed = {one["name"] for one in members[name] if one["kind"] is None and "path" in one}
        found += sorted(needed.intersection(members).difference(found))
    return found


def document(directory: Path, output: Path) -> Path:
    """Writes the rustdoc JSON of the library in a directory, with the options that cargo-semver-checks expects."""
    target, packages = CACHE / "rustdoc", library_packages(directory)
    selection: list[str | Path] = ["--locked", "--target-dir", target, *(f"--package={name}" for name in packages)]
    # All trees share the target directory, where cargo would take the crates of one tree for those of another.
    cargo(directory, "clean", *selection)
    shutil.rmtree(target / "doc", ignore_errors=True)
    flags = "-Z unstable-options --output-format=json --document-private-items --document-hidden-items --cap-lints=allow"
    cargo(directory, "doc", "--lib", "--no-deps", *selection, RUSTC_BOOTSTRAP="1", RUSTDOCFLAGS=flags)
    merged = target / "merged.json"
    workspace.merge([target / "doc" / f"{name.replace('-', '_')}.json" for name in packages], merged)
    return merged.replace(output)


def release_rustdoc(commit: str) -> Path:
    """Returns the rustdoc JSON of a release. Its format depends on the toolchain, so each toolchain has its own file."""
    toolchain = capture(["rustc", "--version"]).split()[1]
    cached = CACHE / commit / f"rustdoc-{toolchain}.json"
    if not cached.exists():
        progress(f"documenting {commit}")
        document(source(commit), cached)
    return cached


def current_rustdoc() -> Path:
    """Returns the rustdoc JSON of the working tree."""
    progress("documenting the working tree")
    return document(ROOT, CACHE / "rustdoc-current.json")


def semver_checks() -> Path:
    """Returns the path of cargo-semver-checks."""
    tools = CACHE / "tools"
    program = tools / "bin" / "cargo-semver-checks"
    if not program.exists() or capture([program, "--version"]).split()[-1] != SEMVER_CHECKS_VERSION:
        progress(f"installing cargo-semver-checks {SEMVER_CHECKS_VERSION}, which takes several minutes and is done once")
        crate = f"cargo-semver-checks@{SEMVER_CHECKS_VERSION}"
        # Its manifest optimises all dependencies, even in a debug build.
        quickly = ["--debug", "--config", 'profile.dev.package."*".opt-level=0']
        cargo(ROOT, "install", "--locked", *quickly, "--root", tools, "--target-dir", tools / "build", crate)
        shutil.rmtree(tools / "build")
    return program
