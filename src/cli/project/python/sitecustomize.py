"""Makes an interpreter use a Quorate dependency bundle as its virtual environment. Python imports this module from PYTHONPATH."""

import os
import site
import sys


def _without(here: str) -> "list[str]":
    return [path for path in sys.path if not path or os.path.realpath(path) != here]


def _is_in_own_environment() -> bool:
    """Whether this interpreter belongs to an environment that the program has created, which must not see the bundle."""
    own = [os.environ.get(name) for name in ("QUORATE_CODE_DIR", "QUORATE_WORK_DIR", "QUORATE_STATE_DIR", "TMPDIR")]
    return sys.prefix != sys.base_prefix and any(path and sys.prefix.startswith(path + os.sep) for path in own)


def _set_prefix(here: str) -> None:
    """Packages look for their data below the prefix, which is right already in the environment that a runner makes of the bundle."""
    bundle = os.path.normpath(os.path.join(here, "..", "..", ".."))
    if os.path.realpath(os.path.join(sys.prefix, "lib")) == os.path.join(bundle, "lib"):
        return
    # The packages of an image's own environment may have data too.
    if sys.prefix == sys.base_prefix or any(os.path.isdir(os.path.join(bundle, name)) for name in ("share", "etc")):
        sys.prefix = sys.exec_prefix = bundle


def _add_paths(here: str) -> None:
    # PYTHONPATH comes before the standard library, where a backport such as `typing` would hide the real module.
    paths = _without(here)
    sites = (at for at, path in enumerate(paths) if path.endswith(("site-packages", "dist-packages")))
    first_site = next(sites, len(paths))
    code = os.environ.get("QUORATE_CODE_DIR")
    project = [path for path in (os.path.join(code, "src"), code) if os.path.isdir(path)] if code else []
    sys.path[:] = [*paths[:first_site], here, *project, *paths[first_site:]]
    # Processes the .pth files.
    site.addsitedir(here)


def _run_hidden_modules(here: str) -> None:
    """Runs the `sitecustomize` of a bundled package and that of the image, which this module hides."""
    from importlib.machinery import PathFinder

    others = [path for path in sys.path if path != here]
    own = [path for path in sys.path if path == here]
    for spec in PathFinder.find_spec("_bundled_sitecustomize", own), PathFinder.find_spec(__name__, others):
        if spec and spec.loader:
            from importlib.util import module_from_spec

            spec.loader.exec_module(module_from_spec(spec))


# The guard prevents endless recursion if two bundles are on the path.
if not hasattr(sys, "_quorate_bundle"):
    # PYTHONPATH has a link to the directory. Some packages look for `site-packages` in their own path.
    _here = os.path.realpath(os.path.dirname(__file__))
    vars(sys)["_quorate_bundle"] = _here
    if _is_in_own_environment():
        sys.path[:] = _without(_here)
    else:
        _set_prefix(_here)
        _add_paths(_here)
    _run_hidden_modules(_here)
