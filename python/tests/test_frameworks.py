"""`quorate deploy` of unchanged projects with the real frameworks, called through the gateway."""

import json
import re
import subprocess
import unittest
from http.client import HTTPConnection
from typing import Any
from urllib.parse import urlsplit

from cluster import PATIENCE, Cluster

DJANGO = {
    "manage.py": """import os, sys
os.environ.setdefault("DJANGO_SETTINGS_MODULE", "mysite.settings")
from django.core.management import execute_from_command_line
execute_from_command_line(sys.argv)
""",
    "mysite/__init__.py": "",
    "mysite/wsgi.py": """import os
os.environ.setdefault("DJANGO_SETTINGS_MODULE", "mysite.settings")
from django.core.wsgi import get_wsgi_application
application = get_wsgi_application()
""",
    "mysite/settings.py": """SECRET_KEY, ALLOWED_HOSTS, ROOT_URLCONF = "test", ["*"], "mysite.urls"
INSTALLED_APPS = [f"django.contrib.{name}" for name in "admin auth contenttypes sessions messages staticfiles".split()]
MIDDLEWARE = [
    "django.contrib.sessions.middleware.SessionMiddleware",
    "django.contrib.auth.middleware.AuthenticationMiddleware",
    "django.contrib.messages.middleware.MessageMiddleware",
]
PROCESSORS = ["django.contrib.auth.context_processors.auth", "django.contrib.messages.context_processors.messages"]
TEMPLATES = [
    {"BACKEND": "django.template.backends.django.DjangoTemplates", "APP_DIRS": True, "OPTIONS": {"context_processors": PROCESSORS}}
]
DATABASES = {"default": {"ENGINE": "django.db.backends.sqlite3", "NAME": "db.sqlite3"}}
STATIC_URL = "static/"
""",
    "mysite/urls.py": """from django.contrib import admin
from django.urls import path
urlpatterns = [path("admin/", admin.site.urls)]
""",
}

DJANGO_VIEWS = """from django.contrib.auth.models import User
from django.http import HttpResponse
from django.urls import path
urlpatterns = [path("users", lambda _: HttpResponse(User.objects.count())), path("broken", lambda _: 1 / 0)]
"""

BROKEN_MIGRATION = """from django.db import migrations
class Migration(migrations.Migration):
    operations = [migrations.RunSQL("delete from absent")]
"""

WHITENOISE = """MIDDLEWARE.insert(0, "whitenoise.middleware.WhiteNoiseMiddleware")
STATIC_URL, STATIC_ROOT = "/static/", "staticfiles"
STORAGES = {"staticfiles": {"BACKEND": "django.contrib.staticfiles.storage.ManifestStaticFilesStorage"}}
"""

FLASK = """from flask import Flask, url_for
app = Flask(__name__)
app.add_url_rule("/", "index", lambda: url_for("static", filename="a.css"))
"""

FASTAPI = """from fastapi import FastAPI
from fastapi.staticfiles import StaticFiles
app = FastAPI()
app.mount("/static", StaticFiles(directory="static"))
"""

MCP = """from mcp.server.mcpserver import MCPServer
server = MCPServer("adder")
"""

cluster: Cluster


def setUpModule() -> None:
    global cluster
    cluster = Cluster("--no-adopt")
    unittest.addModuleCleanup(cluster.close)


class Site:
    """One of an agent's URLs."""

    def __init__(self, url: str) -> None:
        parts = urlsplit(url)
        self.host, self.port, self.root = parts.netloc, parts.port, parts.path.rstrip("/")

    def call(self, path: str, body: Any = None) -> str:
        """Returns the text at a path from the host's root, after any redirects."""
        connection = HTTPConnection("127.0.0.1", self.port, timeout=PATIENCE)
        headers = {"Host": self.host, "Content-Type": "application/json", "Accept": "application/json, text/event-stream"}
        try:
            connection.request("POST" if body else "GET", path, body and json.dumps(body), headers)
            response = connection.getresponse()
            text = response.read().decode()
        finally:
            connection.close()
        if response.status == 302:
            return self.call(response.headers["Location"])
        assert response.status == 200, (self.host, path, response.status, text[:500])
        return text


def find(pattern: str, text: str) -> str:
    found = re.search(pattern, text)
    assert found, (pattern, text[:2000])
    return found[1]


