"""Listens on a port of all addresses. It stores each line, and replies with the number of lines and the address of the client."""

import os
import socket
import socketserver
import sys
from pathlib import Path

LINES = Path(os.environ["QUORATE_STATE_DIR"]) / "lines"


class Handler(socketserver.StreamRequestHandler):
    def handle(self) -> None:
        for line in self.rfile:
            with LINES.open("ab") as file:
                file.write(line)
            client = self.client_address[0].removeprefix("::ffff:")
            self.wfile.write(f"{len(LINES.read_bytes().splitlines())} {client}\n".encode())


class Server(socketserver.ThreadingTCPServer):
    address_family = socket.AF_INET6
    allow_reuse_address = daemon_threads = True


Server(("::", int(sys.argv[1])), Handler).serve_forever()
