"""Explicit credentials replace those that `covey login` has saved."""

from __future__ import annotations

import asyncio
import contextlib
import json
import shutil
import ssl
import threading
from collections.abc import Iterator
from dataclasses import dataclass
from pathlib import Path
from typing import Any

import pytest
from support.launcher import create_certificates, output, run, running, tls_options, wait_until

import covey

ENTITY = covey.Entity(name="card", join_keys={"card": "string"})


@dataclass
class Scenario:
    """A TLS node, and the credentials of `root` and of users who may not define an entity."""

    endpoint: str
    ca: Path
    users: dict[str, dict[str, Any]]

    def log_in(self, context: str, credentials: dict[str, Any]) -> None:
        output("login", context, f"--endpoint={self.endpoint}", f"--ca={self.ca}", *flags(credentials))


def flags(settings: dict[str, Any]) -> list[str]:
    return [f"--{name}={value}" for name, value in settings.items()]


def assert_acts_as(user: str, settings: dict[str, Any]) -> None:
    async def apply() -> None:
        async with await covey.connect_async(**settings) as client:
            await client.apply(ENTITY)

    assert output("auth", "whoami", *flags(settings))["name"] == user
    with pytest.raises(covey.PermissionDeniedError, match=user), covey.connect(**settings) as client:
        client.apply(ENTITY)
    with pytest.raises(covey.PermissionDeniedError, match=user):
        asyncio.run(apply())


@pytest.fixture(scope="module")
def cluster(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Scenario]:
    directory = tmp_path_factory.mktemp("credentials")
    files = create_certificates(directory, "saved-cert", "given-cert")
    with running(directory / "node", *tls_options(files)) as node:
        cluster = Scenario(f"https://{node.endpoint}", files / "ca.crt", {})
        target = flags({"endpoint": cluster.endpoint, "ca": cluster.ca})
        for name in ("saved-cert", "given-cert"):
            cluster.users[name] = {"cert": files / f"{name}.crt", "key": files / f"{name}.key"}
        for name in ("saved-token", "given-token"):
            cluster.users[name] = {
                "token": output("token", "create", name, "--role=viewer", *target)["token"]
            }
        root = output("token", "create", "root", "--role=admin", *target)["token"]
        run("auth", "enable", "--token", root, *target)
        cluster.users["root"] = {"token": root}
        yield cluster


