"""Verbs, flags and arguments, and the keys and variables of the configuration."""

import re
from collections.abc import Iterator
from functools import partial

from .release import Entries, Release

FLAG_HELP = re.compile(r"^ {2,6}(?:(-\w), )?(--[\w-]+)(\[=<| <| \[<)?(.*(?:\n {8,}.*)*)", re.MULTILINE)
KINDS = {"": "switch", " <": "value", "[=<": "optional value", " [<": "optional value"}


def full_help(release: Release, *verb: str) -> str:
    """At the top level, `--help` is only an overview."""
    return (release.run(*verb, "--help") if verb else release.run("help"))[1]


def probe(release: Release, entry: str) -> str | None:
    """The type of a verb, flag or flag value. With `--help` nothing is carried out."""
    *verb, last = entry.split()[1:]
    if last.startswith("<"):
        return None
    code, _ = release.run(*verb, last, "--help")
    if not last.startswith("-"):
        # Where a verb takes arguments, any word would pass.
        return "verb" if code == 0 and "Commands:" in full_help(release, *verb) else None
    if "=" in last:
        return "choice" if code == 0 else None
    _, said = release.run(*verb, last, "--no-such-flag", "--help")
    if f"unexpected argument '{last}'" in said or "unrecognized subcommand" in said:
        return None
    if code != 0:
        return "value"
    _, said = release.run(*verb, f"{last}=1", "--help")
    return "switch" if "unexpected value" in said else "optional value"


def documented(help_text: str) -> Iterator[tuple[str, str]]:
    """The flags, flag values and positional arguments in a verb's help."""
    for short, long, takes, rest in FLAG_HELP.findall(help_text):
        yield from ((flag, KINDS[takes]) for flag in (short, long) if flag)
        for choices in re.findall(r"\[possible values: (.*?)\]", " ".join(rest.split())):
            yield from ((f"{long}={choice}", "choice") for choice in choices.split(", "))
    for at, _ in enumerate(re.findall(r"^  [<\[][A-Z]", help_text, re.MULTILINE), 1):
        yield f"<{at}>", "argument"


def verbs_and_flags(release: Release) -> Entries:
    """The completion script lists hidden verbs and flags too; the help gives the types."""
    _, script = release.run("completion", "bash")
    edges = re.findall(r'^ +(quorate\w*),([\w-]+)\)\n +cmd="(\w+)"', script, re.MULTILINE)
    options = dict(re.findall(r'^ +(quorate\w*)\)\n +opts="(.*)"', script, re.MULTILINE))
    entries: Entries = {}

    def walk(node: str, verb: str) -> None:
        flags = dict(documented(full_help(release, *verb.split()[1:])))
        listed = [word for word in options.get(node, "").split() if word.startswith("-")]
        for flag in listed:
            known = flag in flags or f"quorate {flag}" in entries
            if not known and (kind := probe(release, f"{verb} {flag}")):
                flags[flag] = kind
        # Global flags are listed once.
        own = {f: kind for f, kind in flags.items() if entries.get(f"quorate {f}") != kind}
        entries.update({f"{verb} {flag}": kind for flag, kind in own.items()})
        for parent, word, child in edges:
            if parent == node and word != "help":
                entries[f"{verb} {word}"] = "verb"
                # An alias leads to the node of another name.
                if child == f"{node}-{word}".replace("-", "__subcmd__"):
                    walk(child, f"{verb} {word}")

    walk("quorate", "quorate")
    assert len(entries) > 100, "the completion script has another form than this reader expects"
    for entry in release.recorded.keys() - entries.keys():
        if kind := probe(release, entry):
            entries[entry] = kind
    return entries


def examples(release: Release) -> Iterator[tuple[str, str, str]]:
    """Each process, key and TOML value of the annotated files in `config/`."""
    for process in ("manager", "runner"):
        table = ""
        for line in release.text(f"config/{process}.toml").splitlines():
            if header := re.fullmatch(r"#?\[(\[?)([\w.]+)\]+", line):
                table = header[2] + ("[]." if header[1] else ".")
            elif setting := re.fullmatch(r"#?(\w+) = (.*)", line):
                yield process, table + setting[1], setting[2]


def accepts(release: Release, process: str, key: str, value: str) -> bool:
    """Whether the key is known and the value has its type. A lone key may break other rules."""
    table, _, field = key.rpartition("[].")
    file = release.scratch / "example.toml"
    file.write_text(f"[[{table}]]\n{field} = {value}" if table else f"{key} = {value}")
    _, said = release.run(process, "--config", str(file), "--print-config")
    return not re.search(r"not a known key|is (?:wrong|invalid): (?!missing field)", said)


def configuration(release: Release) -> Entries:
    """An entry has an example value, which later releases must still accept."""
    wanted = {f"{process} {key} = {value}" for process, key, value in examples(release)}
    entries = {}
    for entry in wanted | release.recorded.keys():
        process, key, _, value = entry.split(" ", 3)
        if accepts(release, process, key, value):
            kinds = {'"': "string", "[": "array", "t": "boolean", "f": "boolean"}
            entries[entry] = kinds.get(value[0], "integer")
    return entries


def variables(release: Release) -> Entries:
    """The variables that managers, runners, the command line and the Python package read."""
    wanted = {entry for entry in release.recorded if entry.startswith(("manager ", "runner "))}
    for process, key, _ in examples(release):
        name = "labels" if key.startswith("labels.") else key.partition("[]")[0]
        wanted.add(f"{process} QUORATE_{name.upper().replace('.', '_')}")
    entries = {}
    for entry in wanted:
        process, name = entry.split()
        printed = partial(release.run, process, "--print-config")
        answer = printed(env={name: "probe"})
        if "not a known variable" not in answer[1] and answer != printed():
            entries[entry] = "read"
    for name in re.findall(r"\[env:\s+(\w+)", full_help(release)):
        entries[f"command-line {name}"] = "read"
    for name in re.findall(r'"(QUORATE_\w+)"', release.text("python/src/**/*.py")):
        entries[f"python {name}"] = "read"
    return entries
