"""MinIO and Azurite, each with a client other than Covey's.

Google's XML API follows S3's, so `gs://` is served by MinIO behind a proxy that checks the bearer token.
"""

from __future__ import annotations

import base64
import hmac
import http.client
import re
from abc import ABC, abstractmethod
from contextlib import closing
from pathlib import Path
from urllib.parse import quote, urlencode

from support import minio_server
from support.launcher import free_address
from support.manual import Shell

from .proxy import Proxy

ACCOUNT, ACCOUNT_KEY = "acme", base64.b64encode(b"covey-test-secret").decode()
WRONG = base64.b64encode(b"a-wrong-secret!").decode()


class Store(ABC):
    """The bucket `url`. `entry` configures it in a connection, and `environment` without one."""

    url: str
    proxy: Proxy
    entry: dict[str, str]
    environment: dict[str, str]
    # The name of the secret in `entry`.
    secret: str

    @abstractmethod
    def upload(self, directory: Path, prefix: str) -> str:
        """Copies the new files of a directory, and returns their address."""

    @abstractmethod
    def download(self, prefix: str, directory: Path) -> None:
        """Copies the objects under a prefix."""


class S3(Store):
    def __init__(self, shell: Shell) -> None:
        self.shell, self.address, self.bucket = shell, free_address(), "lake"
        shell.environment |= minio_server.mc_environment(shell.directory, f"http://{self.address}")
        # MinIO rejects requests that are signed for another region.
        shell.run(f"env MINIO_SITE_REGION=eu-west-1 {minio_server.command(shell.directory, self.address)} &")
        shell.wait_for("mc mb --region eu-west-1 store/lake; true", "created")
        self.url, self.proxy, self.secret = "s3://lake", Proxy(self.address), "secret_access_key"
        self.environment = minio_server.aws_environment(self.proxy.url) | {"AWS_REGION": "eu-west-1"}
        names = ("region", "access_key_id", "secret_access_key")
        self.entry = {name: self.environment[f"AWS_{name.upper()}"] for name in names} | {
            "endpoint": self.proxy.url
        }

    def upload(self, directory: Path, prefix: str) -> str:
        self.shell.run(f"mc mirror --quiet {directory} store/{self.bucket}/{prefix}")
        return f"{self.url}/{prefix}"

    def download(self, prefix: str, directory: Path) -> None:
        self.shell.run(f"mc mirror --quiet store/{self.bucket}/{prefix} {directory}")


class Google(S3):
    def __init__(self, minio: S3) -> None:
        self.shell, self.bucket, bearer = minio.shell, "public", "covey-test-token"
        self.shell.run("mc mb --region eu-west-1 store/public && mc anonymous set public store/public")
        self.url, self.proxy, self.secret = "gs://public", Proxy(minio.address, bearer), "bearer_token"
        self.entry = {"endpoint": self.proxy.url, "bearer_token": bearer}
        self.environment = {
            "GOOGLE_BASE_URL": self.proxy.url,
            "GOOGLE_BEARER_TOKEN": bearer,
            "GOOGLE_ALLOW_HTTP": "true",
        }


class Azure(Store):
    def __init__(self, shell: Shell) -> None:
        self.address = free_address()
        host, port = self.address.split(":")
        options = f"--disableTelemetry --inMemoryPersistence --silent --blobHost {host} --blobPort {port}"
        shell.run(f"env AZURITE_ACCOUNTS={ACCOUNT}:{ACCOUNT_KEY} azurite-blob {options} > azurite.log &")
        shell.wait_for("cat azurite.log; true", "successfully listens")
        self._request("PUT", "?restype=container&")
        self.url, self.proxy, self.secret = (
            f"abfss://lake@{ACCOUNT}.dfs.core.windows.net",
            Proxy(self.address),
            "account_key",
        )
        self.entry = {"endpoint": f"{self.proxy.url}/{ACCOUNT}", "account_key": ACCOUNT_KEY}
        self.environment = {f"AZURE_STORAGE_{name.upper()}": value for name, value in self.entry.items()}
        self.environment["AZURE_ALLOW_HTTP"] = "true"

    def upload(self, directory: Path, prefix: str) -> str:
        known = self._keys(prefix)
        for path in directory.rglob("*"):
            if path.is_file() and (key := f"{prefix}/{path.relative_to(directory)}") not in known:
                self._request("PUT", f"/{quote(key)}?", path.read_bytes())
        return f"{self.url}/{prefix}"

    def download(self, prefix: str, directory: Path) -> None:
        for key in self._keys(prefix):
            path = directory / key.removeprefix(f"{prefix}/")
            path.parent.mkdir(parents=True, exist_ok=True)
            path.write_bytes(self._request("GET", f"/{quote(key)}?"))

    def _keys(self, prefix: str) -> list[str]:
        listing = self._request("GET", f"?restype=container&comp=list&prefix={prefix}/&")
        return re.findall("<Name>(.*?)</Name>", listing.decode())

    def _request(self, method: str, target: str, body: bytes | None = None) -> bytes:
        with closing(http.client.HTTPConnection(self.address, timeout=120)) as connection:
            connection.request(
                method, f"/{ACCOUNT}/lake{target}{sas_token('rwlc')}", body, {"x-ms-blob-type": "BlockBlob"}
            )
            response = connection.getresponse()
            content = response.read()
        assert response.status < 300, content
        return content


def sas_token(permissions: str) -> str:
    """A shared access signature for the Azure account."""
    fields = {
        "sp": permissions,
        "ss": "b",
        "srt": "sco",
        "st": "",
        "se": "2999-01-01T00:00:00Z",
        "sip": "",
        "spr": "",
        "sv": "2019-12-12",
    }
    signed = "\n".join([ACCOUNT, *fields.values(), ""]).encode()
    fields["sig"] = base64.b64encode(hmac.digest(base64.b64decode(ACCOUNT_KEY), signed, "sha256")).decode()
    return urlencode({name: value for name, value in fields.items() if value})
