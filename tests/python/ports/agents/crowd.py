"""Fills the link at `$ECHO_PORT` with connections, and prints how many it took. They must all work afterwards."""

import os
import socket


def is_served(connection: socket.socket) -> bool:
    """A connection that is neither served nor refused blocks until the test's timeout."""
    try:
        connection.sendall(b"\n")
        return connection.recv(100) != b""
    except ConnectionError:
        return False


def connect() -> socket.socket | None:
    try:
        connection = socket.create_connection(("127.0.0.1", int(os.environ["ECHO_PORT"])))
    except ConnectionResetError:
        return None
    return connection if is_served(connection) else None


held = []
while len(held) < 1000 and (connection := connect()):
    held.append(connection)
assert all(map(is_served, held))
print(len(held), flush=True)
input()
