"""Single sign-on with the documents and tokens of Kubernetes, Auth0, Entra ID and Cognito."""

from __future__ import annotations

import json
import socket
import subprocess
import urllib.error
import urllib.request
from collections.abc import Iterator
from dataclasses import dataclass
from pathlib import Path
from typing import Any
from urllib.parse import parse_qsl, urlsplit

import pytest
from support.launcher import output, run, running
from support.scenarios.single_sign_on import call, make_due, secure
from support.scripted_provider import Claims, Provider

from covey.node import find_binary

ENTRA_V1 = "https://sts.windows.net/tenant-1/"
SERVICE_PRINCIPAL: Claims = {"iss": ENTRA_V1, "aud": "api://covey", "ver": "1.0"}
MACHINE: Claims = {"aud": ..., "client_id": "scorer", "token_use": "access"}
PROFILE: Claims = {
    "updated_at": "2026-01-02T03:04:05.678Z",
    "email_verified": "true",
    "address": "",
    "amr": "pwd",
}
ACCEPTED: list[tuple[str, Claims]] = [
    ("k8s", {"aud": ["covey"]}),
    ("auth0", PROFILE),
    ("auth0", {"aud": ["https://covey.example.org", "userinfo"]}),
    ("entra", {}),
    ("entra", SERVICE_PRINCIPAL),
    ("cognito", {"token_use": "id"}),
    ("cognito", MACHINE),
]


@dataclass
class Scenario:
    endpoint: str
    providers: dict[str, Provider]

    def rejection(self, token: str) -> str:
        status, reply = call(self.endpoint, "Access/WhoAmI", token)
        assert status == 401, reply
        return str(reply["message"])

    def web_login(self, claims: Claims) -> tuple[int, dict[str, Any]]:
        provider = self.providers["auth0"]
        request = {"issuer": provider.issuer, "redirectUri": f"http://{self.endpoint}/"}
        _, started = call(self.endpoint, "Access/StartLogin", **request)
        provider.login, provider.id_claims = dict(parse_qsl(urlsplit(started["url"]).query)), claims
        request |= {"code": "code-1", "nonce": started["nonce"], "verifier": started["verifier"]}
        return call(self.endpoint, "Access/FinishLogin", **request)


@pytest.fixture(scope="module")
def cluster(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Scenario]:
    providers = {
        "k8s": Provider("", keys_type="application/jwk-set+json"),
        "auth0": Provider("/", "authorization", "token", "device_authorization"),
        "entra": Provider("/tenant-1/v2.0"),
        "cognito": Provider("/pool-1", "authorization", "token"),
    }
    settings: dict[str, dict[str, object]] = {
        "k8s": {"audience": "covey"},
        "auth0": {"client-id": "covey", "extra-audiences": ["https://covey.example.org"]},
        "entra": {"audience": "covey", "extra-issuers": [ENTRA_V1], "extra-audiences": ["api://covey"]},
        "cognito": {"client-id": "covey", "access-token-clients": ["scorer"], "scopes": ["openid"]},
    }
    issuers = [
        {"issuer": it.issuer, "name": name, "prefix": f"{name}:", **settings[name]}
        for name, it in providers.items()
    ]
    directory = tmp_path_factory.mktemp("formats")
    try:
        with running(directory / "node", "--oidc-issuers", json.dumps(issuers)) as node:
            secure(node.endpoint)
            yield Scenario(node.endpoint, providers)
    finally:
        for provider in providers.values():
            provider.shutdown()
            provider.server_close()


