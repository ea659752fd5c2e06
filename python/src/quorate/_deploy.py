"""Uploads and downloads bundles, and deploys a project directory.

Packing a project and building its dependencies is left to the `quorate` program, so that both produce the same bundles.
"""

from __future__ import annotations

import hashlib
import json
import math
import os
import re
import shutil
import subprocess
import tempfile
from collections.abc import Callable, Sequence
from contextlib import closing, suppress
from pathlib import Path
from typing import Any, BinaryIO

from ._connect import File
from ._errors import DeployFailed, QuorateError, TooLarge, Unavailable
from ._http import BROKEN, Call, Transport
from ._threads import abortable, pause

BUNDLES = "/api/v1/bundles/"
MAX_BUNDLE_BYTES = 2 << 30
# The most bytes that are held in memory, and sent in one request.
MAX_PART = 4 << 20
# A transfer is given up after this many attempts in a row without progress.
STALLS = 8
# A manager copies a part to a quorum, and reads the whole bundle before it accepts the last part.
BYTES_PER_SECOND, LONGEST_PART_SECONDS = 512 << 10, 150
# How long an interrupted `quorate deploy` may take to exit before it is killed.
EXIT_SECONDS = 5
# The most bytes of the program's standard error that an exception carries.
OUTPUT_BYTES = 64 << 10
# These would override the client's cluster, or conflict with it.
CLUSTER_VARIABLES = {f"QUORATE_{name}" for name in ("ENDPOINT", "CONTEXT", "DIR", "TOKEN", "TOKEN_FILE", "CA", "NAMESPACE")}

Progress = Callable[[int, int], object]


def _sha256(file: BinaryIO) -> str:
    digest = hashlib.sha256()
    file.seek(0)
    while block := file.read(MAX_PART):
        digest.update(block)
        pause(0)  # Lets a cancelled coroutine stop here.
    return digest.hexdigest()


def upload_bundle(transport: Transport, archive: File, progress: Progress | None) -> str:
    """See `Client.upload_bundle`."""
    with open(archive, "rb") as file:
        size = os.fstat(file.fileno()).st_size
        if size == 0:
            raise ValueError(f"{archive} is empty: pass a tar archive")
        if size > MAX_BUNDLE_BYTES:
            raise TooLarge("too_large", f"{archive} has {size} bytes, but a bundle must be 2 GiB at most")
        sha256 = _sha256(file)

        def send(offset: int, part: bytes) -> Any:
            work = 8 * len(part) + (size if offset + len(part) == size else 0)
            waits = min(work / BYTES_PER_SECOND, LONGEST_PART_SECONDS)
            headers = {"content-type": "application/octet-stream"}
            return transport.call(Call("POST", BUNDLES + sha256, {"size": size, "offset": offset}, part, headers, waits)).json()

        view = send(0, b"")
        furthest, stalls = view["received"], 0
        while not view["complete"]:
            if stalls == STALLS:
                raise Unavailable("stalled", f"the upload of {archive} makes no progress; upload it again to resume")
            offset = view["received"]
            if progress:
                progress(offset, size)
            wanted = min(size - offset, view["max_part"], MAX_PART)
            file.seek(offset)
            if len(part := file.read(wanted)) != wanted:
                raise OSError(f"{archive} was truncated during the upload; upload it again")
            view = send(offset, part)
            stalls = 0 if view["received"] > furthest else stalls + 1
            furthest = max(furthest, view["received"])
    if progress:
        progress(size, size)
    return sha256


def download_bundle(transport: Transport, sha256: str, to: File, progress: Progress | None) -> None:
    """See `Client.download_bundle`."""
    if not re.fullmatch("[0-9a-f]{64}", sha256):
        raise ValueError(f"`{sha256}` is not the id of a bundle: pass all 64 hexadecimal digits of its SHA-256")
    size = transport.call(Call("GET", BUNDLES + sha256)).json()["bytes"]
    partial = Path(f"{os.fspath(to)}.{sha256[:12]}.part")
    with partial.open("a+b") as file:
        stalls = 0
        while (offset := file.tell()) < size:
            if stalls == STALLS:
                raise Unavailable("stalled", f"the download of bundle {sha256} makes no progress; download it again to resume")
            pause(0.1 * stalls)
            with closing(transport.open(Call("GET", f"{BUNDLES}{sha256}/content", {"offset": offset}))) as wire:
                while True:
                    block = b""
                    # Only the network's errors are retried. Those of the disk reach the caller.
                    with suppress(*BROKEN), abortable(wire.socket):
                        block = wire.answer.read1(min(size - file.tell(), 1 << 16))
                    if not block:
                        break
                    file.write(block)
                    if progress:
                        progress(file.tell(), size)
            stalls = 0 if file.tell() > offset else stalls + 1
        is_intact = _sha256(file) == sha256
    if not is_intact:
        partial.unlink()
        raise QuorateError("checksum_mismatch", f"the data of bundle {sha256} has another checksum; download it again")
    partial.replace(to)


def deploy_project(
    transport: Transport,
    namespace: str | None,
    path: File,
    wait: float,
    command: Sequence[str],
    options: Sequence[str],
    program: File | None,
) -> dict[str, Any]:
    """See `Client.deploy`."""
    if isinstance(command, str) or isinstance(options, str):
        raise TypeError('`command` and `options` are lists of words, such as ["python3", "main.py"]')
    found = shutil.which(program or "quorate")
    if not found:
        raise FileNotFoundError(f"cannot find `{program or 'quorate'}`: put the program on the PATH, or pass `program`")
    # An absolute path cannot be mistaken for an option.
    line = [found, "deploy", os.path.abspath(path), "-o", "json", *options]
    # A release without namespaces rejects the flag. It would ignore the variable, and replace the agent without the prefix.
    line += [f"--namespace={namespace}"] if namespace else []
    line += [f"--wait={math.ceil(wait)}s"] if wait else []
    line += ["--", *command] if command else []
    endpoints, token, ca = transport.access()
    env = {name: value for name, value in os.environ.items() if name not in CLUSTER_VARIABLES}
    # Other users of the machine can read a command line, but not an environment.
    env |= {"QUORATE_ENDPOINT": ",".join(endpoints), "QUORATE_TOKEN": token}
    with tempfile.NamedTemporaryFile(suffix=".pem") as ca_file, tempfile.TemporaryFile() as out, tempfile.TemporaryFile() as err:
        if ca:
            ca_file.write(ca)
            ca_file.flush()
            env["QUORATE_CA"] = ca_file.name
        exit_code = _finish(subprocess.Popen(line, env=env, stdin=subprocess.DEVNULL, stdout=out, stderr=err))
        if exit_code != 0:
            err.seek(max(0, err.seek(0, os.SEEK_END) - OUTPUT_BYTES))
            raise DeployFailed(os.fspath(path), exit_code, err.read().decode(errors="replace").strip())
        out.seek(0)
        return {"agents": _json_values(out.read().decode())}


def _json_values(text: str) -> list[Any]:
    """The program prints one object for each agent."""
    values = []
    while text := text.lstrip():
        value, end = json.JSONDecoder().raw_decode(text)
        values.append(value)
        text = text[end:]
    return values


def _finish(process: subprocess.Popen[bytes]) -> int:
    """Waits for a process, and ends it if the caller is interrupted or cancelled."""
    try:
        while process.poll() is None:
            pause(0.02)
        return process.returncode
    finally:
        process.terminate()
        with suppress(subprocess.TimeoutExpired):
            process.wait(EXIT_SECONDS)
        process.kill()
        process.wait()
