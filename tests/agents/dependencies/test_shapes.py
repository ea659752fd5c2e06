"""Installs each shape of project with its own tool and with `quorate deploy`, and compares packages, versions and sources.

QUORATE_COMMAND is the command line, as JSON, that reaches a cluster whose runner has this Python.
"""

import json
import os
import platform
import subprocess
import sys
import tempfile
import unittest
from pathlib import Path

from index import BACKEND, Files, Index, sdist, source, wheel

TOOLS = Path(__file__).resolve().parents[3] / "target"
QUORATE = json.loads(os.environ["QUORATE_COMMAND"])
VERSION = "{}.{}".format(*sys.version_info)

# Prints the version and the origin of each package in the site-packages that has `web`.
PROBE = """
import importlib, importlib.metadata, json, os, web
site, found = os.path.dirname(web.__file__), {}
for one in importlib.metadata.distributions(path=[site]):
    if one.name not in ("app", "pip", "setuptools"):
        found[one.name] = f"{one.version} {importlib.import_module(one.name).ORIGIN}"
print(json.dumps({"site": site.split("/")[-3:], "packages": found}))
"""

# `web[fast]` needs `speed`, and not the packages for other extras or platforms.
WEB = (
    "Provides-Extra: fast\nProvides-Extra: slow\nRequires-Dist: speed; extra == 'fast'\n"
    "Requires-Dist: unwanted; extra == 'slow'\nRequires-Dist: windows; sys_platform == 'win32'\n"
)
COMMON = {"web": "1.0 public", "speed": "1.0 public", "acme": "1.0 private", "old": "1.0 sdist"}
BUILT = {**COMMON, "words": "1.0 folder", "tool": "1.0 git"}