class Frameworks(unittest.TestCase):
    def deploy(self, name: str, files: dict[str, str], protocol: str = "http", *, is_update: bool = False) -> list[Site]:
        """Returns the agent's URL with a path prefix, and that with a host name."""
        for path, text in files.items():
            (cluster.home / name / path).parent.mkdir(parents=True, exist_ok=True)
            (cluster.home / name / path).write_text(text)
        line = [cluster.program, "--dir", cluster.directory, "deploy", cluster.home / name, "--expose", protocol, "--public"]
        done = subprocess.run(list(map(str, line)), capture_output=True, text=True, timeout=5 * PATIENCE, check=False)
        self.assertEqual(done.returncode, 0, done.stderr)
        if not is_update:
            self.addCleanup(cluster.client.remove, name)
        sites = [Site(url) for url in re.findall(r"http://\S+", done.stdout)]
        self.assertEqual(len(sites), 2, done.stdout)
        return sites

    def check_admin(self, sites: list[Site]) -> None:
        for site in sites:
            page = site.call(f"{site.root}/admin/")
            self.assertIn(f'action="{site.root}/admin/login/', page)
            self.assertIn("body", site.call(find(r'href="([^"]*/base\.[^"]*css)"', page)))

    def test_django_without_a_server_or_collected_files(self) -> None:
        self.check_admin(self.deploy("plain", {**DJANGO, "requirements.txt": "django"}))

    def test_django_with_a_procfile_and_whitenoise(self) -> None:
        files = {
            "requirements.txt": "django\ngunicorn\nwhitenoise",
            "Procfile": "web: python manage.py migrate && gunicorn mysite.wsgi\nrelease: python manage.py check",
            "mysite/settings.py": DJANGO["mysite/settings.py"] + WHITENOISE,
        }
        self.check_admin(self.deploy("hosted", {**DJANGO, **files}))

    def test_django_without_its_key_fails_to_deploy(self) -> None:
        settings = DJANGO["mysite/settings.py"] + "import os; SECRET_KEY = os.getenv('KEY')"
        self.addCleanup(cluster.client.remove, "keyless")
        with self.assertRaisesRegex(AssertionError, "SECRET_KEY is empty"):
            self.deploy("keyless", {**DJANGO, "requirements.txt": "django", "mysite/settings.py": settings})

    def test_django_has_its_tables_and_logs_its_errors(self) -> None:
        site, _ = self.deploy("tables", {**DJANGO, "requirements.txt": "django", "mysite/urls.py": DJANGO_VIEWS})
        self.assertRaises(AssertionError, site.call, f"{site.root}/broken")
        self.assertEqual(site.call(f"{site.root}/users"), "0")
        line = [str(cluster.program), "--dir", str(cluster.directory), "agent", "logs", "tables"]
        self.assertIn("ZeroDivisionError", subprocess.check_output(line, stderr=subprocess.STDOUT, text=True))

    def test_django_with_a_failing_migration_fails_to_deploy(self) -> None:
        files = {
            "requirements.txt": "django",
            "mysite/settings.py": DJANGO["mysite/settings.py"] + "INSTALLED_APPS.append('mysite')",
            "mysite/migrations/__init__.py": "",
            "mysite/migrations/0001_initial.py": BROKEN_MIGRATION,
        }
        self.addCleanup(cluster.client.remove, "unmigrated")
        with self.assertRaisesRegex(AssertionError, "(?s)no such table: absent.*migrate` failed"):
            self.deploy("unmigrated", {**DJANGO, **files})

    def test_django_keeps_its_database_through_an_update(self) -> None:
        views = DJANGO_VIEWS + "urlpatterns.append(path('add', lambda _: HttpResponse(User.objects.create(username='a'))))"
        site, _ = self.deploy("kept", {**DJANGO, "requirements.txt": "django", "mysite/urls.py": views})
        site.call(f"{site.root}/add")
        self.deploy("kept", {"mysite/urls.py": DJANGO_VIEWS}, is_update=True)
        self.assertEqual(site.call(f"{site.root}/users"), "1")

    def test_flask(self) -> None:
        for site in self.deploy("flask", {"requirements.txt": "flask\ngunicorn", "app.py": FLASK, "static/a.css": "red"}):
            self.assertEqual(site.call(site.call(f"{site.root}/")), "red")

    def test_fastapi_in_a_src_layout(self) -> None:
        files = {"requirements.txt": "fastapi\nuvicorn", "src/shop/__init__.py": FASTAPI, "static/a.css": "red"}
        for site in self.deploy("shop", files):
            # Releases of FastAPI differ in the quotes around this URL.
            url = find(r"""url: ['"]([^'"]*openapi\.json)""", site.call(f"{site.root}/docs"))
            self.assertIn("openapi", site.call(url))
            self.assertEqual(site.call(f"{site.root}/static/a.css"), "red")

    def test_streamlit(self) -> None:
        for site in self.deploy("board", {"requirements.txt": "streamlit", "Home.py": "import streamlit\nstreamlit.title('x')"}):
            site.call(site.root + find(r'src="\.(/static/[^"]*\.js)"', site.call(f"{site.root}/")))

    def test_gradio(self) -> None:
        code = "import gradio\ngradio.Interface(str, 'text', 'text', analytics_enabled=False).launch(server_port=7860)"
        for site in self.deploy("demo", {"requirements.txt": "gradio", "app.py": code}):
            self.assertEqual(json.loads(site.call(f"{site.root}/config"))["root"], f"http://{site.host}{site.root}")

    def test_mcp_servers(self) -> None:
        hello = {"protocolVersion": "2025-06-18", "capabilities": {}, "clientInfo": {"name": "test", "version": "1"}}
        for protocol, last_line in ("mcp-stdio", ""), ("mcp", "server.run(transport='streamable-http')"):
            site, _ = self.deploy(protocol, {"requirements.txt": "mcp>=2.4,<3", "server.py": MCP + last_line}, protocol)
            self.assertIn("adder", site.call(site.root, {"jsonrpc": "2.0", "id": 1, "method": "initialize", "params": hello}))
