#!/usr/bin/env python3
"""Starts Chromium so that it does not notice changes of the machine's network interfaces.

Chromium aborts all requests with `ERR_NETWORK_CHANGED` when any interface gains or loses an address, which happens whenever a
test starts a Docker container. It has no switch for that, but assumes a stable network if it cannot open a netlink socket.
A seccomp filter denies those sockets to this process and its children.
"""

import ctypes
import errno
import os
import platform
import socket
import struct
import sys

# Chromium without its windows and toolbars, which would double the CPU time of opening a page.
PROGRAM = "chromium-headless-shell"

SOCKET_CALL = {"x86_64": 41, "aarch64": 198}

# From linux/prctl.h, linux/seccomp.h and linux/bpf_common.h.
PR_SET_SECCOMP, PR_SET_NO_NEW_PRIVS, SECCOMP_MODE_FILTER = 22, 38, 2
LOAD, JUMP_IF_EQUAL, RETURN = 0x20, 0x15, 0x06
CALL_NUMBER, FIRST_ARGUMENT = 0, 16
ALLOW, FAIL_WITH = 0x7FFF0000, 0x00050000


def deny_netlink(socket_call: int) -> None:
    # An instruction is its code, the instructions to skip if it is true and if it is false, and its operand.
    instructions = [
        (LOAD, 0, 0, CALL_NUMBER),
        (JUMP_IF_EQUAL, 0, 3, socket_call),
        (LOAD, 0, 0, FIRST_ARGUMENT),
        (JUMP_IF_EQUAL, 0, 1, socket.AF_NETLINK),
        (RETURN, 0, 0, FAIL_WITH | errno.EAFNOSUPPORT),
        (RETURN, 0, 0, ALLOW),
    ]
    code = ctypes.create_string_buffer(b"".join(struct.pack("HBBI", *instruction) for instruction in instructions))
    program = ctypes.create_string_buffer(struct.pack("HP", len(instructions), ctypes.addressof(code)))
    prctl = ctypes.CDLL(None, use_errno=True).prctl
    prctl.argtypes = [ctypes.c_int, *[ctypes.c_ulong] * 4]
    if prctl(PR_SET_NO_NEW_PRIVS, 1, 0, 0, 0) or prctl(PR_SET_SECCOMP, SECCOMP_MODE_FILTER, ctypes.addressof(program), 0, 0):
        sys.exit(f"cannot install a seccomp filter: {os.strerror(ctypes.get_errno())}")


if __name__ == "__main__":
    if platform.machine() in SOCKET_CALL:
        deny_netlink(SOCKET_CALL[platform.machine()])
    os.execvp(PROGRAM, [PROGRAM, *sys.argv[1:]])
