"""Starts a web application for `quorate deploy`, which adds this file to the code's bundle.

    serve.py asgi|wsgi MODULE:APP [--dir DIR] [--port PORT] [ARGS...]
    serve.py gradio|mcp FILE|MODULE|SCRIPT [--port PORT] [ARGS...]
    serve.py streamlit-app|chainlit|langgraph FILE [--port PORT] [ARGS...]
    serve.py adk DIR [--port PORT] [ARGS...]
    serve.py adk-agent NAME/FILE [--port PORT] [ARGS...]
    serve.py mcp-stdio MODULE:SERVER
    serve.py gunicorn|uvicorn|streamlit ARGS...

Servers listen on loopback or the socket, unless the spec publishes their `--port`. The gateway serves an agent both below
`/NAME/` and on a host name of its own, so the path prefix cannot be configured once: it is taken from each request. This file needs
only the standard library.
"""

from __future__ import annotations

import logging
import os
import runpy
import shutil
import subprocess
import sys
import tempfile
import threading
from glob import glob
from importlib import import_module
from importlib.util import find_spec
from typing import Any

# The runner connects through a socket or the loopback interface. Other clients could forge the gateway's headers.
LOCAL_PEERS = ("", "127.0.0.1", "::1", "::ffff:127.0.0.1")

WSGI_WORKERS = ("sync", "gthread", "gevent", "eventlet")

# The most layers of middleware that are searched for the application.
MAX_LAYERS = 16

# Runs in `manage.py shell`. Without a key or without its tables, Django starts normally and then fails its requests.
DJANGO_CHECKS = """
import os, sys, traceback
from django.conf import settings
from django.core.exceptions import ImproperlyConfigured
from django.core.management import call_command
try:
    "contrib.messages" in str(settings.MIDDLEWARE) and settings.SECRET_KEY
except ImproperlyConfigured:
    sys.exit(os.EX_CONFIG)
database, code = settings.DATABASES.get("default", {}), os.path.realpath(os.environ["QUORATE_CODE_DIR"])
directory, name = os.path.split(os.path.abspath(str(database.get("NAME"))))
path = os.path.join(os.path.realpath(directory), name)
if "sqlite" in database.get("ENGINE", "") and path.startswith(code + os.sep) and ":memory:" not in name:
    if not os.access(code, os.W_OK):
        print("quorate: the SQLite database is beside read-only code, so it is not migrated")
        sys.exit()
    if not os.path.islink(path) and not os.path.exists(code + ".index"):
        print("quorate: the SQLite database is lost when the replica is replaced; deploy with --keep-files")
    try:
        os.environ.get("QUORATE_SKIP_MIGRATE") or call_command("migrate", interactive=False, verbosity=0)
    except (Exception, SystemExit):
        traceback.print_exc()
        sys.exit(os.EX_DATAERR)
"""


def module(name: str) -> Any:
    return import_module(name)


def listen_host() -> str:
    """The runner sets this variable if others are meant to connect directly."""
    return os.environ.get("QUORATE_LISTEN_HOST", "127.0.0.1")


def note(text: str) -> None:
    print(f"quorate: {text}", file=sys.stderr)


def load(target: str) -> Any:
    name, _, path = target.partition(":")
    found = module(name)
    for part in path.split("."):
        found = getattr(found, part[:-2])() if part.endswith("()") else getattr(found, part)
    return found


def trusted(peer: str, prefix: str) -> str:
    return prefix if peer in LOCAL_PEERS and not os.environ.get("QUORATE_IGNORE_PREFIX") else ""


def wsgi_with_prefix(app: Any) -> Any:
    def call(environ: dict[str, Any], start_response: Any) -> Any:
        peer = environ.get("REMOTE_ADDR", "")
        if peer in LOCAL_PEERS and environ.get("HTTP_X_FORWARDED_PROTO") == "https":
            environ["wsgi.url_scheme"] = "https"
        prefix = trusted(peer, environ.get("HTTP_X_FORWARDED_PREFIX", ""))
        if prefix and not environ.get("SCRIPT_NAME"):
            environ["SCRIPT_NAME"] = prefix
        return app(environ, start_response)

    log_django_errors()
    return with_static_files(call, "StaticFilesHandler")


