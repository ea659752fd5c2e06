"""Moves the wall clock of a test's own processes, also while they run. The host's clock is not changed.

libfaketime cannot be loaded into a static binary. Instead, a copy of the binary gets a `clock_gettime` that adds the bitwise complement
of the soft RLIMIT_LOCKS, in seconds. Linux has ignored that limit since 2.4.25 (see getrlimit(2)), so it is free to carry a number:
its default gives an offset of zero, and child processes inherit it, even in containers.
"""

import os
import resource
from contextlib import suppress
from pathlib import Path

DAY = 86400
WEEK = 7 * DAY
RLIMIT_LOCKS = 10

SYSTEM_CALL = bytes.fromhex("b8e4000000 0f05")  # mov eax, SYS_clock_gettime; syscall
ADD_OFFSET = bytes.fromhex(
    "85ff 751d"  # return unless the clock is CLOCK_REALTIME
    "4889f2 488d7424f0"  # mov rdx, rsi; lea rsi, [rsp - 16]
    "bf0a000000 b861000000 0f05"  # getrlimit(RLIMIT_LOCKS, rsi)
    "488b0e 48f7d1 48010a"  # tv_sec += ~rlim_cur
    "c3"
)


def with_movable_clock(program, directory):
    """Returns the path of a patched copy of a static x86-64 binary."""
    code = bytearray(Path(program).read_bytes())
    # In glibc, the function starts by loading the address of the vDSO's version, and falls back to the system call.
    start = code.find(SYSTEM_CALL) - 32
    assert code.startswith(bytes.fromhex("488b05"), start), f"{program} has no clock_gettime of a known x86-64 glibc"
    patch = SYSTEM_CALL + ADD_OFFSET
    code[start : start + len(patch)] = patch
    copy = directory / "quorate"
    copy.write_bytes(code)
    copy.chmod(0o755)
    return str(copy)


def prlimit_option(seconds):
    return f"--locks={2**64 - 1 - seconds}:"


def process_tree(pid):
    """Yields a process and its descendants. Its children are listed after the caller has handled it."""
    yield pid
    with suppress(OSError):
        for task in list(Path(f"/proc/{pid}/task").iterdir()):
            with suppress(OSError):
                for child in (task / "children").read_text().split():
                    yield from process_tree(int(child))


def set_ahead(seconds):
    """Sets the offset of this process's present and future descendants."""
    for pid in process_tree(os.getpid()):
        # Agents may belong to other users, and do not run the patched binary.
        with suppress(ProcessLookupError, PermissionError):
            resource.prlimit(pid, RLIMIT_LOCKS, (~seconds, resource.RLIM_INFINITY))
