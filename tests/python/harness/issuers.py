"""Real OpenID Connect issuers on loopback: nanoidp and Glewlwyd. This module needs only the standard library.

Each has the users of `USERS`, and the public client `CLIENT_ID`.
"""

import base64
import json
import re
import shutil
import sqlite3
import ssl
import subprocess
import tempfile
import time
import urllib.error
import urllib.request
from contextlib import closing, suppress
from dataclasses import dataclass
from pathlib import Path
from typing import Any
from urllib.parse import urlencode

from .host import TOOLS, until

CLIENT_ID = "quorate"
PASSWORD = "correct-horse"
# Each user's groups. The email address is NAME@example.org.
USERS = {"alice": ["shop"], "bob": ["shop", "blog"], "mallory": ["guests"]}

SIGN = """
import json, sys, jwt
key = open(sys.argv[1]).read()
print(json.dumps([jwt.api_jws.encode(json.dumps(claims).encode(), key, header["alg"], header) for header, claims in json.load(sys.stdin)]))
"""


def encode_part(value: Any) -> str:
    """The header or the claims of a JWT."""
    return base64.urlsafe_b64encode(json.dumps(value).encode()).decode().rstrip("=")


@dataclass
class Page:
    status: int
    location: str
    text: str

    @property
    def json(self) -> Any:
        assert self.status < 300, self
        return json.loads(self.text)


class Browser(urllib.request.HTTPRedirectHandler):
    """An HTTP client that keeps cookies, and follows no redirect by itself."""

    def __init__(self, ca: Path | None = None) -> None:
        tls = urllib.request.HTTPSHandler(context=ssl.create_default_context(cafile=ca))
        self._opener = urllib.request.build_opener(
            urllib.request.ProxyHandler({}), urllib.request.HTTPCookieProcessor(), tls, self
        )

    def redirect_request(self, *_: Any) -> None:
        return None

    def open(self, url: str, body: Any = None, method: str | None = None, token: str | None = None) -> Page:
        """Sends `bytes` as a form, and any other body as JSON."""
        headers = {"Authorization": f"Bearer {token}"} if token else {}
        if body is not None and not isinstance(body, bytes):
            body, headers["Content-Type"] = json.dumps(body).encode(), "application/json"
        try:
            response = self._opener.open(urllib.request.Request(url, body, headers, method=method), timeout=120)
        except urllib.error.HTTPError as error:
            response = error
        with response:
            return Page(response.status, response.headers.get("Location", ""), response.read().decode())


class Issuer:
    """The process of an issuer, with its files in `home`."""

    url: str
    ca: Path | None = None
    _line: list[str | Path]

    def __init__(self) -> None:
        self.home = Path(tempfile.mkdtemp(prefix="quorate-issuer-"))
        self._process: subprocess.Popen[bytes] | None = None

    def log(self) -> str:
        return (self.home / "log").read_text()

    def start(self) -> None:
        """Starts the issuer with the keys that it had, unless it is running."""
        if self._process:
            return
        with open(self.home / "log", "ab") as log:
            # The issuer exits with the thread that started it, so a test that is killed leaves no process behind.
            line = ["setpriv", "--pdeathsig", "KILL", *self._line]
            process = self._process = subprocess.Popen(line, cwd=self.home, stdin=subprocess.DEVNULL, stdout=log, stderr=log)

        def responds() -> bool:
            assert process.poll() is None, self.log()
            with suppress(OSError):
                return bool(Browser(self.ca).open(f"{self.url}/ready"))
            return False

        until("the issuer responds", responds)

    def stop(self) -> None:
        if self._process:
            self._process.kill()
            self._process.wait()
            self._process = None

    def close(self) -> None:
        self.stop()
        shutil.rmtree(self.home)

    def authorize(self, url: str, user: str) -> str:
        """Signs a user in at an authorization URL, and returns the URL to which the issuer redirects."""
        raise NotImplementedError


class Nanoidp(Issuer):
    """nanoidp over plain HTTP. Its access tokens have the audience `ci`, or the `resource` that the client asks for.

    `oauth` overrides settings, as in `dynamic_registration={"enabled": True}`.
    """

    def __init__(self, port: int, **oauth: Any) -> None:
        super().__init__()
        self.url = f"http://127.0.0.1:{port}"
        client = {"client_id": CLIENT_ID, "token_endpoint_auth_method": "none", "redirect_uris": ["http://127.0.0.1/callback"]}
        settings = {
            "server": {"host": "127.0.0.1", "port": port},
            "jwt": {"keys_dir": str(self.home / "keys"), "max_previous_keys": 0},
            "oauth": {"issuer": self.url, "audience": "ci", "require_pkce": True, "clients": [client], **oauth},
        }
        users = {name: {"password": PASSWORD, "email": f"{name}@example.org", "groups": groups} for name, groups in USERS.items()}
        (self.home / "settings.yaml").write_text(json.dumps(settings))
        (self.home / "users.yaml").write_text(json.dumps({"users": users}))
        self._line = [TOOLS / "nanoidp/bin/python", "-m", "nanoidp", "--config", self.home, "--strict-config"]
        self.start()

    def authorize(self, url: str, user: str) -> str:
        browser = Browser()
        form = browser.open(url)
        assert form.status == 200, form
        fields = dict(re.findall(r'type="hidden" name="(\w+)" value="([^"]*)"', form.text))
        done = browser.open(url, urlencode(fields | {"username": user, "password": PASSWORD}).encode())
        assert done.status == 302, done
        return done.location

    def access_token(self, user: str) -> str:
        """A JWT that the issuer itself makes."""
        return Browser().open(f"{self.url}/api/users/{user}/token", {}).json["access_token"]

    def claims(self, **claims: Any) -> dict[str, Any]:
        """Valid claims, with these changes. `None` removes a claim."""
        now = int(time.time())
        claims = {"iss": self.url, "aud": "ci", "sub": "job", "iat": now, "exp": now + 3600, **claims}
        return {name: value for name, value in claims.items() if value is not None}

    def jwt(self, header: dict[str, Any] | None = None, **claims: Any) -> str:
        """A JWT with the issuer's signature, for the claims that nanoidp would not put into one."""
        return self.jwts([(header or {}, claims)])[0]

    def jwts(self, changes: list[tuple[dict[str, Any], dict[str, Any]]]) -> list[str]:
        """Like `jwt`, for many pairs of a header and claims."""
        usual = {"alg": "RS256", "kid": (self.home / "keys/kid.txt").read_text().strip()}
        wanted = json.dumps([(usual | header, self.claims(**claims)) for header, claims in changes])
        line = [TOOLS / "nanoidp/bin/python", "-c", SIGN, self.home / "keys/rsa_private.pem"]
        return json.loads(subprocess.run(line, input=wanted, stdout=subprocess.PIPE, text=True, check=True).stdout)

    def rotate_key(self) -> None:
        """Replaces the signing key, and withdraws the previous one."""
        assert Browser().open(f"{self.url}/api/keys/rotate", {}).json["success"]

    def key_fetches(self) -> int:
        return self.log().count("GET /.well-known/jwks.json")