def understands_root_path(app: Any) -> bool:
    """Other applications may route by the whole path. One with a root path of its own is left alone too."""
    for _ in range(MAX_LAYERS):
        if any(base.__module__ in ("starlette.applications", "django.core.handlers.asgi") for base in type(app).__mro__):
            return not getattr(app, "root_path", "")
        app = getattr(app, "app", None)
    return False


def asgi_with_prefix(app: Any) -> Any:
    # Starlette expects the root path in `path` since version 0.33.
    version = getattr(sys.modules.get("starlette"), "__version__", "1.0")
    extends_path = [int(part) for part in version.split(".")[:2]] >= [0, 33]

    async def call(scope: dict[str, Any], receive: Any, send: Any) -> None:
        header = dict(scope.get("headers", ())).get(b"x-forwarded-prefix", b"").decode("latin-1")
        prefix = trusted((scope.get("client") or [""])[0], header)
        if prefix and not scope.get("root_path"):
            scope = {**scope, "root_path": prefix}
            if extends_path:
                scope.update(path=prefix + scope["path"], raw_path=prefix.encode("latin-1") + scope["raw_path"])
        await app(scope, receive, send)

    log_django_errors()
    return with_static_files(call if understands_root_path(app) else app, "ASGIStaticFilesHandler")


def prepare_django() -> None:
    """Does what a hosting platform does when it builds a Django project."""
    scripts = glob("manage.py") or glob("*/manage.py")
    if len(scripts) != 1 or not find_spec("django"):
        return
    line = [sys.executable, scripts[0], "shell", "--verbosity", "0", "--command", DJANGO_CHECKS]
    # Any other failure is only logged, because the server may use other settings than `manage.py`.
    status = subprocess.run(line, stdin=subprocess.DEVNULL, check=False).returncode
    if status == os.EX_DATAERR:
        sys.exit("quorate: `manage.py migrate` failed; fix the migration, or set QUORATE_SKIP_MIGRATE=1")
    if status == os.EX_CONFIG:
        sys.exit("quorate: Django's SECRET_KEY is empty; pass the variable that the settings read with --secret or --env-file")
    if not os.environ.get("DISABLE_COLLECTSTATIC"):
        collect_static_files(scripts[0])


def log_django_errors() -> None:
    """Without DEBUG, Django's default is to report failed requests only by email."""
    settings = getattr(sys.modules.get("django.conf"), "settings", None)
    if settings is not None and settings.configured and not (settings.DEBUG or settings.LOGGING or logging.root.handlers):
        handler = logging.StreamHandler()
        handler.setLevel(logging.ERROR)
        logging.getLogger("django").addHandler(handler)


def collect_static_files(script: str) -> None:
    line = [sys.executable, script, "collectstatic", "--noinput"]
    done = subprocess.run(line, capture_output=True, text=True, errors="replace", check=False)
    is_unused = "without having set the STATIC_ROOT" in done.stderr or "Unknown command" in done.stderr
    if done.returncode and not is_unused:
        sys.stderr.write(done.stderr)
        sys.exit("quorate: `manage.py collectstatic` failed; pass missing settings with --env, or set DISABLE_COLLECTSTATIC=1")


def with_static_files(app: Any, handler: str) -> Any:
    """Adds the prefix to the URLs of Django's static files, and serves them unless WhiteNoise does."""
    if "django.apps" not in sys.modules:
        return app
    apps, settings = module("django.apps").apps, module("django.conf").settings
    if not apps.ready or not apps.is_installed("django.contrib.staticfiles") or settings.FORCE_SCRIPT_NAME:
        return app
    # Django caches this URL with the prefix of the first request that reads it, so it is read before any request.
    root = settings.STATIC_URL or ""
    if not root.startswith("/") or root.startswith("//") or root == "/":
        return app
    storage = module("django.contrib.staticfiles.storage").staticfiles_storage
    plain_url, script_prefix = storage.url, module("django.urls").get_script_prefix

    def url(*args: Any, **options: Any) -> Any:
        found = plain_url(*args, **options)
        return script_prefix().rstrip("/") + found if found.startswith(root) else found

    storage.url = url
    if any("whitenoise" in name.lower() for name in settings.MIDDLEWARE):
        return app
    base = getattr(module("django.contrib.staticfiles.handlers"), handler)

    finders, views = module("django.contrib.staticfiles.finders"), module("django.views.static")

    def find(path: str) -> Any:
        """Other requests go to the application, which may have routes of its own below this URL."""
        name = path[len(root) :]
        if not path.startswith(root) or "\0" in name or {"", ".."} & set(name.split("/")):
            return None
        collected = settings.STATIC_ROOT and os.path.join(settings.STATIC_ROOT, name)
        found = collected if collected and os.path.isfile(collected) else finders.find(name)
        return found if found and os.path.isfile(found) else None

    def serve(_: Any, request: Any) -> Any:
        directory, name = os.path.split(find(request.path_info))
        return views.serve(request, name, document_root=directory)

    return type(handler, (base,), {"_should_handle": lambda _, path: bool(find(path)), "serve": serve})(app)


