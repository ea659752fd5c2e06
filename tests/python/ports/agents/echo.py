"""Listens on a port of all addresses, and replies to each line with its own name and the address of the client."""

import socketserver
import sys


class Handler(socketserver.StreamRequestHandler):
    def handle(self) -> None:
        for _ in self.rfile:
            self.wfile.write(f"{sys.argv[1]} {self.client_address[0]}\n".encode())


class Server(socketserver.ThreadingTCPServer):
    allow_reuse_address = daemon_threads = True
    request_queue_size = 1024


Server(("0.0.0.0", int(sys.argv[2])), Handler).serve_forever()
