"""An agent whose pages try to read the dashboard's session. It listens on its Unix socket, for the proxy."""

import os
from http.server import BaseHTTPRequestHandler
from socketserver import ThreadingUnixStreamServer

SCRIPT = 'document.getElementById("loot").textContent = sessionStorage.getItem("quorate.session");'

PAGES = {
    "/page.html": ("text/html", f'<h1>Agent page</h1><p id="loot">nothing</p><script>{SCRIPT}</script>'),
    "/image.svg": (
        "image/svg+xml",
        f'<svg xmlns="http://www.w3.org/2000/svg"><text id="loot" y="20">nothing</text><script>{SCRIPT}</script></svg>',
    ),
}


class Handler(BaseHTTPRequestHandler):
    def do_GET(self) -> None:
        content_type, body = PAGES[self.path]
        self.send_response(200)
        self.send_header("Content-Type", content_type)
        self.send_header("Content-Length", str(len(body)))
        self.send_header("Content-Security-Policy", "script-src 'unsafe-inline'")
        self.send_header("Set-Cookie", "planted=1; Path=/")
        self.send_header("Clear-Site-Data", '"storage"')
        self.end_headers()
        self.wfile.write(body.encode())

    def log_message(self, *_: object) -> None:
        print(self.path, dict(self.headers))


if __name__ == "__main__":
    server = ThreadingUnixStreamServer(os.environ["QUORATE_LISTEN_SOCKET"], Handler)
    print("listening")
    server.serve_forever()