def after_uvicorn_loads(change: Any) -> None:
    config = module("uvicorn.config").Config
    plain_load = config.load

    def load_and_change(self: Any) -> None:
        plain_load(self)
        change(self)

    config.load = load_and_change


def wrap_loaded_app(config: Any) -> None:
    config.loaded_app = asgi_with_prefix(config.loaded_app)


def uvicorn(args: list[str]) -> None:
    prepare_django()
    after_uvicorn_loads(wrap_loaded_app)
    if "PORT" in os.environ:
        os.environ.setdefault("UVICORN_PORT", os.environ["PORT"])
    module("uvicorn.main").main(args, prog_name="uvicorn")


def gunicorn(args: list[str]) -> None:
    prepare_django()
    sys.argv = ["gunicorn", *args]
    server = module("gunicorn.app.wsgiapp").WSGIApplication("%(prog)s [OPTIONS] [APP_MODULE]")
    # With $PORT, gunicorn's default is to listen on all addresses.
    if "PORT" in os.environ and server.cfg.bind == [f"0.0.0.0:{os.environ['PORT']}"]:
        server.cfg.set("bind", f"{listen_host()}:{os.environ['PORT']}")
    worker, plain_load = str(server.cfg.settings["worker_class"].get()), server.load
    if worker in WSGI_WORKERS:
        server.load = lambda: wsgi_with_prefix(plain_load())
    elif "uvicorn" in worker.lower():
        after_uvicorn_loads(wrap_loaded_app)
    server.run()


def streamlit(args: list[str]) -> None:
    for name, value in ("PORT", os.environ.get("PORT", "8501")), ("HEADLESS", "true"), ("FILE_WATCHER_TYPE", "none"):
        os.environ.setdefault(f"STREAMLIT_SERVER_{name}", value)
    os.environ.setdefault("STREAMLIT_SERVER_ADDRESS", listen_host())
    os.execv(sys.executable, [sys.executable, "-m", "streamlit", *args])


def serve_wsgi(target: str, host: str, port: int, args: list[str]) -> None:
    if find_spec("gunicorn"):
        threads = [] if os.path.exists("gunicorn.conf.py") else ["--threads", "8"]
        gunicorn([target, "--bind", f"{host}:{port}", *threads, *args])
        return
    if args:
        sys.exit("quorate: `args` are passed to gunicorn, which is not installed; add it to the dependencies")
    prepare_django()
    app = wsgi_with_prefix(load(target))
    if find_spec("waitress"):
        module("waitress").serve(app, host=host, port=port, clear_untrusted_proxy_headers=False)
    elif find_spec("werkzeug"):
        note("using Flask's development server; add gunicorn to the dependencies for production")
        module("werkzeug.serving").run_simple(host, port, app, threaded=True)
    else:
        note("using Django's development server; add gunicorn to the dependencies for production")
        module("django.core.servers.basehttp").run(host, port, app, threading=True)


def run(target: str, args: list[str]) -> None:
    """Runs a file, an installed script or a module as the main program."""
    path = target if target.endswith(".py") else shutil.which(target)
    sys.argv = [path or target, *args]
    if path:
        sys.path.insert(0, os.path.dirname(os.path.abspath(path)))
        runpy.run_path(path, run_name="__main__")
    else:
        runpy.run_module(target, run_name="__main__", alter_sys=True)


