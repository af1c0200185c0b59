"""Resolves connection settings from arguments, then the environment, then `covey login` contexts.

Invariants: a context's token is sent only to that context's endpoint, and contexts that other users can read
are not used.
"""

from __future__ import annotations

import getpass
import json
import os
import re
from dataclasses import dataclass, field
from pathlib import Path
from typing import Any
from urllib.parse import urlsplit

from ..errors import Error, InvalidError
from ..values.arguments import names
from ..values.durations import duration_seconds
from .certificates import is_usable
from .session import Session

DEFAULT_ENDPOINT = "http://127.0.0.1:7400"
DEFAULT_PORT = 7400
ALL_PROJECTS = "*"
_GROUP_OTHER_BITS = 0o077
_PROJECT = re.compile(r"[a-z][a-z0-9_-]*|\*")
_SCHEME = re.compile(r"^[a-z]+://")


@dataclass(frozen=True)
class Access:
    """A cluster's connection settings and the caller's credentials."""

    endpoints: tuple[str, ...]
    # An empty token is no credential, but it keeps the certificate from identifying the caller.
    token: str | None = field(default=None, repr=False)
    ca: Path | None = None
    certificate: tuple[Path, Path] | None = None
    user: str = "python"
    timeout: float = 30.0
    # The single sign-on session, which applies if there is no token.
    session: Session | None = field(default=None, repr=False, compare=False)
    # Without one, the node uses the only project that the caller has roles in, or else `default`.
    project: str | None = None

    def bearer(self) -> str | None:
        """The token for the next request."""
        return self.session.token() if self.session and self.token is None else self.token


def access(
    endpoint: str | list[str] | None = None,
    *,
    context: str | None = None,
    project: str | None = None,
    token: str | None = None,
    ca: str | os.PathLike[str] | None = None,
    cert: str | os.PathLike[str] | None = None,
    key: str | os.PathLike[str] | None = None,
    user: str | None = None,
    timeout: float | str | None = None,
) -> Access:
    """Fills in omitted settings with the same precedence as the CLI."""
    configured = names("endpoint", endpoint) or names("COVEY_ENDPOINT", _env("COVEY_ENDPOINT"))
    context = context or _env("COVEY_CONTEXT")
    ca = ca or _env("COVEY_CA")
    secure = ca is not None
    endpoints = [normalize_endpoint(each, is_secure=secure) for each in configured]
    saved = _find_context(endpoints, context)
    if not endpoints:
        endpoints = [normalize_endpoint(saved.get("endpoint", DEFAULT_ENDPOINT), is_secure=secure)]
    if _address(saved.get("endpoint", "")) not in {_address(each) for each in endpoints}:
        saved = {}
    ca = ca or saved.get("ca")
    certificate = _cert_and_key(cert or _env("COVEY_CERT"), key or _env("COVEY_KEY"))
    token = token or os.environ.get("COVEY_TOKEN", token)
    if certificate:
        # A node prefers a token to a certificate, so a saved one would replace the caller's identity.
        token, saved = token or None, {}
    else:
        certificate = _cert_and_key(*(saved.get("certificate") or (None, None)))
        # An explicit token alone identifies the caller, but a proxy may require the saved certificate.
        if token is not None and certificate and not (ca and is_usable(certificate, Path(ca))):
            certificate = None
    if certificate and not ca:
        raise InvalidError("a certificate needs `ca`", "pass the cluster's CA certificate")
    if not ca and any(each.startswith("https:") for each in endpoints):
        reason = "the endpoint requires TLS, but no CA certificate was provided"
        raise InvalidError(reason, "specify it with covey.connect(..., ca=...) or COVEY_CA")
    return Access(
        endpoints=tuple(endpoints),
        token=saved.get("token") if token is None else token,
        ca=Path(ca) if ca else None,
        certificate=certificate,
        user=user or _env("COVEY_USER") or _os_user(),
        timeout=duration_seconds("timeout", timeout or _env("COVEY_TIMEOUT") or 30.0),
        session=_session(saved, endpoints) if token is None else None,
        project=_check_project(project or _env("COVEY_PROJECT")),
    )


def local_access(endpoint: str, timeout: float | str | None, token: str | None = None) -> Access:
    """Returns the settings for a local node, ignoring environment settings for other clusters."""
    saved = _find_context([endpoint], None)
    seconds = 30.0 if timeout is None else duration_seconds("timeout", timeout)
    return Access(
        (normalize_endpoint(endpoint, is_secure=False),),
        token=token or saved.get("token"),
        user=_os_user(),
        timeout=seconds,
        session=None if token else _session(saved, [endpoint]),
    )


