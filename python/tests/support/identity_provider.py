"""Runs npm's `oidc-provider` on loopback, and acts as its users."""

from __future__ import annotations

import fcntl
import json
import re
import shutil
import ssl
import subprocess
import sys
import urllib.parse
import urllib.request
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path
from typing import Any

import pytest

SOURCE = Path(__file__).parent / "oidc"
NODE_MIN = 18


def _has_node() -> bool:
    node = shutil.which("node")
    if node is None or shutil.which("npm") is None:
        return False
    version = subprocess.run([node, "--version"], capture_output=True, text=True, check=False).stdout
    major = re.match(r"v(\d+)", version)
    return major is not None and int(major[1]) >= NODE_MIN


needs_node = pytest.mark.skipif(not _has_node(), reason=f"Node.js {NODE_MIN} or npm is not installed")


class Issuer:
    """One of the providers in `oidc/provider.js`."""

    def __init__(self, url: str, ca: Path) -> None:
        self.url = url
        self._tls = ssl.create_default_context(cafile=ca)
        # Python 3.13 requires certificate extensions that are optional elsewhere.
        self._tls.verify_flags &= ~ssl.VERIFY_X509_STRICT

    def _browser(self) -> urllib.request.OpenerDirector:
        return urllib.request.build_opener(
            urllib.request.ProxyHandler({}),
            urllib.request.HTTPSHandler(context=self._tls),
            urllib.request.HTTPCookieProcessor(),
        )

    def post(self, path: str, **form: str) -> dict[str, Any]:
        """Sends a request of the client `covey`."""
        body = urllib.parse.urlencode({"client_id": "covey", **form}).encode()
        with self._browser().open(f"{self.url}/{path}", body) as response:
            return dict(json.load(response))

    def control(self, **changes: object) -> dict[str, int]:
        """Changes the provider's state, and returns its request counts by route."""
        with self._browser().open(f"{self.url}/control", json.dumps(changes).encode()) as response:
            return dict(json.load(response))

    def confirm(self, user_code: str, decision: str = "confirm") -> None:
        """Confirms or aborts a device login in a new browser session."""
        browser = self._browser()
        with browser.open(f"{self.url}/device") as page:
            xsrf = re.findall(r'name="xsrf" value="([^"]+)"', page.read().decode())[0]
        form = urllib.parse.urlencode({"xsrf": xsrf, "user_code": user_code, decision: "yes"})
        browser.open(f"{self.url}/device", form.encode()).close()

    def authorize(self, url: str) -> dict[str, str]:
        """Follows a login URL, and returns the parameters of the redirect to the client."""
        with self._browser().open(url) as page:
            return dict(urllib.parse.parse_qsl(urllib.parse.urlsplit(page.url).query))

    def token(self, account: str, claims: dict[str, Any]) -> str:
        """Logs in, and returns the access token if it is a JWT, or else the ID token."""
        self.control(account=account, claims=claims)
        started = self.post("device/auth", scope="openid")
        self.confirm(started["user_code"])
        grant = "urn:ietf:params:oauth:grant-type:device_code"
        tokens = self.post("token", grant_type=grant, device_code=started["device_code"])
        return str(tokens["access_token" if "." in tokens["access_token"] else "id_token"])


def install(directory: Path) -> Path:
    """Installs the locked packages in `directory` unless they are there, and returns the script to run."""
    directory.mkdir(exist_ok=True)
    wanted, installed = (SOURCE / "package-lock.json").read_text(), directory / "installed.json"
    with directory.with_suffix(".lock").open("w") as lock:
        fcntl.flock(lock, fcntl.LOCK_EX)
        shutil.copytree(SOURCE, directory, dirs_exist_ok=True)
        if not installed.exists() or installed.read_text() != wanted:
            command = [str(shutil.which("npm")), "ci", "--ignore-scripts", "--no-audit", "--no-fund"]
            subprocess.run([*command, "--no-update-notifier"], cwd=directory, check=True)
            installed.write_text(wanted)
    return directory / "provider.js"


@contextmanager
def running(ca: Path, certificate: Path, key: Path) -> Iterator[tuple[Issuer, Issuer]]:
    """The providers `staff` and `partner`. Their packages are cached alongside the Python environment."""
    script = install(Path(sys.prefix).parent / "oidc-provider")
    command = [str(shutil.which("node")), str(script), str(certificate), str(key)]
    with subprocess.Popen(command, stdin=subprocess.PIPE, stdout=subprocess.PIPE, text=True) as process:
        assert process.stdout
        # The library prints notices before this line.
        urls = json.loads(next(line for line in process.stdout if line.startswith("{")))
        yield Issuer(urls["staff"], ca), Issuer(urls["partner"], ca)
