"""Checks that no public Rust item of a release was removed or changed.

A finding is the path of an item that was removed, was hidden or has another type, or any other failure of cargo-semver-checks
as `lint: message`. The path of a trait impl is `Type::<impl Trait for Type>`. `exceptions/<release>.txt` lists the accepted
findings. Any other finding fails the step, and so does an exception that is no longer needed.
"""

import gc
import re
import subprocess
from collections.abc import Sequence
from pathlib import Path

import builds
import signatures
from harness import HERE, ROOT, progress, require

# Added fields and variants are allowed. An added variant renumbers the later ones, and may end the enum's cast to an integer.
ALLOWED_LINTS = {
    "constructible_struct_adds_field",
    "constructible_struct_adds_private_field",
    "enum_discriminants_undefined_non_unit_variant",
    "enum_no_repr_variant_discriminant_changed",
    "enum_struct_variant_field_added",
    "enum_tuple_variant_field_added",
    "enum_variant_added",
}

FAILURE = re.compile(r"^--- failure (\w+):.*?^Failed in:\n((?:  [^\n]*\n?)+)", re.MULTILINE | re.DOTALL)
LOCATION = re.compile(r",? (?:previously )?(?:in file|in|at) \S+:\d+")


def semver_findings(baseline: Path, current: Path) -> dict[str, str]:
    """Returns each finding of cargo-semver-checks with its source location, which is not part of the finding."""
    command: list[str | Path] = [builds.semver_checks(), "semver-checks", "--release-type=minor", "--color=never"]
    command += ["--baseline-rustdoc", baseline, "--current-rustdoc", current]
    done = subprocess.run(command, cwd=ROOT, capture_output=True, text=True, check=False)
    failures = FAILURE.findall(done.stdout)
    # The exit code is the same for findings and for errors, so the summary must agree with what was parsed.
    summary = re.search(r"Checked .* (\d+) pass(?:, (\d+) fail)?", done.stderr)
    require(
        summary and int(summary[1]) > 0 and int(summary[2] or 0) == len(failures),
        f"cargo-semver-checks did not give a readable result. If it does not support the rustdoc format of this toolchain, "
        f"raise SEMVER_CHECKS_VERSION in {HERE / 'builds.py'}.\n{done.stdout}{done.stderr}",
    )
    findings = {}
    for lint, lines in failures:
        if lint not in ALLOWED_LINTS:
            for line in lines.splitlines():
                findings[f"{lint}: {LOCATION.sub('', line).strip()}"] = "".join(LOCATION.findall(line)).strip(", ")
    return findings


def is_about(finding: str, path: str) -> bool:
    """Whether a finding of cargo-semver-checks names an item. It writes members as `T::m`, `T.m` or `field m of struct T`."""
    text = finding.partition(": ")[2]
    if impl := re.search(r"::<impl (\w+).* for (\w+)", path):
        return text == f"type {impl[2]} no longer derives {impl[1]}"
    *parents, name = path.removesuffix("()").split("::")
    if parents and parents[-1][0].isupper():
        return {parents[-1], name} <= set(re.findall(r"\w+", text))
    return text == name or f"quorate::{path.removesuffix('()')}" in text.split()


def check_release(release: str, current: Path) -> list[str]:
    baseline = builds.release_rustdoc(release)
    progress(f"comparing with {release}")
    changed = signatures.changes(baseline, current)
    lints = semver_findings(baseline, current)
    # Both checks find removed items. Each is reported, and excepted, once by its path.
    findings = changed | {one: place for one, place in lints.items() if not any(is_about(one, path) for path in changed)}
    file = HERE / "exceptions" / f"{release}.txt"
    lines = file.read_text().splitlines() if file.exists() else []
    exceptions = {line for line in lines if line and not line.startswith("#")}
    progress(f"  {len(findings)} findings, {len(exceptions)} exceptions")
    problems = [f"{release}: {finding} ({findings[finding]})" for finding in sorted(findings.keys() - exceptions)]
    return problems + [f"{file.relative_to(ROOT)}: remove the unused `{line}`" for line in sorted(exceptions - findings.keys())]


def run(releases: Sequence[str]) -> None:
    # The documents have millions of objects and no cycles, so frequent collections only cost time.
    gc.set_threshold(1_000_000)
    current = builds.current_rustdoc()
    problems = [problem for release in releases for problem in check_release(release, current)]
    advice = "the public Rust API differs from a release; restore each item, or keep its old name as a #[deprecated] alias"
    require(not problems, "\n".join([f"{advice}:", *problems]))
