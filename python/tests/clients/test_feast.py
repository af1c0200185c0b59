"""Tests the unmodified Feast SDK against a node, with the Covey and remote online stores."""

from __future__ import annotations

import importlib.metadata
import json
import os
import subprocess
import urllib.request
from pathlib import Path
from typing import Any

import pytest
from support import environments
from support.manual import Shell, commands

import covey

TESTS = Path(__file__).parents[1]
SCRIPTS = TESTS / "support" / "scripts"
REQUIREMENTS = TESTS / "feast-requirements.txt"
# Without -O, Feast takes ten seconds to build the checks of its own types; bytecode is cached.
FAST_START_ENV = {"PYTHONOPTIMIZE": "1", "PYTHONDONTWRITEBYTECODE": ""}
AT = "2026-03-01 12:30:15.250000+00:00"


def wheel() -> str:
    """The file from which the package was installed."""
    metadata = importlib.metadata.distribution("covey").read_text("direct_url.json")
    assert metadata, "install the wheel by its path, as `make python-check` does"
    return str(json.loads(metadata)["url"])


@pytest.fixture(scope="module")
def feast_python() -> str:
    """The interpreter of a cached virtual environment with Feast and this package."""
    pinned = [line for line in REQUIREMENTS.read_text().splitlines() if line and not line.startswith("#")]
    # Includes the package's dependencies in addition to Feast's.
    python = environments.cached("feast", [*pinned, "grpcio"])
    subprocess.run([python, *environments.INSTALL, "--force-reinstall", "--no-deps", wheel()], check=True)
    return str(python)


def run(command: list[str], directory: Path) -> subprocess.CompletedProcess[str]:
    environment = os.environ | FAST_START_ENV
    process = subprocess.run(
        command, cwd=directory, env=environment, capture_output=True, text=True, check=False
    )
    assert process.returncode == 0, process.stderr
    return process


@pytest.fixture(scope="module")
def feast_results(feast_python: str, client: covey.Client, tmp_path_factory: pytest.TempPathFactory) -> Any:
    """Feast's results through both integrations."""
    assert client.node
    command = [feast_python, str(SCRIPTS / "feast_sdk.py"), client.node.endpoint]
    return json.loads(run(command, tmp_path_factory.mktemp("feast")).stdout.splitlines()[-1])


def test_feast_keeps_its_types_and_times_in_covey(client: covey.Client, feast_results: Any) -> None:
    feast_results = feast_results["plugin"]
    result = feast_results["all"]
    assert result["driver_id"] == [1002, 1001, 1003]
    assert result["trips"] == [7, 3, None]
    assert result["rating"] == [None, 4.25, None]
    assert result["active"] == [True, True, None]
    assert result["city"] == ["Łódź", "Kyiv", None]
    assert result["hired"][:2] == ["2026-03-01 12:30:15+00:00"] * 2
    assert result["places"] == [[2.5], [0.25], None]
    assert result["trips__ts"][:2] == [1_772_368_215] * 2
    assert feast_results["service"]["trips"] == [3]
    assert feast_results["pairs"]["fare"] == [20, 10, None]
    # Covey returns Feast's latest write, which used the remote online store.
    client.apply(
        covey.FeatureService(name="drivers", views=[covey.Selection("driver_stats", ["trips", "city"])])
    )
    rows = client.features("drivers", {"driver_id": [1001]}).to_pylist()
    assert rows == [{"driver_stats__trips": 5, "driver_stats__city": "Kyiv"}]


def test_the_feast_remote_store_reads_and_writes(feast_results: Any) -> None:
    feast_results = feast_results["remote"]
    assert feast_results["read"]["trips"] == [5, None]
    assert feast_results["read"]["city"] == ["Kyiv", None]
    assert "nothing to materialize" in feast_results["materialize"]["message"]
    assert feast_results["unknown"]["class"] == "FeatureViewNotFoundException"


@pytest.mark.long
def test_the_store_keeps_its_views_in_its_project(feast_python: str, tmp_path: Path) -> None:
    script = """
import pathlib, sys
import feast_sdk
settings = {"type": "covey.feast.CoveyOnlineStore", "endpoint": sys.argv[1], "project": "risk"}
directory = pathlib.Path(sys.argv[2])
store = feast_sdk.store(directory, settings)
store.apply(feast_sdk.definitions(directory))
store.write_to_online_store("driver_stats", df=feast_sdk.rows())
print(feast_sdk.read(store, ["driver_stats:trips"], [1001])["trips"])
"""
    with covey.start(tmp_path / "node", timeout=60) as owner:
        assert owner.node
        owner.apply(covey.Project(name="risk"))
        result = run([feast_python, "-c", script, owner.node.endpoint, str(tmp_path)], SCRIPTS)
        assert result.stdout.splitlines()[-1] == "[3]"
        with covey.connect(owner.node.endpoint, project="risk") as member:
            service = covey.FeatureService(name="trips", views=[covey.Selection("driver_stats", ["trips"])])
            member.apply(service)
            assert member.features("trips", {"driver_id": [1001]})["driver_stats__trips"].to_pylist() == [3]
        with pytest.raises(covey.Error, match="driver_stats"):
            owner.apply(service)