def prepare_gradio(host: str, port: int) -> None:
    blocks, routes = module("gradio").Blocks, module("gradio.route_utils")
    plain_launch, plain_root = blocks.launch, getattr(routes, "get_root_url", None)

    def launch(self: Any, *args: Any, **options: Any) -> Any:
        return plain_launch(self, *args, **{**options, "server_name": host, "server_port": port})

    def root_url(request: Any, route_path: str, root_path: str | None) -> Any:
        # Uvicorn has replaced the peer's address by now. A forged prefix changes only the links in that client's own answers.
        prefix = trusted("", request.headers.get("x-forwarded-prefix", ""))
        return plain_root and plain_root(request, route_path, root_path or prefix)

    blocks.launch, routes.get_root_url = launch, root_url


def adk_parent(target: str) -> str:
    """ADK imports an agent by its folder's name, and `code` is a standard module. It rejects a link to the whole folder."""
    name, file = target.split("/")
    parent = os.path.realpath(".quorate/agents" if os.access(".quorate", os.W_OK) else tempfile.mkdtemp())
    folder = os.path.join(parent, f"{name}_app" if find_spec(name) else name)
    if file.endswith(".yaml"):
        # The files that a configuration refers to must really be inside its folder.
        shutil.copytree(".", folder, dirs_exist_ok=True, ignore=shutil.ignore_patterns(".quorate", ".adk"))
        return parent
    os.makedirs(folder, exist_ok=True)
    entries = {entry: entry for entry in os.listdir() if entry not in (".quorate", ".adk")}
    for link, entry in {"agent.py": file, **entries}.items():
        if not os.path.lexists(os.path.join(folder, link)):
            os.symlink(os.path.relpath(entry, folder), os.path.join(folder, link))
    return parent


def adk_for_gateway(config: Any, on_socket: bool) -> None:
    """On a local address, ADK rejects the gateway's host name. The gateway has checked that and `Origin`."""
    app = config.loaded_app

    async def call(scope: dict[str, Any], receive: Any, send: Any) -> None:
        headers = [pair for pair in scope.get("headers", ()) if pair[0] not in (b"host", b"origin")]
        await app({**scope, "headers": [(b"host", b"localhost"), *headers]}, receive, send)

    config.loaded_app = call
    if on_socket:
        config.uds = os.environ["QUORATE_LISTEN_SOCKET"]


def adk_storage(command: Any, args: list[str]) -> list[str]:
    """The options that keep ADK's sessions, artifacts and memories in files, as far as its version can, unless the user has chosen."""
    given = {arg.lstrip("-").partition("=")[0] for arg in args}
    if "no_use_local_storage" in given or {"ADK_DISABLE_LOCAL_STORAGE", "GOOGLE_CLOUD_AGENT_ENGINE_ID"} & set(os.environ):
        return []
    helps = {option.name: getattr(option, "help", None) or "" for option in command.params}
    is_writable = os.access(".", os.W_OK)
    directory = os.path.abspath(os.path.join("." if is_writable else os.environ["QUORATE_WORK_DIR"], ".adk"))
    os.makedirs(directory, exist_ok=True)
    stores = {"memory_service_uri": f"sqlite:///{directory}/memory.db"}
    if "use_local_storage" in given or "use_local_storage" in helps and is_writable:
        # This is ADK's default, except on Kubernetes.
        os.environ.setdefault("ADK_FORCE_LOCAL_STORAGE", "1")
    else:
        stores["artifact_service_uri"] = f"file://{directory}/artifacts"
        if "session_db_url" not in given:
            sessions = "session_service_uri" if "session_service_uri" in helps else "session_db_url"
            stores[sessions] = f"sqlite:///{directory}/session.db"
    # An option's help lists the schemes that this version supports.
    return [f"--{name}={uri}" for name, uri in stores.items() if name not in given and uri.split("/")[0] in helps.get(name, "")]


