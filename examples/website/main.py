"""An ordinary web application with a login cookie, redirects and a WebSocket. It knows nothing about Quorate."""

from html import escape
from typing import Annotated
from urllib.parse import quote, unquote

from fastapi import Cookie, FastAPI, Form, Request, WebSocket
from fastapi.responses import HTMLResponse, RedirectResponse, Response

app = FastAPI()

# Relative URLs work both below a path prefix and on a host name of the agent's own.
LOGIN = """<!doctype html><title>Sign in</title>
<form method="post" action="login"><label>Name <input name="name" required></label> <button>Sign in</button></form>"""

HOME = """<!doctype html><title>Website</title>
<h1>Hello, {name}!</h1><p id="live"></p>
<form method="post" action="logout"><button>Sign out</button></form>
<script>new WebSocket(new URL("live", location).href.replace("http", "ws")).onmessage = (event) => live.append(event.data)</script>"""


@app.get("/")
def home(guest: Annotated[str | None, Cookie()] = None) -> Response:
    if guest is None:
        return RedirectResponse("/login")
    return HTMLResponse(HOME.format(name=escape(unquote(guest))))


@app.get("/login")
def login_form() -> Response:
    return HTMLResponse(LOGIN)


@app.post("/login")
def login(request: Request, name: Annotated[str, Form()]) -> Response:
    """A real application would check a password, and sign its cookie."""
    response = RedirectResponse(request.url_for("home"), status_code=303)
    response.set_cookie("guest", quote(name), httponly=True)
    return response


@app.post("/logout")
def logout() -> Response:
    response = RedirectResponse("/", status_code=303)
    response.delete_cookie("guest")
    return response


@app.websocket("/live")
async def live(socket: WebSocket) -> None:
    await socket.accept()
    await socket.send_text(f"{unquote(socket.cookies.get('guest', 'Nobody'))} is online.")
    await socket.close()