class Shape(unittest.TestCase):
    maxDiff = None

    def setUp(self) -> None:
        directory = tempfile.TemporaryDirectory()
        self.addCleanup(directory.cleanup)
        self.dir = Path(directory.name)
        self.app, self.name = self.dir / "all/app", self._testMethodName.replace("_", "-")[:50].strip("-")
        public = wheel("web", "1.0", "ORIGIN = 'public'", WEB) | wheel("backend", "1.0", BACKEND)
        for name in "speed", "unwanted", "windows", "acme":
            public |= wheel(name, "1.0", "ORIGIN = 'public'")
        public |= sdist("old", source("old", "sdist"))
        public |= {file.name: file.read_bytes() for file in (TOOLS / "wheels").glob("setuptools-*.whl")}
        self.public = Index(public)
        self.private = Index(wheel("acme", "1.0", "ORIGIN = 'private'"), login="me:secret")
        self.outside = Index({})
        for index in self.public, self.private, self.outside:
            self.addCleanup(index.close)
        tools = self.dir / "bin"
        tools.mkdir()
        for tool in "uv", "poetry", "pipenv":
            (tools / tool).symlink_to(TOOLS / tool / "bin" / tool)
        self.env = {
            "PATH": f"{tools}:{Path(sys.executable).parent}:/usr/bin:/bin",
            "HOME": str(self.dir / "home"),
            "LANG": "C.UTF-8",
            "HTTPS_PROXY": self.outside.url.removesuffix("/simple"),
            "PIP_DISABLE_PIP_VERSION_CHECK": "1",
            "POETRY_KEYRING_ENABLED": "false",
            "UV_PYTHON_DOWNLOADS": "never",
        }
        self.write({"main.py": PROBE})
        self.write(source("words", "folder"), "all/words")
        self.run_tool("uv", "venv", "--python", sys.executable, str(self.dir / "venv"))

    def write(self, files: Files, where: str = "all/app") -> None:
        for name, text in files.items():
            (self.dir / where / name).parent.mkdir(parents=True, exist_ok=True)
            (self.dir / where / name).write_text(text)

    def edit(self, file: str, old: str, new: str) -> None:
        self.write({file: (self.app / file).read_text().replace(old, new)})

    def run_tool(self, *words: str) -> str:
        """Runs a command in the project, with its virtual environment and with a cache that `deploy` does not see."""
        venv = str(self.dir / "venv")
        env = {**self.env, "VIRTUAL_ENV": venv, "UV_PROJECT_ENVIRONMENT": venv, "XDG_CACHE_HOME": str(self.dir / "cache")}
        done = subprocess.run(words, cwd=self.app, env=env, capture_output=True, text=True, check=False)
        self.assertEqual(done.returncode, 0, done.stdout + done.stderr)
        return done.stdout

    def pip(self, *words: str) -> None:
        pip = max((TOOLS / "wheels").glob("pip-*.whl")) / "pip"
        self.run_tool(str(self.dir / "venv/bin/python"), str(pip), "install", *words)

    def commit(self, origin: str = "git") -> str:
        """Commits a version of the package `tool`, and returns the URL of its repository."""
        self.write(source("tool", origin), "tool")
        git = ["git", "-C", str(self.dir / "tool"), "-c", "user.name=a", "-c", "user.email=a@example.com"]
        for words in ["init"], ["add", "."], ["commit", "-m", origin]:
            self.run_tool(*git, *words)
        return (self.dir / "tool").as_uri()

    def publish_newer(self) -> None:
        """Nothing of this may be installed from a lock file."""
        self.public.files |= wheel("speed", "2.0", "ORIGIN = 'public'")
        self.commit("a later commit")

    def quorate(self, *words: str) -> subprocess.CompletedProcess[str]:
        return subprocess.run([*QUORATE, *words], env=self.env, capture_output=True, text=True, check=False)

    def deploy(self, *words: str) -> subprocess.CompletedProcess[str]:
        flags = ["--name", self.name, "--set", "kind=job", "--restart", "never", *words]
        return self.quorate("-o", "json", "deploy", str(self.app), *flags, "--", "python3", "main.py")

    def deployed(self) -> dict[str, object]:
        self.public.asked.clear()
        self.outside.asked.clear()
        self.last = self.deploy()
        self.assertEqual(self.last.returncode, 0, self.last.stderr)
        self.assertEqual([path for path in self.public.asked if "acme" in path] + self.outside.asked, [])
        self.assertNotIn("secret", self.last.stderr)
        return json.loads(self.quorate("agent", "logs", self.name).stdout.splitlines()[-1])

    def compare(self, expected: dict[str, str]) -> None:
        own = json.loads(self.run_tool(str(self.dir / "venv/bin/python"), "-B", "main.py"))
        self.assertEqual(own["packages"], expected)
        self.assertEqual(self.deployed(), own)

    def refused(self, *words: str) -> None:
        done = self.deploy()
        self.assertNotEqual(done.returncode, 0, done.stderr)
        for word in words:
            self.assertIn(word, done.stderr)


class Uv(Shape):
    def test_uv_workspace(self) -> None:
        workspace = f"""
            [tool.uv]
            workspace.members = ["app", "words"]
            index = [
                {{ name = "corp", url = "{self.private.url}", explicit = true }},
                {{ name = "mirror", url = "{self.public.url}", default = true }},
            ]"""
        project = f"""
            [project]
            name = "app"
            version = "1"
            requires-python = ">=3.10"
            dependencies = ["web[fast]", "acme", "old", "words", "tool"]
            [dependency-groups]
            dev = ["unwanted"]
            [tool.uv.sources]
            acme.index = "corp"
            words.workspace = true
            tool.git = "{self.commit()}"
        """
        self.write({"../pyproject.toml": workspace, "pyproject.toml": project})
        self.env |= {"UV_INDEX_CORP_USERNAME": "me", "UV_INDEX_CORP_PASSWORD": "secret"}
        self.run_tool("uv", "sync", "--no-dev")
        lock = self.dir / "all/uv.lock"
        aside = lock.rename(self.dir / "aside")
        self.compare(BUILT)
        aside.rename(lock)
        self.publish_newer()
        self.compare(BUILT)

        self.deployed()
        self.assertNotIn("installing", self.last.stderr)
        self.edit("../words/words.py", "folder", "edited")
        self.assertEqual(self.deployed()["packages"], {**BUILT, "words": "1.0 edited"})

        self.edit("../words/pyproject.toml", "[build-system]", 'dependencies = ["unwanted"]\n[build-system]')
        self.refused("needs to be updated", "run `uv lock`")


