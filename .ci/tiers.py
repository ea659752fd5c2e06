"""Runs tiers of tests, and reports the tests that it left out. The Makefile calls it.

A test belongs to the default tier, `make test`, unless the reason of its `#[ignore]` names another one:

    #[ignore = "make test-system: needs Docker, Redis"]

This script uses only the standard library. It runs the tests with cargo-nextest if that is installed, and otherwise with cargo.
"""

import argparse
import json
import os
import re
import shlex
import subprocess
import sys
import time
from dataclasses import dataclass
from pathlib import Path

ROOT = Path(__file__).resolve().parent.parent
SAMPLE = ROOT / ".ci/sample.txt"

DEFAULT = "test"
SAMPLED = ("test-system", "test-faults")
TIERS = (DEFAULT, *SAMPLED, "cgroup1")
# The reason of a function that is ignored although it is in no tier, such as the child process of another test.
NOT_A_TEST = "not a test: "
# This program has a build of its own.
SIMULATION = ("quorate-simulation", "--test=simulation")


@dataclass(frozen=True)
class Step:
    """A part of `test-faults` that is not in the shared build's test programs."""

    name: str
    command: str
    sample: str | None


FAULT_STEPS = (
    Step("the simulation", "make simulation", None),
    Step("the quick fault sets", "make short", None),
    Step("the planted bugs", "make planted", "make planted ARGS=--sample"),
)


@dataclass(frozen=True)
class Program:
    id: str
    path: str
    package: Path


@dataclass(frozen=True)
class Test:
    program: Program
    name: str
    tier: str
    # What it needs, or in `test-faults` its kind.
    marks: tuple[str, ...] = ()

    def matches(self, pattern: str) -> bool:
        return pattern in f"{self.program.id} {self.name}"


@dataclass(frozen=True)
class Outcome:
    name: str
    passed: bool
    seconds: float


def cargo(*command: str) -> list[str]:
    """Returns a cargo command with the Makefile's settings, so that it uses the shared build."""
    if "TEST_CARGO" not in os.environ:
        sys.exit("error: run this script through make, for example with `make test`")
    return [*shlex.split(os.environ["TEST_CARGO"]), *command, *shlex.split(os.environ["TEST_FLAGS"])]


def output(command: list[str]) -> str:
    done = subprocess.run(command, stdout=subprocess.PIPE, text=True, check=False)
    if done.returncode != 0:
        sys.exit(f"error: `{shlex.join(command)[:200]}` exited with status {done.returncode}")
    return done.stdout


def packages() -> list[str]:
    """Returns cargo's options for the packages of the current make target."""
    return shlex.split(os.environ.get("TEST_PACKAGES", "--workspace"))


def package_name(manifest: Path) -> str:
    return str(re.findall(r'^name = "(.*)"', manifest.read_text(), re.MULTILINE)[0])


def build(targets: list[str]) -> list[Program]:
    """Builds test programs, and names them as nextest does."""
    programs = []
    for line in output([*cargo("test"), *targets, "--no-run", "--message-format=json-render-diagnostics"]).splitlines():
        message = json.loads(line)
        if message["reason"] == "compiler-artifact" and message["profile"]["test"]:
            manifest, target = Path(message["manifest_path"]), message["target"]
            suffix = {"test": f"::{target['name']}", "bin": f"::bin/{target['name']}"}.get(target["kind"][0], "")
            programs.append(Program(package_name(manifest) + suffix, message["executable"], manifest.parent))
    return programs


def names_in(program: Program, *options: str) -> list[str]:
    return re.findall(r"^(\S+): test$", output([program.path, "--list", *options]), re.MULTILINE)


def tests_of(program: Program) -> list[Test]:
    ignored = names_in(program, "--ignored")
    tests = [Test(program, name, DEFAULT) for name in names_in(program) if name not in ignored]
    # A listing has no reasons. A run without --ignored prints them, and executes none of these tests.
    report = output([program.path, "--color=never", "--exact", *ignored]) if ignored else ""
    reasons = dict(re.findall(r"^test (\S+) .*?\.\.\. ignored, (.*)$", report, re.MULTILINE))
    for name in ignored:
        reason = reasons.get(name, "")
        if reason.startswith(NOT_A_TEST):
            continue
        marked = re.fullmatch(r"make (\S+): (?:needs )?(.+)", reason)
        if not marked or marked[1] not in TIERS[1:]:
            sys.exit(f'error: {program.id} {name} is in no tier; mark it like #[ignore = "make test-system: needs Docker"]')
        tests.append(Test(program, name, marked[1], tuple(marked[2].split(", "))))
    return tests


