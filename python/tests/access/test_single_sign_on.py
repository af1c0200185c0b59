"""Single sign-on of nodes, the CLI, the Python client and the web UI, against npm's `oidc-provider`."""

from __future__ import annotations

import base64
import json
import re
import subprocess
import time
import urllib.error
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack
from dataclasses import dataclass
from pathlib import Path
from typing import Any

import pytest
from support import identity_provider
from support.browser import Browser, needs_chromium, poll
from support.identity_provider import Issuer, needs_node
from support.launcher import create_certificates, output, run, running
from support.scenarios.single_sign_on import call, make_due, secure

import covey
from covey.node import find_binary
from covey.transport.access import access

pytestmark = needs_node

RISK = {"realm_access": {"roles": ["risk"]}}


@dataclass
class Scenario:
    """A node that trusts two providers, and whose groups `risk` and `partner:guests` are viewers."""

    endpoint: str
    staff: Issuer
    partner: Issuer
    ca: Path
    options: list[str]


@pytest.fixture(scope="module")
def cluster(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Scenario]:
    directory = tmp_path_factory.mktemp("sso")
    files = create_certificates(directory)
    ca, certificate, key = (files / name for name in ("ca.crt", "n1.crt", "n1.key"))
    with identity_provider.running(ca, certificate, key) as (staff, partner):
        guests = {
            "issuer": partner.url,
            "name": "partner",
            "client-id": "covey",
            "prefix": "partner:",
            "user-claim": "email",
            "group-claims": ["roles", "kubernetes.io.namespace"],
        }
        config = directory / "node.yaml"
        config.write_text(f"oidc-issuers:\n  - {json.dumps(guests)}\n")
        options = ["--config", str(config), "--jwt-issuer", staff.url, "--jwt-keys-ca", str(ca)]
        options += ["--jwt-audience", "covey-api", "--jwt-client-id", "covey"]
        options += ["--jwt-group-claim", "realm_access.roles", "--jwt-group-claim", "groups"]
        with running(directory / "node", *options) as node:
            secure(node.endpoint)
            yield Scenario(node.endpoint, staff, partner, ca, options)


