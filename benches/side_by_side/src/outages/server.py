"""The agents of the benchmark. Each answers the call `N/ID` with one dot a second for N seconds, and then with the call itself.

A keyed agent gets the call as a request's text, and the others as the path of a `GET`. All exit on SIGTERM immediately.
"""

import json
import os
import sys
import threading
import time
from http.client import HTTPConnection
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from typing import Any


def begin(call: str) -> int:
    """Records the start of a handler in the file that the first argument names, and returns its duration."""
    seconds = int(call.partition("/")[0])
    if seconds:
        with open(sys.argv[1], "a") as starts:
            starts.write(f"{os.environ['QUORATE_AGENT']}/{os.environ['QUORATE_REPLICA']} {call}\n")
    return seconds


class Handler(BaseHTTPRequestHandler):
    def do_GET(self) -> None:
        call = self.path.strip("/")
        seconds = begin(call)
        self.send_response(200)
        self.send_header("Content-Length", str(seconds + len(call)))
        self.end_headers()
        for _ in range(seconds):
            self.wfile.write(b".")
            time.sleep(1)
        self.wfile.write(call.encode())


def post(path: str, **body: object) -> dict[str, Any]:
    """Calls the local API, and retries after the statuses for which the API advises that."""
    headers = {"Authorization": f"Bearer {os.environ['QUORATE_API_TOKEN']}", "Content-Type": "application/json"}
    for _ in range(300):
        connection = HTTPConnection(os.environ["QUORATE_API_URL"].removeprefix("http://"))
        connection.request("POST", f"/v1/{path}", json.dumps(body), headers)
        response = connection.getresponse()
        result: dict[str, Any] = json.load(response)
        connection.close()
        if response.status == 200:
            return result
        if response.status not in (503, 504):
            break
        time.sleep(0.1)
    raise RuntimeError(f"{path}: {result}")


def handle(message: dict[str, Any]) -> None:
    call, number, attempt = message["text"], message["number"], message["attempt"]
    seconds = begin(call)
    for index in range(seconds):
        post("hub/output", number=number, attempt=attempt, index=index, chunks=["."])
        if index % 10 == 9:
            post("hub/extend", numbers=[number])
        time.sleep(1)
    reply = {"to": f"reply:{number}", "text": call}
    post("commit", id=f"{number}-{attempt}", key=message["key"], if_version=message["version"], state=call, send=[reply])


if os.environ.get("QUORATE_EXPOSE") == "keys":
    has_paused = False
    while True:
        for received in post("hub/receive", max=1, wait_seconds=30)["messages"]:
            threading.Thread(target=handle, args=[received]).start()
            # The replica nearest to the leader could otherwise take every call, and the benchmark needs one on each.
            if not has_paused and not received["text"].startswith("0/"):
                has_paused = True
                time.sleep(3)
else:
    ThreadingHTTPServer(("127.0.0.1", int(os.environ["PORT"])), Handler).serve_forever()
