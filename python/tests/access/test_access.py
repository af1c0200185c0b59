"""Omitted settings come from the environment, then from the contexts of `covey login`."""

from __future__ import annotations

import json
from pathlib import Path
from typing import Any

import pytest

from covey import InvalidError
from covey.transport.access import access


@pytest.fixture
def contexts(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Path:
    path = tmp_path / "contexts.json"
    prod = {"endpoint": "https://10.0.0.1:7400", "token": "covey_1", "ca": "/etc/covey/ca.crt"}
    config = {"current": "prod", "contexts": {"prod": prod, "laptop": {"endpoint": "http://127.0.0.1:7400"}}}
    path.write_text(json.dumps(config))
    path.chmod(0o600)
    monkeypatch.setenv("COVEY_CONTEXTS", str(path))
    return path


def test_the_current_context_is_the_default(contexts: Path) -> None:
    settings = access()
    assert (settings.endpoints, settings.token) == (("https://10.0.0.1:7400",), "covey_1")
    assert settings.ca == Path("/etc/covey/ca.crt")
    assert access(context="laptop").token is None
    assert "covey_1" not in repr(settings)
    assert contexts.exists()


def test_a_token_goes_to_its_own_endpoint_only(contexts: Path) -> None:
    assert access("10.0.0.1:7400").token == "covey_1"
    assert access("10.0.0.2:7400").token is None
    assert access("10.0.0.2:7400", context="prod").token is None
    assert contexts.exists()


def test_arguments_override_environment_variables(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setenv("COVEY_ENDPOINT", "http://10.0.0.3:7410")
    monkeypatch.setenv("COVEY_TOKEN", "covey_2")
    monkeypatch.setenv("COVEY_TIMEOUT", "90s")
    settings = access()
    assert (settings.endpoints, settings.token, settings.timeout) == (
        ("http://10.0.0.3:7410",),
        "covey_2",
        90.0,
    )
    settings = access("host", token="covey_3", timeout=5)
    assert (settings.endpoints, settings.token, settings.timeout) == (("http://host:7400",), "covey_3", 5.0)


def test_contexts_that_others_can_read_are_not_used(contexts: Path) -> None:
    contexts.chmod(0o640)
    with pytest.raises(InvalidError, match="chmod 600"):
        access()


@pytest.mark.parametrize(
    ("arguments", "expected"),
    [
        ({"endpoint": "http://"}, "http://"),
        ({"endpoint": "host:port"}, "host:port"),
        ({"endpoint": "ftp://host"}, "ftp://host"),
        ({"endpoint": "https://host"}, "TLS"),
        ({"cert": "a.crt", "ca": "ca.crt"}, "`cert` and `key`"),
        ({"cert": "a.crt", "key": "a.key"}, "`ca`"),
        ({"timeout": "soon"}, "`soon`"),
        ({"timeout": -1}, "-1"),
        ({"context": "test"}, "`test`"),
    ],
)
def test_invalid_values_are_rejected_by_name(arguments: dict[str, Any], expected: str) -> None:
    with pytest.raises(InvalidError) as rejected:
        access(**arguments)
    assert expected in rejected.value.reason
