"""Token and certificate authentication, and least-privilege permissions."""

from __future__ import annotations

import json
import urllib.error
import urllib.request
from pathlib import Path
from typing import Any

import pytest
from support.launcher import enable_auth, output, run, running, tls_options
from support.scenarios.tls import tls_node as tls_node

import covey


def test_a_tls_connection_requires_the_cluster_ca(tls_node: tuple[Path, str]) -> None:
    certificates, endpoint = tls_node
    ca, cert, key = (certificates / name for name in ("ca.crt", "alice.crt", "alice.key"))
    with covey.connect(endpoint, ca=ca, cert=cert, key=key) as client:
        assert client.apply(covey.Entity(name="card", join_keys={"card": "string"}))[0].name == "card"
    with pytest.raises(covey.UnavailableError, match=endpoint):
        covey.connect(endpoint, timeout=1)


@pytest.mark.parametrize("from_environment", [False, True])
def test_an_explicit_certificate_wins_over_a_saved_token(
    tls_node: tuple[Path, str], tmp_path: Path, monkeypatch: pytest.MonkeyPatch, from_environment: bool
) -> None:
    certificates, _ = tls_node
    ca, cert, key = (certificates / name for name in ("ca.crt", "alice.crt", "alice.key"))
    with running(tmp_path / "node", *tls_options(certificates)) as node:
        monkeypatch.setenv("COVEY_CONTEXTS", str(tmp_path / "contexts.json"))
        cluster = (f"--endpoint=https://{node.endpoint}", f"--ca={ca}")
        created = output("token", "create", "root", "--role=admin", *cluster)
        run("login", "prod", "--token", created["token"], *cluster)
        run("auth", "enable")
        assert "root" in run("auth", "whoami").stdout
        explicit: dict[str, Any] = {"cert": cert, "key": key}
        if from_environment:
            monkeypatch.setenv("COVEY_CERT", str(explicit.pop("cert")))
            monkeypatch.setenv("COVEY_KEY", str(explicit.pop("key")))
        flags = [f"--{name}={path}" for name, path in explicit.items()]
        assert "alice" in run("auth", "whoami", *flags).stdout
        with pytest.raises(covey.PermissionDeniedError, match="alice"), covey.connect(**explicit) as client:
            client.apply(covey.Entity(name="card", join_keys={"card": "string"}))


def test_a_token_has_its_roles_permissions(tmp_path: Path) -> None:
    with covey.start(tmp_path / "node") as anonymous:
        assert anonymous.node
        endpoint = anonymous.node.endpoint
        anonymous.apply(
            covey.Entity(name="card", join_keys={"card": "string"}),
            covey.FeatureView(name="cards", entity="card", columns=[covey.Column("limit", "int64")]),
            covey.FeatureService(name="cards", views=[covey.Selection("cards")]),
        )
        anonymous.push("cards", {"card": "a", "limit": 7}, event_time="2026-01-01")
        tokens = enable_auth(endpoint, shop="service")
        with pytest.raises(covey.UnauthenticatedError) as rejected:
            covey.connect(endpoint)
        assert "token" in rejected.value.next_step
        with covey.connect(endpoint, token=tokens["shop"]) as service:
            # This role cannot read definitions, so the columns are sent without a schema.
            assert service.features("cards", {"card": ["a"]})["cards__limit"].to_pylist() == [7]
            with pytest.raises(covey.PermissionDeniedError):
                service.push("cards", {"card": "a", "limit": 8}, event_time="2026-01-02")


def test_feast_clients_need_permission_to_read_pii(tmp_path: Path) -> None:
    with covey.start(tmp_path / "node") as anonymous:
        assert anonymous.node
        endpoint = anonymous.node.endpoint
        columns = [covey.Column("fare", "float64"), covey.Column("phone", "string", pii=True)]
        anonymous.apply(
            covey.Entity(name="rider", join_keys={"rider": "int64"}),
            covey.FeatureView(name="rides", entity="rider", columns=columns),
        )
        anonymous.push("rides", {"rider": 1, "fare": 2.5, "phone": "555"}, event_time="2026-01-01")
        tokens = enable_auth(endpoint, ann="scientist", shop="service")

        def read(name: str) -> list[tuple[object, str]]:
            query = {"entities": {"rider": [1]}, "features": ["rides:fare", "rides:phone"]}
            headers = {"Authorization": f"Bearer {tokens[name]}"}
            url = f"http://{endpoint}/get-online-features"
            request = urllib.request.Request(url, json.dumps(query).encode(), headers)
            with urllib.request.urlopen(request, timeout=30) as response:  # noqa: S310 (the node is ours)
                results = json.loads(response.read())["results"][1:]
            return [(vector["values"][0], vector["statuses"][0]) for vector in results]

        assert read("root") == [(2.5, "PRESENT"), ("555", "PRESENT")]
        assert read("ann") == [(2.5, "PRESENT"), (None, "INVALID")]
        with pytest.raises(urllib.error.HTTPError, match="403"):
            read("shop")


def test_a_role_or_a_view_that_ends_with_an_underscore_shows_no_personal_data(tmp_path: Path) -> None:
    with covey.start(tmp_path / "node") as anonymous:
        assert anonymous.node
        phone = [covey.Column("phone", "string", pii=True)]
        views = [covey.Selection("rides_"), covey.Selection("rides_", role="driver_")]
        anonymous.apply(
            covey.Entity(name="rider", join_keys={"rider": "int64"}),
            covey.FeatureView(name="rides_", entity="rider", columns=phone),
            covey.FeatureService(name="rides", views=views),
        )
        anonymous.push("rides_", {"rider": 1, "phone": "555"}, event_time="2026-01-01")
        tokens = enable_auth(anonymous, ann="engineer")
        for name, expected in [("root", "555"), ("ann", None)]:
            with covey.connect(anonymous.node.endpoint, token=tokens[name]) as client:
                result = client.features("rides", {"rider": [1]})
                for feature in ("rides___phone", "driver___rides___phone"):
                    assert result[feature].to_pylist() == [expected], feature
        leaking_service = covey.FeatureService(
            name="it", views=views, transformations={"n": "length(rides___phone)"}
        )
        with (
            covey.connect(anonymous.node.endpoint, token=tokens["ann"]) as ann,
            pytest.raises(covey.PermissionDeniedError, match="transformation `n`"),
        ):
            ann.apply(leaking_service)


def test_a_training_set_with_pii_is_denied_with_the_names_of_its_columns(tmp_path: Path) -> None:
    with covey.start(tmp_path / "node") as admin:
        assert admin.node
        admin.apply(
            covey.Entity(name="rider", join_keys={"rider": "int64"}),
            covey.FeatureView(
                name="rides", entity="rider", columns=[covey.Column("phone", "string", pii=True)]
            ),
            covey.FeatureView(name="trips", entity="rider", columns=[covey.Column("late", "bool")]),
            covey.FeatureService(name="rides", views=[covey.Selection("rides")]),
        )
        admin.push("rides", {"rider": 1, "phone": "555"}, event_time="2026-01-01")
        admin.push("trips", {"rider": 1, "late": True}, event_time="2026-01-02")
        spine = covey.Spine(view="trips", since="2026-01-01", until="2026-02-01")
        admin.apply(covey.Dataset(name="rides", service="rides", spine=spine, label="late"))
        tokens = enable_auth(admin, ann="scientist")
        with (
            covey.connect(admin.node.endpoint, token=tokens["ann"]) as ann,
            pytest.raises(covey.PermissionDeniedError, match="rides__phone"),
        ):
            ann.dataset("rides")