@pytest.fixture(autouse=True)
def contexts(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Path:
    monkeypatch.setenv("COVEY_CONTEXTS", str(tmp_path / "contexts.json"))
    return tmp_path / "contexts.json"


@pytest.mark.parametrize(("name", "claims"), ACCEPTED)
def test_a_token_is_accepted_only_if_every_check_passes(cluster: Scenario, name: str, claims: Claims) -> None:
    provider = cluster.providers[name]
    token = provider.token(claims)
    assert call(cluster.endpoint, "Access/WhoAmI", token)[1].get("name") == f"{name}:user-1"
    faults: list[tuple[Claims, str]] = [
        ({"exp": 1_000}, "expired"),
        ({"exp": ...}, "`exp`"),
        ({"nbf": 2**33}, "not valid yet"),
        ({"iss": "https://sts.windows.net/tenant-2/"}, "is not from"),
        ({"aud": "other"}, "is not for"),
        ({"aud": []}, "is not for"),
        ({"aud": None}, "`aud`"),
        ({"aud": [1]}, "`aud`"),
    ]
    for fault, reason in faults:
        assert reason in cluster.rejection(provider.token(claims | fault)), fault
    changed = provider.token(claims | {"sub": "user-2"}).rpartition(".")[0]
    assert "has signed it" in cluster.rejection(f"{changed}.{token.rpartition('.')[2]}")


def test_further_tokens_are_accepted_only_where_they_are_configured(cluster: Scenario) -> None:
    cognito, auth0 = cluster.providers["cognito"], cluster.providers["auth0"]
    assert "access-token-clients" in cluster.rejection(cognito.token(MACHINE | {"client_id": "other"}))
    assert "`aud`" in cluster.rejection(cognito.token(MACHINE | {"token_use": "id"}))
    assert "`aud`" in cluster.rejection(auth0.token(MACHINE))
    assert "is not for" in cluster.rejection(auth0.token({"aud": "api://covey"}))


def test_two_providers_cannot_share_an_issuer(cluster: Scenario, tmp_path: Path) -> None:
    first, second = cluster.providers["k8s"].issuer, cluster.providers["entra"].issuer
    issuers = [
        {"issuer": first, "audience": "covey", "extra-issuers": [second]},
        {"issuer": second, "audience": "covey", "prefix": "entra:"},
    ]
    result = run("start", "--data-dir", tmp_path / "node", "--oidc-issuers", json.dumps(issuers), code=None)
    assert f"`{second}` also belongs to `{first}`" in result.stderr


def test_login_and_refresh_ignore_the_types_of_unused_claims(cluster: Scenario, contexts: Path) -> None:
    provider = cluster.providers["auth0"]
    provider.id_claims = PROFILE
    assert (
        output("login", "--issuer=auth0", f"--endpoint=http://{cluster.endpoint}")["name"] == "auth0:user-1"
    )
    provider.id_claims = PROFILE | {"sub": "refreshed"}
    make_due(contexts)
    assert output("auth", "whoami")["name"] == "auth0:refreshed"
    _, tokens = cluster.web_login(PROFILE)
    assert output("auth", "whoami", "--token", tokens["token"])["name"] == "auth0:user-1"


@pytest.mark.parametrize("claim", ["iss", "aud", "exp", "nonce"])
@pytest.mark.parametrize("value", ["other", 1_000, ...])
def test_a_web_login_names_the_invalid_claim(cluster: Scenario, claim: str, value: object) -> None:
    status, reply = cluster.web_login({claim: value})
    assert status == 401
    assert f"its ID token is invalid: its claim `{claim}`" in reply["message"]


@pytest.mark.parametrize("confirms", [True, False])
def test_without_a_device_grant_the_login_returns_to_a_local_port(
    cluster: Scenario, contexts: Path, confirms: bool
) -> None:
    command = [
        find_binary(),
        "login",
        "--issuer=cognito",
        "--redirect-port=0",
        f"--endpoint=http://{cluster.endpoint}",
    ]
    browser = urllib.request.build_opener(urllib.request.ProxyHandler({}))
    with subprocess.Popen(command, stderr=subprocess.PIPE, text=True) as login:
        try:
            assert login.stderr
            url = login.stderr.readline().split()[1]
            query = dict(parse_qsl(urlsplit(url).query))
            redirect = query["redirect_uri"]
            # Neither an idle connection nor the redirect of another login ends this one.
            with socket.create_connection(("127.0.0.1", urlsplit(redirect).port or 0)):
                with pytest.raises(urllib.error.HTTPError, match="404") as other:
                    browser.open(f"{redirect}?code=code-0&state=earlier")
                other.value.close()
                browser.open(
                    url if confirms else f"{redirect}?error=access_denied&state={query['state']}"
                ).close()
                _, errors = login.communicate(timeout=60)
        finally:
            login.kill()
    if confirms:
        assert login.returncode == 0, errors
        assert output("auth", "whoami")["name"] == "cognito:user-1"
    else:
        assert "access_denied" in errors
        assert not contexts.exists()