def flush_langgraph(config: Any) -> None:
    """LangGraph writes its threads to `.langgraph_api` only every 10 s. This also writes them before a response ends."""
    stores = getattr(sys.modules.get("langgraph_runtime_inmem._persistence"), "_stores", None)
    if stores is None:
        note("this version of LangGraph writes its threads only when it stops; upgrade langgraph-cli[inmem]")
        return
    app, lock = config.loaded_app, threading.Lock()
    persistent = module("langgraph.checkpoint.memory").PersistentDict
    plain_sync = persistent.sync

    def sync(store: Any) -> None:
        # Two writers would share one temporary file. An exception, as when a run changes the store meanwhile, would end the periodic one.
        with lock:
            for attempts_left in 2, 1, 0:
                try:
                    plain_sync(store)
                    return
                except Exception as error:  # noqa: BLE001
                    if not attempts_left:
                        note(f"cannot write {store.filename}: {error}")

    async def call(scope: dict[str, Any], receive: Any, send: Any) -> None:
        action = scope.get("path", "").rpartition("/")[2]
        only_reads = action in ("search", "count", "history") or scope.get("method") == "GET" and action not in ("join", "stream")

        async def flush_and_send(message: dict[str, Any]) -> None:
            if message["type"] == "http.response.body" and not message.get("more_body"):
                for store in [reference() for reference in list(stores.values())]:
                    if store is not None:
                        sync(store)
            await send(message)

        await app(scope, receive, send if only_reads else flush_and_send)

    persistent.sync, config.loaded_app = sync, call


def serve_agents(kind: str, target: str, args: list[str]) -> None:
    if kind == "chainlit":
        module("chainlit.cli").cli(["run", target, "--headless", *args], prog_name="chainlit")
    elif kind == "langgraph":
        after_uvicorn_loads(flush_langgraph)
        line = ["dev", "--config", target, "--no-browser", "--no-reload", "--allow-blocking", *args]
        module("langgraph_cli.cli").cli(line, prog_name="langgraph")
    else:
        parent = adk_parent(target) if kind == "adk-agent" else os.path.abspath(target)
        adk = module("google.adk.cli").main
        adk(["api_server", "--no-reload", *adk_storage(adk.commands["api_server"], args), *args, parent], prog_name="adk")


def take(args: list[str], option: str) -> str | None:
    """Removes an option from the front, and returns its value."""
    if args[:1] != [option]:
        return None
    del args[0]
    return args.pop(0)


def serve(kind: str, target: str, args: list[str]) -> None:
    os.chdir(take(args, "--dir") or ".")
    sys.path[0] = os.getcwd()
    given = take(args, "--port")
    host, port = listen_host() if given else "127.0.0.1", int(given or os.environ.get("PORT") or 8000)
    # A module in a plain directory imports its neighbours by their bare names.
    directory = os.path.join(".", *target.partition(":")[0].split(".")[:-1])
    if ":" in target and not os.path.exists(os.path.join(directory, "__init__.py")):
        sys.path.append(os.path.abspath(directory))
    if kind == "asgi":
        on_socket = ["--uds", os.environ.get("QUORATE_LISTEN_SOCKET", ""), "--forwarded-allow-ips", "*"]
        app = [target[:-2], "--factory"] if target.endswith("()") else [target]
        uvicorn([*app, *(["--host", host, "--port", given] if given else on_socket), *args])
    elif kind == "wsgi":
        serve_wsgi(target, host, port, args)
    elif kind == "streamlit-app":
        streamlit(["run", target, "--server.address", host, "--server.port", str(port), *args])
    elif kind in ("chainlit", "langgraph", "adk", "adk-agent"):
        if kind.startswith("adk") and host == "127.0.0.1":
            after_uvicorn_loads(lambda config: adk_for_gateway(config, on_socket=not given))
        serve_agents(kind, target, ["--host", host, "--port", str(port), *args])
    elif kind == "mcp-stdio":
        load(target).run()
    else:
        if kind == "gradio":
            prepare_gradio(host, port)
        else:
            after_uvicorn_loads(lambda config: config.__dict__.update(host=host, port=port))
        run(target, args)


def main(kind: str, *args: str) -> None:
    # This file's directory has nothing to import, and the servers' own scripts put the working directory here.
    sys.path[0] = os.getcwd()
    servers = {"gunicorn": gunicorn, "uvicorn": uvicorn, "streamlit": streamlit}
    if kind in servers:
        servers[kind](list(args))
    else:
        serve(kind, args[0], list(args[1:]))


if __name__ == "__main__":
    main(*sys.argv[1:])
elif __name__ == "__mp_main__" and find_spec("uvicorn"):
    # One of uvicorn's worker processes.
    after_uvicorn_loads(wrap_loaded_app)