class Poetry(Shape):
    def check(self, dependencies: str) -> None:
        rest = f"""
            [tool.poetry.group.dev.dependencies]
            unwanted = "*"
            [[tool.poetry.source]]
            name = "mirror"
            url = "{self.public.url}"
            [[tool.poetry.source]]
            name = "corp"
            url = "{self.private.url}"
            priority = "explicit"
        """
        self.write({"pyproject.toml": dependencies + rest})
        self.run_tool("poetry", "config", "http-basic.corp", "me", "secret")
        self.refused("run `poetry lock`")
        self.run_tool("poetry", "install", "--only", "main", "--no-root")
        self.publish_newer()
        self.compare(BUILT)
        self.edit("pyproject.toml", "fast", "slow")
        self.refused("changed significantly", "run `poetry lock`")

    def test_poetry_1(self) -> None:
        self.check(f"""
            [tool.poetry]
            name = "app"
            version = "1"
            [tool.poetry.dependencies]
            python = "^3.10"
            web = {{ version = "^1.0", extras = ["fast"] }}
            acme = {{ version = "~1.0", source = "corp" }}
            old = "*"
            words = {{ path = "../words" }}
            tool = {{ git = "{self.commit()}" }}
        """)

    def test_poetry_2(self) -> None:
        self.check(f"""
            [project]
            name = "app"
            version = "1"
            requires-python = ">=3.10"
            dependencies = ["web[fast] (>=1.0)", "acme", "old", "words", "tool @ git+{self.commit()}"]
            [tool.poetry.dependencies]
            acme.source = "corp"
            words.path = "../words"
        """)


class Pipenv(Shape):
    def test_pipenv(self) -> None:
        corp = self.private.url_with_login.replace("secret", "${CORP_PASSWORD}")
        pipfile = f"""
            [[source]]
            name = "mirror"
            url = "{self.public.url}"
            verify_ssl = false
            [[source]]
            name = "corp"
            url = "{corp}"
            verify_ssl = false
            [packages]
            web = {{ version = "*", extras = ["fast"] }}
            acme = {{ version = "==1.0", index = "corp" }}
            old = "*"
            words = {{ path = "../words" }}
            tool = {{ git = "{self.commit()}" }}
            [dev-packages]
            unwanted = "*"
        """
        self.write({"Pipfile": pipfile})
        self.env["CORP_PASSWORD"] = "secret"
        self.run_tool("pipenv", "install")
        self.publish_newer()
        self.compare(BUILT)
        self.edit("Pipfile", "fast", "slow")
        self.refused("out-of-date", "run `pipenv lock`")


