"""Which cluster is meant, and with which token and CA. The rules are those of the command line, without its contexts."""

from __future__ import annotations

import os
import ssl
from collections.abc import Sequence
from ipaddress import ip_address
from pathlib import Path
from urllib.parse import urlsplit

from ._http import Transport

File = str | os.PathLike[str]

# For a manager to answer, in seconds.
SILENCE = 10


def to_managers(
    endpoints: str | Sequence[str] | None, token: str | None, ca: File | None, directory: File | None, patience: float
) -> Transport:
    """See `Client`."""
    if not endpoints and not directory:
        endpoints, directory = os.environ.get("QUORATE_ENDPOINT"), os.environ.get("QUORATE_DIR")
    if directory:
        endpoints = endpoints or Path(directory, "endpoints").read_text().split()
        token, ca = token or Path(directory, "admin.token").read_text(), ca or Path(directory, "ca.pem")
    if not endpoints:
        raise ValueError("no cluster is specified: pass `endpoints` or `directory`, or set QUORATE_ENDPOINT or QUORATE_DIR")
    known_ca = os.environ.get("QUORATE_CA")
    # The environment's token is for the cluster that the environment's CA stands for.
    if not token and (not ca or not known_ca or Path(ca).read_bytes() == Path(known_ca).read_bytes()):
        file = os.environ.get("QUORATE_TOKEN_FILE")
        token = os.environ.get("QUORATE_TOKEN") or file and Path(file).read_text()
    if not token:
        raise ValueError("no token is set for this cluster: pass `token`, or set QUORATE_TOKEN or QUORATE_TOKEN_FILE")
    urls = [_url(one.strip()) for one in (endpoints.split(",") if isinstance(endpoints, str) else endpoints)]
    ca = ca or known_ca
    tls = _trust(ca) if any(url.startswith("https:") for url in urls) else None
    return Transport(urls, token.strip(), patience, SILENCE, tls, Path(ca).read_bytes() if ca and tls else b"")


def _url(endpoint: str) -> str:
    place = urlsplit(endpoint if "://" in endpoint else f"https://{endpoint}")
    if place.scheme not in ("http", "https") or not place.hostname or place.path.strip("/"):
        raise ValueError(f"`{endpoint}` is not a valid manager address; use a URL such as https://m1.example.org:7400")
    if place.scheme == "http" and not _is_loopback(place.hostname):
        raise ValueError(f"the token would be sent to `{endpoint}` in plain text: use https")
    return f"{place.scheme}://{place.netloc}"


def _is_loopback(host: str) -> bool:
    try:
        return ip_address(host).is_loopback
    except ValueError:
        return host == "localhost"


def _trust(ca: File | None) -> ssl.SSLContext:
    """TLS that trusts the cluster's CA and nobody else."""
    if not ca:
        raise ValueError("the cluster's CA certificate is required: pass `ca`, or set QUORATE_CA, to `ca.pem` from the bundle")
    return ssl.create_default_context(cafile=ca)