@pytest.fixture
def contexts(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Path:
    monkeypatch.setenv("COVEY_CONTEXTS", str(tmp_path / "contexts.json"))
    return tmp_path / "contexts.json"


def log_in(cluster: Scenario, issuer: Issuer, *options: str, decision: str = "confirm") -> tuple[int, str]:
    """Runs `covey login`, and responds to its code. Returns its exit code and output."""
    command = [find_binary(), "login", "--endpoint", f"http://{cluster.endpoint}", *options]
    with subprocess.Popen(
        command, stdin=subprocess.DEVNULL, stdout=subprocess.PIPE, stderr=subprocess.STDOUT, text=True
    ) as process:
        assert process.stdout
        try:
            prompt = process.stdout.readline()
            code = re.search(r"confirm the code (\S+)", prompt)
            assert code, prompt
            assert issuer.url in prompt
            issuer.confirm(code[1], decision)
            return process.wait(30), process.stdout.read()
        finally:
            process.kill()


def saved_session(contexts: Path) -> dict[str, Any]:
    return dict(json.loads(contexts.read_text())["contexts"]["default"]["session"])


def test_two_discovered_issuers_have_their_own_claims_and_names(cluster: Scenario) -> None:
    ada = cluster.staff.token("ada", {"realm_access": {"roles": ["risk", "partner:guests"]}})
    _, identity = call(cluster.endpoint, "Access/WhoAmI", ada)
    assert (identity["name"], identity["groups"]) == ("ada", ["risk"])
    assert call(cluster.endpoint, "Cluster/GetStatus", ada)[0] == 200

    claims = {"email": "ada", "roles": ["risk"], "kubernetes.io": {"namespace": "ml"}}
    namesake = cluster.partner.token("0815", claims)
    _, identity = call(cluster.endpoint, "Access/WhoAmI", namesake)
    assert (identity["name"], identity["groups"]) == ("partner:ada", ["partner:ml", "partner:risk"])
    assert call(cluster.endpoint, "Cluster/GetStatus", namesake)[0] == 403
    assert call(cluster.endpoint, "Access/WhoAmI", cluster.staff.token("partner:ada", {}))[0] == 401


def test_no_request_fails_when_keys_rotate_twice_in_a_row(cluster: Scenario) -> None:
    first = cluster.partner.token("bo", {"email": "bo"})
    assert call(cluster.endpoint, "Access/WhoAmI", first)[0] == 200
    before = cluster.partner.control()["jwks"]
    for _ in range(2):
        cluster.partner.control(rotate=True)
        tokens = [cluster.partner.token("bo", {"email": "bo"}), first] * 8
        with ThreadPoolExecutor(len(tokens)) as pool:
            statuses = pool.map(lambda token: call(cluster.endpoint, "Access/WhoAmI", token)[0], tokens)
            assert set(statuses) == {200}
    # A request that arrives during a fetch may cause one more.
    assert 2 <= cluster.partner.control()["jwks"] - before <= 4


def test_a_large_token_works_in_every_protocol(cluster: Scenario) -> None:
    groups = [f"{number:036}" for number in range(800)]
    token = cluster.staff.token("cy", {"groups": [*groups, "risk"]})
    assert len(token) > 40_000
    assert len(call(cluster.endpoint, "Access/WhoAmI", token)[1]["groups"]) == 801
    target = ("--endpoint", f"http://{cluster.endpoint}", "--token", token)
    assert output("auth", "whoami", *target)["name"] == "cy"
    covey.connect(cluster.endpoint, token=token).close()
    status, reply = call(cluster.endpoint, "Access/WhoAmI", token + "A" * 10_000)
    assert (status, "at most 49152" in reply["message"]) == (401, True), reply


def test_errors_name_group_overage_and_unsupported_algorithms(cluster: Scenario) -> None:
    token = cluster.staff.token("di", {"_claim_names": {"groups": "src1"}})
    status, reply = call(cluster.endpoint, "Cluster/GetStatus", token)
    assert (status, "group overage" in reply["message"]) == (403, True), reply
    header = base64.urlsafe_b64encode(b'{"alg":"ES512"}').decode().rstrip("=")
    status, reply = call(cluster.endpoint, "Access/WhoAmI", f"{header}.{token.partition('.')[2]}")
    assert (status, "`ES512` is not supported" in reply["message"]) == (401, True), reply


def test_a_device_login_is_refreshed_once_by_concurrent_commands(cluster: Scenario, contexts: Path) -> None:
    ambiguous = run("login", "--endpoint", f"http://{cluster.endpoint}", code=2)
    assert "`partner`" in ambiguous.stderr
    cluster.staff.control(account="ada", claims=RISK)
    code, text = log_in(cluster, cluster.staff, "--issuer", cluster.staff.url, "--issuer-ca", str(cluster.ca))
    assert code == 0, text
    assert contexts.stat().st_mode & 0o777 == 0o600

    make_due(contexts)
    old, before = saved_session(contexts), cluster.staff.control().get("refresh", 0)
    with ThreadPoolExecutor(4) as pool:
        assert list(pool.map(lambda _: output("auth", "whoami")["name"], range(4))) == ["ada"] * 4
    assert cluster.staff.control()["refresh"] == before + 1
    session = saved_session(contexts)
    assert session["refresh_token"] != old["refresh_token"]
    assert output("auth", "print-token")["token"] == session["token"]

    # Another name for the same node is another endpoint.
    other = cluster.endpoint.replace("127.0.0.1", "localhost")
    assert "no token is saved" in run("auth", "print-token", on=f"http://{other}", code=None).stderr
    assert access(cluster.endpoint).bearer() == session["token"]
    assert access(other, context="default").bearer() is None
    assert access([cluster.endpoint, other]).bearer() is None

    output("logout")
    assert session["refresh_token"] not in contexts.read_text()
    assert "covey login" in run("status", code=None).stderr
    with pytest.raises(urllib.error.HTTPError, match="400"):
        cluster.staff.post("token", grant_type="refresh_token", refresh_token=session["refresh_token"])


def test_a_declined_device_login_saves_nothing(cluster: Scenario, contexts: Path) -> None:
    code, text = log_in(cluster, cluster.partner, "--issuer", "partner", decision="abort")
    assert (code, "access_denied" in text) == (1, True), text
    assert not contexts.exists()


def test_a_python_client_outlives_its_first_token(cluster: Scenario, contexts: Path) -> None:
    cluster.partner.control(account="eve", claims={"email": "eve", "roles": ["guests"]}, lifetime=2)
    try:
        code, text = log_in(cluster, cluster.partner, "--issuer", "partner")
        assert code == 0, text
        with covey.connect() as client:
            first, deadline = saved_session(contexts), time.monotonic() + 30
            while saved_session(contexts)["token"] == first["token"]:
                assert time.monotonic() < deadline, "the token is not refreshed"
                client.list("model")
            client.list("model")
            output("logout")
            with pytest.raises(covey.UnauthenticatedError, match="has ended"):  # noqa: PT012 (polls)
                while time.monotonic() < deadline:
                    client.list("model")
    finally:
        cluster.partner.control(lifetime=600)


def test_a_node_starts_without_its_provider_and_finishes_another_nodes_login(
    cluster: Scenario, tmp_path: Path
) -> None:
    token = cluster.staff.token("ada", RISK)
    cluster.staff.control(isDown=True)
    with ExitStack() as stack:
        stack.callback(cluster.staff.control, isDown=False)
        second = stack.enter_context(running(tmp_path / "node", *cluster.options))
        secure(second.endpoint)
        assert call(second.endpoint, "Access/WhoAmI", token)[0] == 503
        cluster.staff.control(isDown=False)
        assert call(second.endpoint, "Access/WhoAmI", token)[0] == 200

        def finish(**changes: str) -> tuple[int, dict[str, Any]]:
            request = {"issuer": cluster.staff.url, "redirectUri": f"http://{cluster.endpoint}/"}
            _, started = call(cluster.endpoint, "Access/StartLogin", "", **request)
            redirect = cluster.staff.authorize(started["url"])
            assert redirect["state"] == started["state"]
            request |= {"code": redirect["code"], "nonce": started["nonce"], "verifier": started["verifier"]}
            return call(second.endpoint, "Access/FinishLogin", "", **(request | changes))

        assert call(cluster.endpoint, "Access/WhoAmI", finish()[1]["token"])[1]["name"] == "ada"
        assert "nonce" in finish(nonce="other")[1]["message"]
        assert "invalid_grant" in finish(verifier="a" * 43)[1]["message"]
        assert finish(issuer=f"{cluster.staff.url}/other")[0] == 404


@needs_chromium
def test_the_web_ui_signs_in_refreshes_and_signs_out(cluster: Scenario, tmp_path: Path) -> None:
    cluster.partner.control(account="fay", claims={"email": "fay", "roles": ["guests"]})
    page, address = Browser(tmp_path / "browser"), f"http://{cluster.endpoint}/"
    session = "JSON.parse(sessionStorage.getItem('covey-session'))"

    def click(label: str) -> None:
        buttons = "[...document.querySelectorAll('button')]"
        page.run(f"{buttons}.find((it) => it.textContent === {json.dumps(label)}).click()")

    def user() -> str | None:
        footer = str(page.run("document.querySelector('#side footer')?.innerText ?? ''"))
        return footer if "partner:fay" in footer else None

    try:
        page.open(f"{address}?code=other&state=other", "not started in this tab")
        page.open(f"{address}#/models", "Continue with partner")
        redeemed = cluster.partner.control().get("token", 0)
        click("Continue with partner")
        # Scripts may fail while the tab navigates.
        poll(lambda: "" if cluster.partner.control().get("token", 0) > redeemed else None, "the redirect")
        assert "Sign out" in poll(user, "the user")
        assert page.run("location.href") == f"{address}#/models"

        old = page.run(session)
        page.run(f"sessionStorage.setItem('covey-session', JSON.stringify({{...{session}, renewAt: 0}}))")
        before = cluster.partner.control()
        page.run(
            "import('./page/api.js').then(({ call }) => Promise.all([1, 2].map(() => call('Access/WhoAmI'))))"
        )
        assert cluster.partner.control()["refresh"] == before.get("refresh", 0) + 1
        assert page.run(session)["refreshToken"] != old["refreshToken"]

        click("Sign out")
        page.wait_for("Continue with partner")
        assert page.run(session) is None
        revoked = before.get("revocation", 0)
        poll(lambda: "" if cluster.partner.control().get("revocation", 0) > revoked else None, "revocation")
        assert not page.errors
    finally:
        page.close()