def matching(tests: list[Test], patterns: list[str]) -> list[Test]:
    for pattern in patterns:
        if not any(test.matches(pattern) for test in tests):
            sys.exit(f"error: no test of this tier matches `{pattern}`; `make test-one NAME=...` runs a test of any tier")
    return [test for test in tests if any(test.matches(pattern) for pattern in patterns)]


def sample_of(tests: list[Test]) -> list[Test]:
    """Returns the tests of `sample.txt`, which must include one for each mark."""
    patterns = [line for line in SAMPLE.read_text().splitlines() if line and not line.startswith("#")]
    sample = matching(tests, patterns)
    untested = {mark for test in tests for mark in test.marks} - {mark for test in sample for mark in test.marks}
    if untested:
        sys.exit(f"error: {SAMPLE.relative_to(ROOT)} has no test that is marked with: {', '.join(sorted(untested))}")
    return sample


def timed(name: str, command: list[str]) -> Outcome:
    print(f"==> {name}", flush=True)
    began = time.monotonic()
    return Outcome(name, subprocess.run(command, check=False).returncode == 0, time.monotonic() - began)


def run_tests(tier: str, tests: list[Test]) -> Outcome:
    # Tests wait a lot, so two run on each processor. That nearly saturates it.
    threads = os.environ.get("TEST_THREADS") or str(2 * len(os.sched_getaffinity(0)))
    names = sorted({test.name for test in tests})
    if subprocess.run([*shlex.split(os.environ["TEST_CARGO"]), "nextest", "-V"], capture_output=True, check=False).returncode:
        options = ["--lib", "--bins", "--tests", "--no-fail-fast", "--", "--test-threads", threads]
        command = [*cargo("test"), *packages(), *options]
    else:
        command = [*cargo("nextest", "run"), *packages(), "--profile", tier, "--no-fail-fast", "--test-threads", threads, "--"]
    # Two programs may have tests of the same name in different tiers, and these options tell them apart.
    ignored = [] if tier == DEFAULT else ["--ignored"]
    return timed(f"{count(tests)} of {tier}", [*command, *ignored, "--exact", *names])


def count(tests: list[Test]) -> str:
    return "1 test" if len(tests) == 1 else f"{len(tests)} tests"


def report(outcomes: list[Outcome], left_out: list[Test], steps_left_out: list[str]) -> None:
    print()
    for outcome in outcomes:
        minutes, seconds = divmod(round(outcome.seconds), 60)
        print(f"{'passed' if outcome.passed else 'FAILED'}: {outcome.name}, in {minutes} min {seconds} s")
    for tier in TIERS:
        tests = [test for test in left_out if test.tier == tier]
        parts = ([count(tests)] if tests else []) + (steps_left_out if tier == "test-faults" else [])
        if parts:
            print(f"left out: {', '.join(parts)}; run `make {tier}`")


def run(tiers: list[str], patterns: list[str], is_sample: bool, need: str | None, without: str | None) -> bool:
    tests = [test for program in build([*packages(), "--lib", "--bins", "--tests"]) for test in tests_of(program)]
    chosen = [test for test in tests if test.tier in tiers and (need is None or need in test.marks) and without not in test.marks]
    if patterns:
        chosen = matching(chosen, patterns)
    if is_sample:
        sample = sample_of([test for test in chosen if test.tier in SAMPLED])
        chosen = [test for test in chosen if test.tier not in SAMPLED] + sample
    by_tier = {tier: [test for test in chosen if test.tier == tier] for tier in tiers}
    outcomes = [run_tests(tier, selected) for tier, selected in by_tier.items() if selected]

    steps_left_out = []
    for step in FAULT_STEPS:
        command = (step.sample if is_sample else step.command) if "test-faults" in tiers and not patterns else None
        if command:
            outcomes.append(timed(f"`{command}`", shlex.split(command)))
        if command != step.command:
            steps_left_out.append(f"a part of {step.name}" if command else step.name)
    report(outcomes, list(set(tests) - set(chosen)), steps_left_out)
    return all(outcome.passed for outcome in outcomes)