def test_the_store_returns_rows_with_local_times_ahead_of_utc(feast_results: Any) -> None:
    assert feast_results["local_time"]["trips"] == [14]


def test_a_view_of_the_store_can_be_imported(
    client: covey.Client, feast_results: Any, tmp_path: Path
) -> None:
    assert client.node
    shell, endpoint = Shell(tmp_path), client.node.endpoint
    shell.environment["COVEY_ENDPOINT"] = f"http://{endpoint}"
    (tmp_path / "imported.yaml").write_text(feast_results["imported"].replace("ttl: 2h", "ttl: 10m"))
    shell.run("covey apply -f imported.yaml")
    query = {"entities": {"driver_id": [1014, 1001]}, "features": ["driver_stats:places"]}
    body, headers = (
        json.dumps(query | {"include_future": True}).encode(),
        {"content-type": "application/json"},
    )
    request = urllib.request.Request(f"http://{endpoint}/get-online-features", body, headers)
    with urllib.request.build_opener(urllib.request.ProxyHandler({})).open(request) as response:
        assert json.load(response)["results"][1]["statuses"] == ["PRESENT", "OUTSIDE_MAX_AGE"]


def test_a_repository_becomes_definitions_and_omissions_are_reported(
    feast_python: str, client: covey.Client, tmp_path: Path
) -> None:
    feast = str(Path(feast_python).with_name("feast"))
    run([feast, "init", "rides"], tmp_path)
    assert client.node
    shell = Shell(tmp_path)
    shell.environment |= {
        "PATH": f"{Path(feast_python).parent}{os.pathsep}{os.environ['PATH']}",
        "COVEY_ENDPOINT": f"http://{client.node.endpoint}",
        **FAST_START_ENV,
    }
    import_command, apply_command = commands("docs/integrations/feast.md")
    output = shell.run(import_command.replace("path/to", "rides") + " 2>&1")
    for omitted in (
        "`driver_profile`",
        "`driver_activity_v2` has its stored features, and `driver_activity_v2_on_demand` also",
        "label view",
        "data source",
    ):
        assert omitted in output
    shell.run(apply_command)
    rows = {"driver_id": [1], "conv_rate": [0.5], "acc_rate": [0.25], "avg_daily_trips": [3]}
    client.push("driver_hourly_stats", rows, event_time="2026-03-01")
    result = client.features("driver_activity_v2", {"driver_id": [1]}, as_of="2026-03-01T12:00:00Z")
    assert result["driver_hourly_stats__avg_daily_trips"].to_pylist() == [3]
    request = {"driver_id": [1], "val_to_add": [2], "val_to_add_2": [-1]}
    for service in ("transformed_conv_rate", "driver_activity_v2_on_demand"):
        [row] = client.features(service, request, as_of="2026-03-01T12:00:00Z").to_pylist()
        assert (row["conv_rate_plus_val1"], row["conv_rate_plus_val2"]) == (2.5, -0.5)


def test_plain_on_demand_views_return_the_values_of_feast(feast_python, client, tmp_path):
    (tmp_path / "feature_store.yaml").write_text(
        "project: shop\nprovider: local\nregistry: registry.db\nentity_key_serialization_version: 3\n"
    )
    (tmp_path / "views.py").write_text((SCRIPTS / "feast_on_demand.py").read_text())
    expected = json.loads(run([feast_python, "views.py"], tmp_path).stdout.splitlines()[-1])

    imported = run([feast_python, "-m", "covey.feast", "import", ".", "--to", "out.yaml"], tmp_path)
    client.apply(tmp_path / "out.yaml")
    client.push("shopper_stats", expected["stored"], event_time="2026-03-01")

    assert set(expected["results"]) == {"in_pandas", "in_lists", "per_row"}
    for service, columns in expected["results"].items():
        result = client.features(service, expected["request"], as_of="2026-03-01T12:00:00Z")
        for name, values in columns.items():
            is_float = isinstance(values[0], float)
            assert result[name].to_pylist() == (pytest.approx(values) if is_float else values), name
    for view, reason in {
        "across_rows": "`inputs['amount'].mean()` is not a plain expression",
        "with_clock": "`pd.Timestamp.now` is not a plain expression",
        # SQL divides integers as floats, which cannot hold every quotient.
        "rounded_quotient": "`inputs['visits'] // 3` is not a plain expression",
        "at_a_rare_zero": "`is_high` tests or limits a quotient or logarithm",
        "through_infinity": "`is_large` is True in Python, but would be False in SQL",
    }.items():
        [line] = [it for it in imported.stderr.splitlines() if f"on-demand view `{view}`" in it]
        assert reason in line
