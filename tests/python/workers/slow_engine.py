"""A proxy in front of the machine's Docker Engine that delays requests and loses responses."""

import re
import socket
import socketserver
import threading
import time
from contextlib import suppress
from pathlib import Path

from .site_cluster import SOCKET

# Longer than a manager waits for an engine that does not respond to pings.
DELAY = 6


def copy(source: socket.socket, target: socket.socket) -> None:
    with suppress(OSError):
        while data := source.recv(1 << 20):
            target.sendall(data)
        target.shutdown(socket.SHUT_WR)


class SlowEngine(socketserver.ThreadingUnixStreamServer):
    """Its lists hold patterns of request lines. A manager sends one request on each connection."""

    daemon_threads = True
    request_queue_size = 128

    def __init__(self, path: Path) -> None:
        super().__init__(str(path), socketserver.BaseRequestHandler)
        self.delay_always: list[str] = []
        self.delay_once: list[str] = []
        self.lose_once: list[str] = []
        self.lock = threading.Lock()
        threading.Thread(target=self.serve_forever, daemon=True).start()

    def server_close(self) -> None:
        self.shutdown()
        super().server_close()

    def take(self, patterns: list[str], line: str) -> bool:
        with self.lock:
            found = next((one for one in patterns if re.search(one, line)), None)
            if found:
                patterns.remove(found)
        return found is not None

    def finish_request(self, request, client_address) -> None:
        with suppress(OSError), socket.socket(socket.AF_UNIX) as engine:
            line = request.recv(4096, socket.MSG_PEEK).partition(b"\r")[0].decode()
            if self.take(self.delay_once, line) or any(re.search(one, line) for one in self.delay_always):
                time.sleep(DELAY)
            engine.connect(SOCKET)
            threading.Thread(target=copy, args=(request, engine), daemon=True).start()
            if self.take(self.lose_once, line):
                engine.recv(1)
            else:
                copy(engine, request)
