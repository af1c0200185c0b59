"""Feast's SDK as it is, with the online store of the package and with its own client, against a node."""

from __future__ import annotations

import importlib.metadata
import json
import os
import subprocess
from pathlib import Path
from typing import Any

import environments
import pytest
from manual import Reader, commands

import covey

HERE = Path(__file__).parent
REQUIREMENTS = HERE / "feast-requirements.txt"
# Without -O, Feast takes ten seconds to build the checks of its own types; bytecode is cached.
QUICK = {"PYTHONOPTIMIZE": "1", "PYTHONDONTWRITEBYTECODE": ""}
AT = "2026-03-01 12:30:15.250000+00:00"


def wheel() -> str:
    """The file from which the package was installed."""
    told = importlib.metadata.distribution("covey").read_text("direct_url.json")
    assert told, "install the wheel by its path, as `make python-check` does"
    return str(json.loads(told)["url"])


@pytest.fixture(scope="module")
def feast_python() -> str:
    """The Python of an environment with Feast and the package, which is kept for later runs."""
    pinned = [line for line in REQUIREMENTS.read_text().splitlines() if line and not line.startswith("#")]
    # Includes the package's dependencies in addition to Feast's.
    python = environments.kept("feast", [*pinned, "grpcio"])
    subprocess.run([python, *environments.INSTALL, "--force-reinstall", "--no-deps", wheel()], check=True)
    return str(python)


def run(command: list[str], folder: Path) -> subprocess.CompletedProcess[str]:
    environment = os.environ | QUICK
    done = subprocess.run(command, cwd=folder, env=environment, capture_output=True, text=True, check=False)
    assert done.returncode == 0, done.stderr
    return done


@pytest.fixture(scope="module")
def told(feast_python: str, client: covey.Client, tmp_path_factory: pytest.TempPathFactory) -> Any:
    """Feast's results through both integrations."""
    assert client.node
    command = [feast_python, str(HERE / "feast_sdk.py"), client.node.endpoint]
    return json.loads(run(command, tmp_path_factory.mktemp("feast")).stdout.splitlines()[-1])


def test_feast_keeps_its_types_and_times_in_covey(client: covey.Client, told: Any) -> None:
    told = told["plug_in"]
    found = told["all"]
    assert found["driver_id"] == [1002, 1001, 1003]
    assert found["trips"] == [7, 3, None]
    assert found["rating"] == [None, 4.25, None]
    assert found["active"] == [True, True, None]
    assert found["city"] == ["Łódź", "Kyiv", None]
    assert found["hired"][:2] == ["2026-03-01 12:30:15+00:00"] * 2
    assert found["places"] == [[2.5], [0.25], None]
    assert found["trips__ts"][:2] == [1_772_368_215] * 2
    assert told["service"]["trips"] == [3]
    assert told["pairs"]["fare"] == [20, 10, None]
    # Covey has what Feast has written, at last through its own client.
    client.apply(
        covey.FeatureService(name="drivers", views=[covey.Selection("driver_stats", ["trips", "city"])])
    )
    rows = client.features("drivers", {"driver_id": [1001]}).to_pylist()
    assert rows == [{"driver_stats__trips": 5, "driver_stats__city": "Kyiv"}]


def test_feasts_own_client_finds_its_feature_server(told: Any) -> None:
    told = told["remote"]
    assert told["read"]["trips"] == [5, None]
    assert told["read"]["city"] == ["Kyiv", None]
    assert "nothing to materialize" in told["materialize"]["message"]
    assert told["unknown"]["class"] == "FeatureViewNotFoundException"


def test_a_repository_becomes_definitions_and_omissions_are_reported(
    feast_python: str, client: covey.Client, tmp_path: Path
) -> None:
    feast = str(Path(feast_python).with_name("feast"))
    run([feast, "init", "rides"], tmp_path)
    assert client.node
    reader = Reader(tmp_path)
    reader.environment |= {
        "PATH": f"{Path(feast_python).parent}{os.pathsep}{os.environ['PATH']}",
        "COVEY_ENDPOINT": f"http://{client.node.endpoint}",
        **QUICK,
    }
    importing, applying = commands("docs/integrations/feast.md")
    told = reader.type(importing.replace("path/to", "rides") + " 2>&1")
    for left_out in (
        "`driver_profile`",
        "on-demand view `transformed_conv_rate`",
        "label view",
        "data source",
    ):
        assert left_out in told
    reader.type(applying)
    rows = {"driver_id": [1], "conv_rate": [0.5], "acc_rate": [0.25], "avg_daily_trips": [3]}
    client.push("driver_hourly_stats", rows, event_time="2026-03-01")
    found = client.features("driver_activity_v2", {"driver_id": [1]}, as_of="2026-03-01T12:00:00Z")
    assert found["driver_hourly_stats__avg_daily_trips"].to_pylist() == [3]
