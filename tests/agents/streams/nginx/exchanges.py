"""The exchanges that are sent through both proxies.

`PORT` stands for the server's port. At `PAUSE` the sender waits until the client has received a head.
In the keys of a difference, `>` marks a header of the request and `<` one of the response.
"""

from dataclasses import dataclass, field

PREFIX = "/api/v1/agents/web/proxy"
CHUNKED = "Transfer-Encoding: chunked"
UPGRADE = ("Connection: upgrade", "Upgrade: websocket")

# Headers that one of the proxies sets in every exchange.
ALWAYS = {
    *("> via", "> quorate-caller", "> quorate-hops", "< quorate-target", "< quorate-target-epoch"),
    *("< content-security-policy", "< x-content-type-options", "< server", "< date", "< connection"),
}


def raw(*headers, body=""):
    return "".join(f"{header}\r\n" for header in headers) + "\r\n" + body


def sized(*headers, body="hello"):
    return raw(*headers, f"Content-Length: {len(body.encode())}", body=body)


def reply(rest, status="200 OK", version="1.1"):
    return f"HTTP/{version} {status}\r\nX-Server: yes\r\n{rest}"


@dataclass
class Exchange:
    name: str
    line: str = "GET /a/b"
    request: str = raw()
    response: str = reply(sized())
    # What Quorate does instead. The name must then be a row in docs/reference/proxy.md.
    intended: dict = field(default_factory=dict)


def redirect(name, to, **more):
    return Exchange(name, response=reply(sized(f"Location: {to}"), "302 Found"), **more)


def returning(name, *headers, **more):
    return Exchange(name, response=reply(sized(*headers)), **more)


METHODS = ("GET", "POST", "PUT", "PATCH", "DELETE", "OPTIONS", "PROPFIND")
STATUSES = ("201 Created", "401 Unauthorized", "404 Not Found", "405 Not Allowed", "503 Busy", "299 Odd")
PATHS = ("/", "/a/", "/a%20b", "/%C3%A4", "/a;v=1", "/a:b@c", "/.well-known/a..b", "/%FF", "/100%25")
QUERIES = ("a=1&a=2&b", "q=a+b%26", "f[a]={b}|^", "to=../x", "watch=true&limit=x", "q=%", "q=ä")

