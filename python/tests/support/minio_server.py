"""The settings of a MinIO server that a test starts, and of its clients."""

from __future__ import annotations

from pathlib import Path

_USER, _PASSWORD = "covey-test", "covey-test-secret"


def command(directory: Path, address: str) -> str:
    """Starts the server, without its console or update check."""
    settings = f"MINIO_ROOT_USER={_USER} MINIO_ROOT_PASSWORD={_PASSWORD} MINIO_BROWSER=off MINIO_UPDATE=off"
    return (
        f"env {settings} minio server {directory}/objects --certs-dir {directory}/certs --address {address}"
    )


def aws_environment(url: str) -> dict[str, str]:
    """The variables with which Covey reaches the server."""
    return {
        "AWS_ENDPOINT_URL": url,
        "AWS_REGION": "us-east-1",
        "AWS_ACCESS_KEY_ID": _USER,
        "AWS_SECRET_ACCESS_KEY": _PASSWORD,
        "AWS_EC2_METADATA_DISABLED": "true",
    } | ({"AWS_ALLOW_HTTP": "true"} if url.startswith("http://") else {})


def mc_environment(directory: Path, url: str) -> dict[str, str]:
    """The variables with which MinIO's client knows the server as `store`."""
    return {"MC_CONFIG_DIR": f"{directory}/mc", "MC_HOST_store": url.replace("//", f"//{_USER}:{_PASSWORD}@")}