class Pip(Shape):
    def configure(self, settings: str) -> None:
        self.write({"pip.conf": f"[global]\n{settings}\n"}, "home/.config/pip")

    def test_requirements(self) -> None:
        # pip prefers no index to another, so only one may have the private name.
        del self.public.files["acme-1.0-py3-none-any.whl"]
        self.configure(f"index-url = {self.public.url}\nextra-index-url = {self.private.url_with_login}")
        lines = f"web[fast]\r\nacme\r\nold\r\n-e ../words\r\ntool @ git+{self.commit()}\r\n"
        (self.app / "requirements.txt").write_text(lines, encoding="utf-16")
        self.write({".python-version": "3.4", "Pipfile": ""})
        self.pip("-r", "requirements.txt")
        self.compare(BUILT)
        self.assertIn(".python-version asks for Python 3.4", self.last.stderr)
        self.assertIn("Pipfile is not read", self.last.stderr)

    def test_a_package_for_another_python(self) -> None:
        self.public.files |= wheel("future", "1.0", "", "Requires-Python: >=3.99\n")
        self.configure(f"index-url = {self.public.url}")
        self.write({"requirements.txt": "future==1.0\n"})
        self.refused(f"does not support Python {VERSION}", "--image")

    def test_requirements_without_uv(self) -> None:
        self.configure(f"index-url = {self.public.url}")
        self.write({"requirements.txt": "web\nold\n../words\n"})
        self.pip("-r", "requirements.txt")
        (self.dir / "bin/uv").unlink()
        self.compare({name: BUILT[name] for name in ("web", "old", "words")})
        self.configure(f"extra-index-url = {self.private.url_with_login}")
        self.write({"requirements.txt": "acme\n"})
        self.refused("pip would ask PyPI", "install uv")

    def test_setup_py(self) -> None:
        self.configure(f"index-url = {self.public.url}")
        setup = """from setuptools import setup
setup(name="app", version="1", packages=["shop"], package_dir={"": "src"}, install_requires=["web[fast]", "old"],
      entry_points={"console_scripts": ["serve = shop:serve"]})"""
        self.write({"setup.py": setup, "src/shop/__init__.py": "def serve(): pass"})
        self.write({"main.py": "import subprocess\nsubprocess.run(['serve'], check=True)\n" + PROBE})
        before = sorted(self.app.rglob("*"))
        deployed = self.deployed()
        self.assertEqual(sorted(self.app.rglob("*")), before)
        self.write({"src/shop/__init__.py": "def serve(): raise SystemExit('the edit runs')"})
        self.refused("the edit runs")
        self.write({"main.py": PROBE})
        self.pip(".")
        self.assertEqual(json.loads(self.run_tool(str(self.dir / "venv/bin/python"), "main.py")), deployed)


class Native(Shape):
    def setUp(self) -> None:
        super().setUp()
        self.env["UV_DEFAULT_INDEX"] = self.public.url

    def test_native_source_package(self) -> None:
        files = source("fast", "") | {"fast.c": '#include <stdlib.h>\nint answer(void) { return atoi(getenv("ANSWER")); }'}
        files["fast.py"] = "import ctypes\nORIGIN = ctypes.CDLL(__file__.replace('fast.py', 'libfast.so')).answer"
        files["fast.py"] += "\nimport os\nos.environ['ANSWER'] = '42'\nORIGIN = ORIGIN()"
        self.public.files |= sdist("fast", files) | sdist("broken", source("broken", "") | {"broken.c": "#include <gone.h>"})
        self.write({"requirements.txt": "web\nfast\n"})
        self.assertEqual(self.deployed()["packages"], {"web": "1.0 public", "fast": "1.0 42"})
        self.assertIn(f"platform/arch={platform.machine()}", self.quorate("-o", "json", "agent", "get", self.name).stdout)
        alpine = self.deploy("--dry-run", "--image", f"python:{VERSION}-alpine")
        self.assertNotEqual(alpine.returncode, 0)
        self.assertIn("choose a version of the package", alpine.stderr)
        self.write({"requirements.txt": "broken\n"})
        self.refused("gone.h", "install what the build needs")

    def test_portable_wheels_are_preferred(self) -> None:
        for glibc in "2_17", "2_31":
            tag = f"py3-none-manylinux_{glibc}_{platform.machine()}"
            self.public.files |= wheel("fast", "1.0", f"ORIGIN = '{glibc}'", tag=tag)
        self.write({"requirements.txt": "web\nfast\n"})
        self.assertEqual(self.deployed()["packages"], {"web": "1.0 public", "fast": "1.0 2_17"})
        # A newer version is not given up for that.
        self.public.files |= wheel("fast", "2.0", "ORIGIN = '2_31'", tag=tag)
        self.env["UV_NO_CACHE"] = "1"
        self.assertEqual(self.deployed()["packages"], {"web": "1.0 public", "fast": "2.0 2_31"})