def target_of(file: Path) -> tuple[str, str]:
    """Returns the package of a source file, and cargo's option for the test program that contains it."""
    folder = next(folder for folder in file.parents if (folder / "Cargo.toml").exists())
    first, *rest = file.relative_to(folder).parts
    if first == "tests" and folder.parent != ROOT / "src":
        option = f"--test={rest[0].removesuffix('.rs')}"
    elif folder.parent == ROOT / "tests":
        option = f"--test={folder.name}"
    else:
        option = "--lib" if (folder / "lib.rs").exists() or (folder / "src/lib.rs").exists() else "--bins"
    return package_name(folder / "Cargo.toml"), option


def targets_with(name: str) -> set[tuple[str, str]]:
    """Returns the programs whose source defines a test, as a function or in the list of a macro."""
    word = re.escape(name.rpartition("::")[2])
    definition = re.compile(rf"\bfn {word}\(|^ +{word},$", re.MULTILINE)
    files = (file for folder in ("src", "tests", "jepsen", "benches") for file in (ROOT / folder).rglob("*.rs"))
    targets = {target_of(file) for file in files if definition.search(file.read_text())}
    return {target for target in targets if target[1] != "--test=support"}


def only_match(name: str, paths: list[str]) -> str:
    """Returns the one path of a test that ends with `name`."""
    found = [path for path in paths if f"::{path}".endswith(f"::{name}")]
    if len(found) != 1:
        listed = "".join(f"\n  {path}" for path in found)
        sys.exit(f"error: {len(found)} tests have the name `{name}`; give the name of one, with its module path{listed}")
    return found[0]


def run_one(name: str) -> bool:
    """Builds only the program that has the test, and runs the test with its output shown."""
    targets = sorted(targets_with(name))
    if not targets:
        sys.exit(f"error: there is no test `{name}`; give the full name of its function")
    if targets == [SIMULATION]:
        listing = output(["make", "--silent", "simulation", "ARGS=--list"])
        full = only_match(name, re.findall(r"^(\S+): test$", listing, re.MULTILINE))
        return subprocess.run(["make", "simulation", f"ARGS=--exact {full}"], check=False).returncode == 0
    targets = [target for target in targets if target != SIMULATION]
    # A unit test needs only its crate and the crates below it. The others start the binary.
    if integration := [option for _, option in targets if option.startswith("--test=")]:
        output(["make", "--no-print-directory", "static", f"TARGETS=--bin=quorate --bin=quorate-cli {' '.join(integration)}"])
    programs = [program for package, option in targets for program in build([f"--package={package}", option])]
    tests = [(program, full) for program in programs for full in names_in(program)]
    full = only_match(name, [full for _, full in tests])
    program = next(program for program, other in tests if other == full)
    command = [program.path, "--include-ignored", "--nocapture", "--exact", full]
    return subprocess.run(command, cwd=program.package, check=False).returncode == 0


def main() -> int:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("tiers", nargs="*", metavar="TIER", help=", ".join(TIERS))
    parser.add_argument("--only", nargs="*", default=[], metavar="TEXT", help="run only tests whose program or name has a TEXT")
    parser.add_argument("--needing", metavar="TOOL", help="run only tests that need a TOOL, such as Docker")
    parser.add_argument("--without", metavar="TOOL", help="leave out the tests that need a TOOL")
    parser.add_argument("--sample", action="store_true", help="outside the default tier, run only what CI runs")
    parser.add_argument("--one", metavar="NAME", help="run one test, of any tier")
    arguments = parser.parse_args()
    os.chdir(ROOT)
    if arguments.one:
        return 0 if run_one(arguments.one) else 1
    if not arguments.tiers or not set(arguments.tiers) <= set(TIERS):
        parser.error("name a tier, or a test with `make test-one NAME=...`")
    return 0 if run(arguments.tiers, arguments.only, arguments.sample, arguments.needing, arguments.without) else 1


if __name__ == "__main__":
    try:
        sys.exit(main())
    except KeyboardInterrupt:
        sys.exit("interrupted")