def normalize_endpoint(endpoint: str, *, is_secure: bool) -> str:
    """An endpoint as a URL with a port."""
    text = endpoint.strip()
    if not _SCHEME.match(text):
        text = f"{'https' if is_secure else 'http'}://{text}"
    next_step = "use HOST:PORT, for example 127.0.0.1:7400"
    try:
        parts = urlsplit(text)
        host, port = parts.hostname, parts.port or DEFAULT_PORT
    except ValueError as error:
        raise InvalidError(f"endpoint `{endpoint}` is not a valid address: {error}", next_step) from None
    if parts.scheme not in ("http", "https") or not host or parts.path not in ("", "/") or parts.query:
        raise InvalidError(f"endpoint `{endpoint}` is not a valid address", next_step)
    host = f"[{host}]" if ":" in host else host
    return f"{parts.scheme}://{host}:{port}"


def _address(endpoint: str) -> str:
    """Host and port, by which endpoints are compared."""
    return normalize_endpoint(endpoint, is_secure=False).partition("://")[2] if endpoint else ""


def _env(name: str) -> str | None:
    return os.environ.get(name) or None


def _check_project(project: str | None) -> str | None:
    if project is not None and not _PROJECT.fullmatch(str(project)):
        raise InvalidError(f"project {project!r} is not a name", "see `covey project list`")
    return project


def _os_user() -> str:
    try:
        name = getpass.getuser()
    except (ImportError, KeyError, OSError):
        return "python"
    # Header values must be printable ASCII.
    return name if name.isascii() and name.isprintable() else "python"


def _cert_and_key(cert: Any, key: Any) -> tuple[Path, Path] | None:
    if not cert and not key:
        return None
    if not cert or not key:
        missing = "key" if cert else "cert"
        raise InvalidError("`cert` and `key` belong together", f"pass `{missing}`, too")
    return Path(cert), Path(key)


def _session(saved: dict[str, Any], endpoints: list[str]) -> Session | None:
    """A context's single sign-on session, unless requests may go to another endpoint."""
    if "session" not in saved or {_address(each) for each in endpoints} != {_address(saved["endpoint"])}:
        return None
    return Session(_contexts_path(), saved["name"], saved["endpoint"])


def _find_context(endpoints: list[str], name: str | None) -> dict[str, Any]:
    """Returns the named context, the endpoint's context or the current one; empty if there is none."""
    try:
        config = _load_contexts()
    except Error:
        # Ignore an invalid contexts file if the endpoint is explicit.
        if endpoints and name is None:
            return {}
        raise
    contexts = {key: {**each, "name": key} for key, each in config.get("contexts", {}).items()}
    if name is None and endpoints:
        addresses = {_address(each) for each in endpoints}
        # Several users may have logged in to one endpoint, so the selected context comes first.
        ordered = sorted(contexts.values(), key=lambda each: each["name"] != config.get("current"))
        return next((each for each in ordered if _address(each["endpoint"]) in addresses), {})
    name = name or config.get("current")
    if name is None:
        return {}
    if name not in contexts:
        next_step = "see `covey context list`, or create it with `covey login`"
        raise InvalidError(f"context `{name}` does not exist", next_step)
    return contexts[name]


def _contexts_path() -> Path:
    config_home = _env("XDG_CONFIG_HOME") or Path.home() / ".config"
    return Path(_env("COVEY_CONTEXTS") or Path(config_home) / "covey" / "contexts.json")


def _load_contexts() -> dict[str, Any]:
    """Loads the contexts saved by `covey login`."""
    path = _contexts_path()
    try:
        if path.stat().st_mode & _GROUP_OTHER_BITS:
            next_step = f"chmod 600 {path}; if it was exposed, create new tokens with `covey token create`"
            raise InvalidError(f"other users can read `{path}`, which contains tokens", next_step)
        config = json.loads(path.read_text())
    except FileNotFoundError:
        return {}
    except (OSError, ValueError) as error:
        next_step = "correct the file, or remove it and use `covey login` again"
        raise InvalidError(f"`{path}` cannot be used: {error}", next_step) from None
    return config if isinstance(config, dict) else {}