EXCHANGES = [
    *(Exchange(f"{method} with a body", f"{method} /", sized()) for method in METHODS),
    *(Exchange(status, response=reply(sized(), status)) for status in STATUSES),
    *(Exchange(path, f"GET {path}") for path in PATHS),
    *(Exchange(query, f"GET /?{query}") for query in QUERIES),
    Exchange("empty upload", "POST /", sized(body="")),
    Exchange("large bodies", "PUT /", sized(body="ab" * 2**20), reply(sized(body="cd" * 2**20))),
    Exchange(
        "chunked upload",
        "POST /",
        raw(CHUNKED, "Expect: 100-continue", body="PAUSE" + f"8000;a=b\r\n{'x' * 0x8000}\r\n" * 8 + "0\r\nX-Sum: 1\r\n\r\n"),
    ),
    Exchange("100-continue", "PUT /", raw("Expect: 100-continue", "Content-Length: 2", body="PAUSEhi")),
    Exchange(
        "content coding", "POST /", sized("Content-Encoding: gzip", "Accept-Encoding: br"), reply(sized("Content-Encoding: br"))
    ),
    Exchange(
        "request headers", request=raw("X-A: 1", "X-A: 2", "X-Empty:", "X-Name: ä", "Cookie: a=1; b=2", "X-Long: " + "x" * 7000)
    ),
    Exchange(
        "headers of the API",
        "POST /",
        sized("Idempotency-Key: a b", "If-Match: x", "X-Request-Id: 7", "Origin: https://example.com", "Last-Event-ID: x"),
    ),
    Exchange("hop-by-hop headers", request=raw("Keep-Alive: 5", "TE: trailers"), response=reply(sized("Keep-Alive: timeout=5"))),
    Exchange("HTTP/1.0 client", "GET / HTTP/1.0", response=reply(raw(CHUNKED, body="2\r\nhi\r\n0\r\n\r\n"))),
    Exchange("HTTP/1.0 server", response=reply(raw(body="until the end"), version="1.0")),
    Exchange("HEAD", "HEAD /", response=reply(raw("Content-Length: 99"))),
    Exchange("HEAD of nothing", "HEAD /", response=reply(raw("Content-Length: 0"))),
    Exchange("HEAD without a length", "HEAD /", response=reply(raw())),
    Exchange("HEAD of chunks", "HEAD /", response=reply(raw(CHUNKED))),
    Exchange("empty response", response=reply(sized(body=""))),
    Exchange("204", response=reply(raw(), "204 No Content")),
    Exchange("304", request=raw('If-None-Match: "a"'), response=reply(raw('ETag: "a"'), "304 Not Modified")),
    Exchange(
        "range", request=raw("Range: bytes=0-4"), response=reply(sized("Content-Range: bytes 0-4/9"), "206 Partial Content")
    ),
    Exchange("events", response=reply(raw("Content-Type: text/event-stream", CHUNKED, body="PAUSE2\r\nhi\r\n0\r\n\r\n"))),
    Exchange("trailers", response=reply(raw(CHUNKED, body="2\r\nhi\r\n0\r\nX-Sum: 1\r\n\r\n"))),
    Exchange("short body", response=reply(raw("Content-Length: 9", body="hi"))),
    Exchange("missing last chunk", response=reply(raw(CHUNKED, body="2\r\nhi\r\n"))),
    Exchange("long body", response=reply(raw("Content-Length: 2", body="hi there"))),
    Exchange("bare line feeds", response=reply(sized()).replace("\r", "")),
    Exchange(
        "WebSocket", request=raw(*UPGRADE), response=reply(raw(*UPGRADE, "Sec-WebSocket-Accept: x"), "101 Switching Protocols")
    ),
    Exchange("refused upgrade", request=raw(*UPGRADE), response=reply(sized(), "403 Forbidden")),
    returning(
        "response headers",
        "Vary: a",
        "Vary: b",
        "X-Empty:",
        "X-Name: ä",
        "Cache-Control: max-age=9",
        "X-Request-Id: 8",
        "WWW-Authenticate: Basic",
    ),
    *(
        redirect(to, to)
        for to in (
            "/c?d=e#f",
            "http://localhost:PORT/c",
            "http://127.0.0.1:PORT/c",
            "http://localhost:PORT",
            "http://localhost:PORT?a=/b",
            "/a b",
            "/ä",
        )
    ),
    *(redirect(to, to) for to in ("c", "./c", "../c", "?c", f"https://localhost{PREFIX}/c")),
    redirect(
        "a `Location` outside the target",
        "https://example.com/",
        intended={"< location": None, "< quorate-location": ["https://example.com/"]},
    ),
    returning("`Link`", "Link: </c>; rel=next", intended={"< link": [f"<{PREFIX}/c>; rel=next"]}),
    *(
        returning("headers for the whole origin", f"{name}: 5", intended={f"< {name}": None})
        for name in ("set-cookie", "access-control-max-age", "refresh")
    ),
    returning("`X-Accel-*`", "X-Accel-Buffering: no", intended={"< x-accel-buffering": ["no"]}),
    returning("more than 100 headers", *(f"X-{n}: 1" for n in range(150)), intended={"status": "504"}),
    Exchange("a caller's claims", request=raw("X-Real-IP: 192.0.2.1"), intended={"> x-real-ip": None}),
    Exchange("headers that `Connection` names", request=raw("Connection: x-a", "X-A: 1"), intended={"> x-a": None}),
    Exchange("`_` in a header's name", request=raw("X_A: 1"), intended={"> x_a": ["1"]}),
    Exchange("several `Cookie` lines", request=raw("Cookie: a=1", "Cookie: b=2"), intended={"> cookie": ["a=1; b=2"]}),
    Exchange("an unsafe method without a body", "POST /", intended={"> content-length": ["0"]}),
    Exchange("`//` and `%2F` in a path", "GET /a//b%2Fc", intended={"request": "GET /a//b%2Fc HTTP/1.1"}),
    Exchange("`.` and `..` in a path", "GET /a/../b", intended={"status": "400"}),
    Exchange('unescaped `"`, `<` or `>` in a query', 'GET /?q="<a>"', intended={"status": "400"}),
    Exchange("`TRACE`", "TRACE /", intended={"status": "200"}),
    Exchange(
        "`Content-Length` of a 304",
        response=reply(raw("Content-Length: 9"), "304 Not Modified"),
        intended={"< content-length": None},
    ),
    Exchange("no valid response", response="", intended={"status": "504"}),
    Exchange("no valid response", response=reply(sized("Content-Length: 1")), intended={"status": "504"}),
]