class Glewlwyd(Issuer):
    """Glewlwyd over HTTPS with a private CA. It signs with ES256, and accepts only the exact redirect URI with `redirect_port`."""

    def __init__(self, port: int, redirect_port: int) -> None:
        super().__init__()
        origin = f"https://127.0.0.1:{port}"
        self._api, self.url, self.ca = f"{origin}/api", f"{origin}/api/oidc", self.home / "cert.pem"
        extensions = "-addext subjectAltName=IP:127.0.0.1 -addext basicConstraints=critical,CA:FALSE"
        for line in [
            f"req -x509 -newkey ec -pkeyopt ec_paramgen_curve:P-256 -nodes -keyout key.pem -out cert.pem -subj /CN=sso {extensions}",
            "genpkey -algorithm ec -pkeyopt ec_paramgen_curve:P-256 -out signing.pem",
            "pkey -in signing.pem -pubout -out signing.pub",
        ]:
            subprocess.run(["openssl", *line.split()], cwd=self.home, check=True, capture_output=True)
        package = TOOLS / "glewlwyd/usr"
        with closing(sqlite3.connect(self.home / "database")) as database:
            database.executescript((package / "share/dbconfig-common/data/glewlwyd/install/sqlite3").read_text())
        modules = {"user": "user", "client": "client", "user_auth_scheme": "scheme", "plugin": "plugin"}
        settings = {
            "port": port,
            "bind_address": "127.0.0.1",
            "external_url": origin,
            "api_prefix": "api",
            "login_url": "login.html",
            "log_mode": "console",
            "hash_algorithm": "SHA512",
            "use_secure_connection": True,
            "secure_connection_key_file": "key.pem",
            "secure_connection_pem_file": "cert.pem",
            **{f"{kind}_module_path": str(package / "lib/glewlwyd" / folder) for kind, folder in modules.items()},
        }
        lines = [f"{key} = {json.dumps(value)}" for key, value in settings.items()]
        (self.home / "config").write_text("\n".join([*lines, 'database = { type = "sqlite3"; path = "database"; }', ""]))
        self._line = [package / "bin/glewlwyd", "--config-file=config"]
        self.start()
        self._configure(f"http://127.0.0.1:{redirect_port}/callback")

    def _signed_in(self, user: str, password: str) -> Browser:
        browser = Browser(self.ca)
        assert browser.open(f"{self._api}/auth/", {"username": user, "password": password}).status == 200, self.log()
        return browser

    def _configure(self, redirect_uri: str) -> None:
        parameters = {
            "iss": self.url,
            "jwt-type": "ecdsa",
            "jwt-key-size": "256",
            "key": (self.home / "signing.pem").read_text(),
            "cert": (self.home / "signing.pub").read_text(),
            "auth-type-code-enabled": True,
            "pkce-allowed": True,
            "pkce-required": True,
            "email-claim": "mandatory",
            "jwks-show": True,
            "allowed-scope": ["openid"],
        }
        client = {"client_id": CLIENT_ID, "confidential": False, "redirect_uri": [redirect_uri], "authorization_type": ["code"]}
        users = [{"username": name, "password": PASSWORD, "email": f"{name}@example.org", "scope": ["openid"]} for name in USERS]
        # The schema creates this admin.
        admin = self._signed_in("admin", "password")
        for path, body in [
            ("mod/plugin", {"module": "oidc", "name": "oidc", "parameters": parameters}),
            ("client", client | {"enabled": True}),
            *(("user", user | {"enabled": True}) for user in users),
        ]:
            created = admin.open(f"{self._api}/{path}/", body)
            assert created.status == 200, (created, self.log())

    def authorize(self, url: str, user: str) -> str:
        # The login page makes these calls.
        browser = self._signed_in(user, PASSWORD)
        assert browser.open(f"{self._api}/auth/grant/{CLIENT_ID}", {"scope": "openid"}, "PUT").status == 200, self.log()
        done = browser.open(f"{url}&g_continue")
        assert done.status == 302, done
        return done.location
