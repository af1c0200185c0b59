"""Uploads of an earlier release are kept until the operator releases them."""

from __future__ import annotations

import hashlib
import json
from pathlib import Path

import pytest
from support.launcher import cli, run, wait_until
from support.releases import unpack_binary
from support.scenarios.single_sign_on import call

import covey
from covey import node
from covey.registry import artifacts
from covey.wire import registry_pb2 as registry


def upload(client: covey.Client, content: bytes) -> registry.Artifact:
    return client._connection.run(artifacts.upload("notes.txt", content))  # noqa: SLF001 (no public method)


def download(client: covey.Client, file: registry.Artifact) -> bytes:
    return client._connection.run(artifacts.download(file))  # noqa: SLF001 (no public method)


def held(client: covey.Client, *options: str) -> dict[str, int]:
    return {row["sha256"]: row["bytes"] for row in cli(client, "upgrade", "uploads", *options)}


def sizes(*contents: bytes) -> dict[str, int]:
    return {hashlib.sha256(content).hexdigest(): len(content) for content in contents}


def notices(client: covey.Client) -> list[str]:
    findings = cli(client, "doctor")
    return [each["severity"] for each in findings if each["topic"] == "uploads"]


def attach(client: covey.Client, file: registry.Artifact) -> tuple[int, str]:
    assert client.node
    _, created = call(client.node.endpoint, "Tracking/CreateRun", experiment="Default")
    content = {"name": file.name, "bytes": file.bytes, "sha256": file.sha256, "chunks": list(file.chunks)}
    status, reply = call(
        client.node.endpoint,
        "Tracking/PutRunFile",
        experiment="Default",
        run=created["id"],
        path=file.name,
        content=content,
    )
    return status, reply.get("message", "")


@pytest.mark.full
@pytest.mark.parametrize("release", ["338050b", "b8b6233"])
def test_earlier_uploads_are_held_until_they_are_released(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, release: str
) -> None:
    current, earlier = node.find_binary(), str(unpack_binary(release, tmp_path))

    def start(binary: str) -> covey.Client:
        monkeypatch.setenv("COVEY_BINARY", binary)
        return covey.start(tmp_path / "node")

    with start(earlier) as client:
        upload(client, b"unwanted")
        wanted = upload(client, b"wanted")
    with start(current) as client:
        wait_until(lambda: notices(client) == ["notice"])
        assert "covey upgrade uploads" in run("upgrade", "status", on=client, code=None).stderr
        assert held(client) == sizes(b"unwanted", b"wanted")
        assert attach(client, wanted) == (200, "")
        assert held(client, "--release") == sizes(b"unwanted")
    with start(earlier) as client:
        upload(client, b"after a rollback")
    with start(current) as client:
        cli(client, "upgrade", "finalize")
        assert held(client) == sizes(b"after a rollback")
        upload(client, b"after the upgrade")
    with start(current) as client:
        assert held(client, "--release") == sizes(b"after a rollback")
        assert (held(client), notices(client)) == ({}, [])
        wait_until(lambda: "release held uploads" in run("audit", "list", on=client, code=None).stdout)


def test_a_new_cluster_holds_nothing_and_reports_a_collected_file(tmp_path: Path) -> None:
    ledger = tmp_path / "node" / "garbage.json"
    with covey.start(tmp_path / "node") as client:
        wait_until(ledger.exists)
        file = upload(client, b"unused")
        assert held(client) == {}
    # The state after a collection, which takes at least five minutes. Unit tests cover that step.
    (tmp_path / "node" / "artifacts" / file.sha256[:2] / file.sha256).unlink()
    ledger.write_text(json.dumps(json.loads(ledger.read_text()) | {"collected": [file.sha256]}))
    with covey.start(tmp_path / "node") as client:
        with pytest.raises(covey.UnavailableError, match=r"it was garbage-collected.*\nnext: attach"):
            download(client, file)
        assert "it was garbage-collected" in attach(client, file)[1]
        assert download(client, upload(client, b"unused")) == b"unused"
