"""Small packages, and package indexes on loopback that record what they are asked for."""

import base64
import hashlib
import io
import tarfile
import threading
import zipfile
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer

Files = dict[str, str]

# A build backend that starts faster than setuptools. It compiles NAME.c if there is one.
BACKEND = """
import os, re, subprocess, sysconfig, zipfile

def build_wheel(directory, config_settings=None, metadata_directory=None):
    name = re.search('name = "(.*)"', open("pyproject.toml").read())[1]
    info, tag, module = f"{name}-1.0.dist-info", "py3-none-any", f"{name}.py"
    source = module
    if os.path.exists(f"{name}.c"):
        tag, module = "py3-none-" + sysconfig.get_platform().replace("-", "_"), f"lib{name}.so"
        source = os.path.join(directory, module)
        subprocess.run(["cc", "-shared", "-fPIC", f"{name}.c", "-o", source], check=True)
    files = {
        f"{name}.py": open(f"{name}.py").read(),
        module: open(source, "rb").read(),
        f"{info}/METADATA": f"Metadata-Version: 2.1\\nName: {name}\\nVersion: 1.0\\n",
        f"{info}/WHEEL": f"Wheel-Version: 1.0\\nRoot-Is-Purelib: true\\nTag: {tag}\\n",
    }
    files[f"{info}/RECORD"] = "".join(f"{path},,\\n" for path in [*files, f"{info}/RECORD"])
    with zipfile.ZipFile(os.path.join(directory, f"{name}-1.0-{tag}.whl"), "w") as wheel:
        for path, content in files.items():
            wheel.writestr(path, content)
    return f"{name}-1.0-{tag}.whl"

build_editable = build_wheel
"""


def source(name: str, origin: str) -> Files:
    """The source of version 1.0 of a package."""
    project = f'[project]\nname = "{name}"\nversion = "1.0"\n'
    build = '[build-system]\nrequires = ["backend"]\nbuild-backend = "backend"\n'
    return {"pyproject.toml": project + build, f"{name}.py": f"ORIGIN = {origin!r}\n"}


def wheel(name: str, version: str, code: str, headers: str = "", tag: str = "py3-none-any") -> dict[str, bytes]:
    out, info = io.BytesIO(), f"{name}-{version}.dist-info"
    files = {
        f"{name}.py": code,
        f"{info}/METADATA": f"Metadata-Version: 2.1\nName: {name}\nVersion: {version}\n{headers}",
        f"{info}/WHEEL": f"Wheel-Version: 1.0\nRoot-Is-Purelib: true\nTag: {tag}\n",
    }
    files[f"{info}/RECORD"] = "".join(f"{path},,\n" for path in [*files, f"{info}/RECORD"])
    with zipfile.ZipFile(out, "w") as archive:
        for path, text in files.items():
            archive.writestr(zipfile.ZipInfo(path), text)
    return {f"{name}-{version}-{tag}.whl": out.getvalue()}


def sdist(name: str, files: Files) -> dict[str, bytes]:
    out = io.BytesIO()
    with tarfile.open(fileobj=out, mode="w:gz") as archive:
        for path, text in {**files, "PKG-INFO": f"Metadata-Version: 2.2\nName: {name}\nVersion: 1.0\n"}.items():
            entry = tarfile.TarInfo(f"{name}-1.0/{path}")
            entry.size = len(text.encode())
            archive.addfile(entry, io.BytesIO(text.encode()))
    return {f"{name}-1.0.tar.gz": out.getvalue()}


class Index(ThreadingHTTPServer):
    """Serves `files` below /simple/. As a proxy it refuses everything."""

    daemon_threads = True

    def __init__(self, files: dict[str, bytes], login: str = "") -> None:
        super().__init__(("127.0.0.1", 0), Handler)
        self.files, self.login = files, login
        self.asked: list[str] = []
        self.url = f"http://127.0.0.1:{self.server_port}/simple"
        self.url_with_login = self.url.replace("//", f"//{login}@")
        threading.Thread(target=self.serve_forever, args=(0.02,), daemon=True).start()

    def close(self) -> None:
        self.shutdown()
        self.server_close()


class Handler(BaseHTTPRequestHandler):
    server: Index

    def log_message(self, *_: object) -> None:
        pass

    def answer(self, status: int, body: bytes = b"", kind: str = "text/html") -> None:
        self.send_response(status)
        self.send_header("Content-Type", kind)
        self.send_header("Content-Length", str(len(body)))
        self.end_headers()
        if self.command != "HEAD":
            self.wfile.write(body)

    def do_GET(self) -> None:
        files, login, last = self.server.files, self.server.login, self.path.rstrip("/").rsplit("/", 1)[-1]
        self.server.asked.append(self.path)
        if login and self.headers.get("Authorization") != "Basic " + base64.b64encode(login.encode()).decode():
            return self.answer(401)
        if last in files:
            return self.answer(200, files[last], "application/octet-stream")
        listed = [name for name in files if name.split("-")[0] == last]
        links = [f'<a href="/simple/files/{name}#sha256={hashlib.sha256(files[name]).hexdigest()}">{name}</a>' for name in listed]
        return self.answer(200 if links else 404, ("<!DOCTYPE html>" + "".join(links)).encode())

    do_HEAD = do_GET

    def do_CONNECT(self) -> None:
        self.server.asked.append(self.path)
        self.answer(403)