@pytest.fixture
def proxied(cluster: Scenario) -> Iterator[Scenario]:
    """The cluster behind a proxy that requires a client certificate, and presents none to the node."""
    front, back = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER), ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)
    front.load_cert_chain(cluster.ca.with_name("n1.crt"), cluster.ca.with_name("n1.key"))
    for context in (front, back):
        context.verify_mode = ssl.CERT_REQUIRED
        context.load_verify_locations(cluster.ca)
        context.set_alpn_protocols(["h2"])

    async def copy(reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        with contextlib.suppress(OSError):
            while data := await reader.read(65_536):
                writer.write(data)
        writer.transport.abort()

    async def relay(reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        port = int(cluster.endpoint.rpartition(":")[2])
        responses, requests = await asyncio.open_connection("127.0.0.1", port, ssl=back)
        await asyncio.gather(copy(reader, requests), copy(responses, writer))

    with contextlib.closing(asyncio.new_event_loop()) as loop:
        server = loop.run_until_complete(asyncio.start_server(relay, "127.0.0.1", 0, ssl=front))
        thread = threading.Thread(target=loop.run_forever, daemon=True)
        thread.start()
        yield Scenario(f"https://127.0.0.1:{server.sockets[0].getsockname()[1]}", cluster.ca, cluster.users)
        loop.call_soon_threadsafe(loop.stop)
        thread.join()
        server.close()
        if relays := asyncio.all_tasks(loop):
            loop.run_until_complete(asyncio.wait(relays, timeout=30))


@pytest.fixture(autouse=True)
def _own_contexts(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setenv("COVEY_CONTEXTS", str(tmp_path / "contexts.json"))


@pytest.mark.parametrize("saved", ["saved-cert", "saved-token"])
@pytest.mark.parametrize("given", ["given-cert", "given-token"])
def test_explicit_credentials_win(
    cluster: Scenario, monkeypatch: pytest.MonkeyPatch, saved: str, given: str
) -> None:
    cluster.log_in("prod", cluster.users[saved])
    assert_acts_as(saved, {})
    assert_acts_as(given, cluster.users[given])
    for name, value in cluster.users[given].items():
        monkeypatch.setenv(f"COVEY_{name.upper()}", str(value))
    assert_acts_as(given, {"context": "prod"})


def test_a_token_does_not_need_the_saved_certificate(cluster: Scenario, tmp_path: Path) -> None:
    copies = {name: shutil.copy(path, tmp_path) for name, path in cluster.users["saved-cert"].items()}
    cluster.log_in("prod", copies)
    Path(copies["cert"]).unlink()
    assert_acts_as("given-token", cluster.users["given-token"])


def test_a_token_ignores_an_expired_saved_certificate(cluster: Scenario, tmp_path: Path) -> None:
    copies = {name: shutil.copy(path, tmp_path) for name, path in cluster.users["saved-cert"].items()}
    cluster.log_in("prod", copies)
    run("cert", "create-client", "brief", "--life=1s", f"--dir={cluster.ca.parent}")
    for copy in copies.values():
        shutil.copy(cluster.ca.with_name(f"brief{Path(copy).suffix}"), copy)
    wait_until(lambda: run("auth", "whoami", code=None).returncode != 0)
    assert_acts_as("given-token", cluster.users["given-token"])


def test_a_token_passes_a_proxy_with_the_saved_certificate(proxied: Scenario) -> None:
    given = proxied.users["given-token"]
    options = flags({"endpoint": proxied.endpoint, "ca": proxied.ca} | given)
    assert run("auth", "whoami", *options, code=None).returncode
    proxied.log_in("prod", proxied.users["saved-cert"] | proxied.users["saved-token"])
    assert_acts_as("given-token", given)
    run("login", "prod", stdin=given["token"].encode())
    assert_acts_as("given-token", {})


@pytest.mark.parametrize("saved", ["saved-cert", "saved-token"])
def test_an_empty_token_does_not_fall_back_to_a_saved_login(
    cluster: Scenario, monkeypatch: pytest.MonkeyPatch, saved: str
) -> None:
    cluster.log_in("prod", cluster.users[saved])
    with pytest.raises(covey.UnauthenticatedError), covey.connect(token="") as client:
        client.apply(ENTITY)
    monkeypatch.setenv("COVEY_TOKEN", "")
    run("auth", "whoami", code=1)
    with pytest.raises(covey.UnauthenticatedError), covey.connect() as client:
        client.apply(ENTITY)


@pytest.mark.parametrize("saved", ["saved-cert", "saved-token"])
def test_an_empty_token_works_without_authentication(cluster: Scenario, saved: str) -> None:
    cluster.log_in("prod", cluster.users[saved])
    root = flags(cluster.users["root"])
    run("auth", "disable", *root)
    try:
        with covey.connect(token="") as client:
            assert len(client.list("entity")) == 0
    finally:
        run("auth", "enable", *root)


def test_a_malformed_token_does_not_fall_back_to_a_certificate(cluster: Scenario) -> None:
    cluster.log_in("prod", cluster.users["saved-cert"])
    for certificate in ([], flags(cluster.users["given-cert"])):
        run("auth", "whoami", "--token=two\nlines", *certificate, code=1)
    with_newline = cluster.users["given-token"]["token"] + "\n"
    assert output("auth", "whoami", "--token", with_newline)["name"] == "given-token"


def test_a_piped_token_wins_over_a_saved_certificate(cluster: Scenario) -> None:
    cluster.log_in("prod", cluster.users["saved-cert"])
    for piped, user in (("", "saved-cert"), (cluster.users["given-token"]["token"], "given-token")):
        result = run("login", "prod", "--output=json", stdin=piped.encode())
        assert json.loads(result.stdout)["name"] == user
        assert_acts_as(user, {})


def test_the_selected_context_wins_over_others_of_its_endpoint(cluster: Scenario) -> None:
    cluster.log_in("first", cluster.users["saved-token"])
    cluster.log_in("second", cluster.users["given-cert"])
    assert_acts_as("given-cert", {"endpoint": cluster.endpoint})


def test_a_binding_by_another_team_keeps_the_implicit_project(cluster: Scenario) -> None:
    cluster.log_in("prod", cluster.users["root"])
    files = cluster.ca.parent
    with covey.connect() as root:
        root.apply(covey.Project(name="risk"), covey.Project(name="ads"))
        root.apply(covey.RoleBinding(name="risk", role="engineer", project="risk", subjects=["user:member"]))
    with covey.connect(
        token=output("token", "create", "lead", "--role=admin", "--project=ads")["token"]
    ) as lead:
        subjects = ["user:member", "group:staff"]
        lead.apply(covey.RoleBinding(name="guests", role="engineer", project="ads", subjects=subjects))
    for user, project in (("member", "risk"), ("guest", "ads")):
        run("cert", "create-client", user, "--group=staff", f"--dir={files}")
        with covey.connect(cert=files / f"{user}.crt", key=files / f"{user}.key") as client:
            client.apply(covey.Entity(name=user, join_keys={"id": "string"}))
        with covey.connect(project=project) as root:
            assert root.list("entity")["name"].to_pylist() == [user]
