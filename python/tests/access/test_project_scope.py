"""Two projects use the same names on one node, each through one role, and neither sees the other."""

from __future__ import annotations

import json
import uuid
from dataclasses import replace
from pathlib import Path

import grpc
import pytest
from support.callers import Caller, grant, token_fields
from support.launcher import wait_until
from support.scenarios.risk_model import CAPS, deploy_first_version
from support.scenarios.two_teams import MARKER, RULE, Teams
from support.scenarios.two_teams import teams as teams

import covey
from covey.transport import api
from covey.wire import common_pb2 as common
from covey.wire import features_pb2 as features

# Each list, and whether the other project has something in it.
LISTS = {
    "Features/GetCatalog": True,
    "Features/ListDatasets": True,
    "Registry/ListModels": True,
    "Registry/ListVersions": True,
    "Training/ListJobs": True,
    "Serving/ListDeployments": True,
    "Monitoring/ListMonitors": True,
    "Monitoring/ListDrift": False,
    "Monitoring/ListAlerts": False,
    "Monitoring/ListPipelines": False,
    "Monitoring/ListPipelineRuns": False,
    "Alerting/ListAlertRules": True,
    "Tracking/ListExperiments": True,
    "Tracking/SearchRuns": True,
    "Definitions/GetLineage": True,
    "Projects/ListProjects": True,
    "Cluster/GetActivity": True,
    "Cluster/Examine": False,
    "Cluster/ListNamespaces": False,
    "Admin/GetNode": True,
}


@pytest.mark.parametrize("method", LISTS)
def test_a_list_names_nothing_of_another_project(teams: Teams, method: str) -> None:
    for project in ("", "*", "default"):
        assert MARKER not in json.dumps(replace(teams.risk, project=project).call(method)), project
    if LISTS[method]:
        assert MARKER in json.dumps(replace(teams.root, project="*").call(method))


def test_metrics_omit_other_projects(teams: Teams) -> None:
    (_, own), (_, everything) = teams.risk.send("metrics"), teams.root.send("metrics")
    assert 'deployment="risk.risk"' in own
    assert f"{MARKER}.risk" not in own
    assert f'deployment="{MARKER}.risk"' in everything


def test_responses_have_the_names_of_the_selected_project(teams: Teams) -> None:
    def models(caller: Caller) -> list[str]:
        return sorted(each["name"] for each in caller.call("Registry/ListModels").get("models", []))

    assert models(teams.risk) == models(replace(teams.root, project="risk")) == ["risk"]
    assert models(teams.root) == []
    assert models(replace(teams.root, project="*")) == [f"{MARKER}.risk", "risk.risk"]
    edges = teams.risk.call("Definitions/GetLineage", object="view/cards")["edges"]
    assert {"object": "column/cards.cap", "dependsOn": "view/cards"} in edges
    assert teams.risk.send("v2/models/risk/ready")[0] == 200
    assert teams.risk.send(f"v2/models/{MARKER}.risk/ready")[0] == 403


def test_a_foreign_project_is_denied_like_an_unknown_one(teams: Teams) -> None:
    foreign, unknown = (
        replace(teams.risk, project=name).fails(403, "Registry/ListModels").replace(name, "NAME")
        for name in (MARKER, "missing")
    )
    assert foreign == unknown
    replace(teams.root, project="missing").fails(404, "Registry/ListModels")
    assert "covey-project" in replace(teams.root, project="A b").fails(400, "Registry/ListModels")
    teams.risk.fails(403, "Registry/GetVersion", model=f"{MARKER}.risk", number=1)
    view = {"name": "stolen", "entity": f"{MARKER}.card"}
    teams.risk.fails(403, "Features/ApplyCatalog", views=[view])


def test_request_ids_and_producers_are_separate_in_each_project(teams: Teams) -> None:
    request_id, ids = str(uuid.uuid4()), []
    for value, member in enumerate((teams.risk, teams.other)):
        retrying = replace(member, request_id=request_id)
        first, again = (retrying.call("Tracking/CreateExperiment", name="same.id") for _ in range(2))
        assert first["name"] == "same.id"
        assert first["id"] == again["id"]
        ids.append(first["id"])
        cells = {
            "id": {"int64Value": 9_000},
            "cap": {"float64Value": value + 1},
            "age": {"int32Value": 3},
            "event_time": {"timestampMicros": 1_735_689_600_000_000},
        }
        rows = {"columns": [{"name": name, "values": [cell]} for name, cell in cells.items()]}
        member.call("Features/Push", view="cards", rows=rows, producer="loader", sequence=1)
        with member.connect() as team:
            read = team.features("risk", {"id": [9_000], "amount": [1.0]})
            assert read["cards__cap"].to_pylist() == [value + 1]
    assert ids[0] != ids[1]


def test_a_run_is_authorized_by_its_experiment(teams: Teams) -> None:
    run = teams.other.call("Tracking/CreateRun")
    assert teams.other.call("Tracking/GetRun", run=run["id"])["experiment"] == "Default"
    teams.risk.fails(404, "Tracking/GetRun", run=run["id"])
    teams.risk.fails(404, "Tracking/LogBatch", run=run["id"], experiment="Default", tags={"a": "b"})


def test_a_project_admin_manages_only_tokens_of_its_project(teams: Teams) -> None:
    teams.root.create_token("app", "viewer")
    admin = teams.root.create_token("lead", "admin", "risk")
    app = admin.create_token("app", "service")
    assert app.call("Access/WhoAmI")["project"] == "risk"
    listed = {each["name"] for each in admin.call("Access/ListTokens")["tokens"]}
    assert {"lead", "risk.app", "team-0"} <= listed
    assert not listed & {"root", "app", "team-1"}
    admin.fails(403, "Access/CreateToken", **token_fields("spy", "viewer", MARKER))
    teams.risk.fails(403, "Access/CreateToken", **token_fields("more", "viewer", "risk"))
    teams.root.call("Access/ApplyRole", role={"name": "runner", "grants": [grant("run", "job", "*")]})
    assert "run job" in admin.fails(403, "Access/CreateToken", **token_fields("code", "runner", "risk"))
    admin.fails(404, "Access/RevokeToken", name="team-1")
    assert admin.call("Access/RevokeToken", name="app")["name"] == "risk.app"
    app.fails(401, "Access/WhoAmI")
    teams.risk.fails(403, "Registry/ProtectAlias", model="risk", alias="next")
    admin.call("Registry/ProtectAlias", model="risk", alias="next")


def test_sources_and_alert_rules_stay_within_the_project(teams: Teams) -> None:
    def source(directory: str) -> dict[str, object]:
        return {
            "name": "drop",
            "view": "cards",
            "from": str(teams.lake / directory),
            "everyMicros": 60_000_000,
        }

    for directory in ("risky", MARKER, f"risk/../{MARKER}"):
        assert "`locations`" in teams.risk.fails(403, "Sources/ApplySource", source=source(directory))
    teams.risk.call("Sources/ApplySource", source=source("risk"))
    assert [each["source"]["name"] for each in teams.risk.call("Sources/ListSources")["sources"]] == ["drop"]
    assert teams.other.call("Sources/ListSources") == {}
    teams.other.fails(403, "Sources/RemoveSource", name="risk.drop")
    assert "source `risk.drop`" in teams.root.fails(400, "Projects/ApplyProject", project={"name": "risk"})
    for locations in ([teams.lake], [teams.lake / "risk"]):
        teams.root.call(
            "Projects/ApplyProject", project={"name": "risk", "locations": [*map(str, locations)]}
        )
    teams.risk.call("Sources/RemoveSource", name="drop")
    teams.risk.fails(403, "Alerting/ApplyAlertRule", rule=RULE | {"receivers": ["oncall"]})
    teams.risk.fails(403, "Alerting/ApplyAlertRule", rule=RULE | {"name": "default.slow"})
    assert "watch" in teams.risk.fails(400, "Alerting/ApplyAlertRule", rule=RULE | {"watch": "disk"})


def test_locations_distinguish_clouds_and_accounts(teams: Teams) -> None:
    local, azure = [str(teams.lake / "risk")], "abfss://lake@acme.dfs.core.windows.net/risk"
    teams.root.call(
        "Projects/ApplyProject", project={"name": "risk", "locations": [*local, azure, "gs://lake/risk"]}
    )
    # The node allows no bucket, which it checks after the locations.
    for address, reason in [
        (f"{azure}/cards", "--allow-source"),
        ("gs://lake/risk/cards", "--allow-source"),
        (azure.replace("acme", "other"), "`locations`"),
        ("gs://lake/risky", "`locations`"),
        ("s3://lake/risk", "`locations`"),
    ]:
        source = {"name": "cloud", "view": "cards", "from": address, "everyMicros": 60_000_000}
        assert reason in teams.risk.fails(403, "Sources/ApplySource", source=source)
    teams.root.call("Projects/ApplyProject", project={"name": "risk", "locations": local})


def test_a_source_stops_when_its_symlink_leads_out_of_the_project(teams: Teams, tmp_path: Path) -> None:
    own, link, outside = teams.lake / "risk" / "own", teams.lake / "risk" / "link", tmp_path / "link"
    own.mkdir()
    link.symlink_to(own)
    outside.symlink_to(own)
    source = {"name": "linked", "view": "cards", "from": str(link), "everyMicros": 1_000_000}
    assert "`locations`" in teams.risk.fails(
        403, "Sources/ApplySource", source=source | {"from": str(outside)}
    )
    teams.risk.call("Sources/ApplySource", source=source)
    link.unlink()
    link.symlink_to(teams.lake / "risky")
    wait_until(lambda: "outside the `locations`" in json.dumps(teams.risk.call("Sources/ListSources")))
    teams.root.call("Sources/RemoveSource", name="risk.linked")
    link.unlink()


def test_permission_to_predict_includes_the_schema_and_nothing_else(teams: Teams) -> None:
    role = {"name": "scorer", "grants": [grant("predict", "deployment", "risk")]}
    teams.root.call("Access/ApplyRole", role=role)
    scorer = teams.root.create_token("scorer", "scorer", "risk")
    catalog = scorer.call("Features/GetCatalog")
    assert [each["name"] for each in catalog["services"]] == ["risk"]
    assert [each["definition"]["name"] for each in catalog["views"]] == ["cards"]
    assert [each["name"] for each in catalog["entities"]] == ["card"]
    spec = scorer.call("Registry/GetVersion", model="risk", alias="live")["spec"]
    assert {"signature", "service"} <= spec.keys() <= {"signature", "service", "serviceRevision"}
    assert "prediction" in scorer.run("predict", "risk", "--row", "id=1", "amount=5", "--output", "json")
    scorer.fails(403, "Training/ListJobs")


def test_replacing_a_monitor_needs_permission_on_its_deployment(teams: Teams) -> None:
    teams.root.call("Access/ApplyRole", role={"name": "own", "grants": [grant("alter", "deployment", "own")]})
    limited = teams.root.create_token("own", "own", "risk")
    monitor = teams.risk.call("Monitoring/ListMonitors")["monitors"][0] | {"deployment": "own"}
    assert "another name" in limited.fails(403, "Monitoring/ApplyMonitor", monitor=monitor)
    assert limited.call("Monitoring/ListMonitors") == {}


def test_a_shared_view_is_in_the_catalog_and_its_dependents_stay_hidden(teams: Teams) -> None:
    with teams.risk.connect() as owner:
        owner.apply(covey.FeatureView(name="caps", entity="card", columns=[covey.Column("cap", "float64")]))
        owner.push("caps", CAPS[["id", "cap"]][:3], event_time="2024-12-01")
    service = {"name": "borrowed", "views": [{"view": "risk.caps"}]}
    teams.other.fails(403, "Features/ApplyCatalog", services=[service])
    teams.risk.call("Projects/ShareView", share={"view": "caps", "projects": [MARKER]})
    teams.other.call("Features/ApplyCatalog", services=[service])
    views = {each["definition"]["name"] for each in teams.other.call("Features/GetCatalog")["views"]}
    assert views == {"cards", "payments", "risk.caps"}
    status, text = teams.risk.send("covey.v1.Definitions/DeleteView", {"name": "caps"})
    assert status != 200
    assert "(hidden)" in text
    assert "borrowed" not in text
    text = teams.risk.fails(400, "Projects/ShareView", share={"view": "caps"})
    assert f"is shared with `{MARKER}`, where it has dependents" in text
    assert "borrowed" not in text


def exchange(caller: Caller, path: str, request: bytes) -> list[bytes]:
    """Sends a request twice on one stream, and returns the responses."""
    with grpc.insecure_channel(caller.endpoint) as channel:
        call: grpc.StreamStreamMultiCallable[bytes, bytes] = channel.stream_stream(path)
        metadata = (("authorization", f"Bearer {caller.token}"),)
        return list(call(iter([request] * 2), timeout=60, metadata=metadata))


def test_errors_in_a_read_stream_are_filtered_like_unary_ones(teams: Teams) -> None:
    # The error repeats this name, and so mentions a service of the default project.
    name = "a` service `legacy"
    column = common.TableColumn(name="id", values=[common.Value(int64_value=1)])
    request = features.GetOnlineFeaturesRequest(service=name, entities=common.Table(columns=[column]))
    method = api.STREAM_ONLINE_FEATURES
    for caller, shown in ((teams.risk, "(hidden)"), (teams.root, "legacy")):
        responses = exchange(caller, method.path, request.SerializeToString())
        assert len(responses) == 2
        for response in responses:
            error = method.decode(response).error
            assert error.name == "not_found"
            assert f"service `{shown}` does not exist" in error.message
            assert (b"legacy" in response) == (shown == "legacy")


def test_errors_in_an_inference_stream_are_filtered_like_unary_ones(teams: Teams) -> None:
    def field(number: int, content: bytes) -> bytes:
        return bytes([number << 3 | 2, len(content)]) + content

    # A `ModelInferRequest` with one raw input of shape [1, 1]. The error repeats its model name.
    tensor = field(1, b"id") + field(2, b"INT64") + field(3, bytes([1, 1]))
    request = field(1, b"a service `legacy`") + field(5, tensor) + field(7, bytes(8))
    for caller, shown in ((teams.risk, "(hidden)"), (teams.root, "legacy")):
        responses = exchange(caller, "/inference.GRPCInferenceService/ModelStreamInfer", request)
        assert len(responses) == 2
        for response in responses:
            assert f"a service `{shown}`' is not found".encode() in response


def test_cluster_wide_scraping_role_gets_the_default_project_only(teams: Teams) -> None:
    grant = {"actions": ["describe"], "kinds": ["cluster"], "names": ["*"]}
    teams.root.call("Access/ApplyRole", role={"name": "scraper", "grants": [grant]})
    with teams.root.connect() as root:
        deploy_first_version(root)
        root.predict("risk", {"id": [1], "amount": [5.0]})
    status, text = teams.root.create_token("scraper", "scraper").send("metrics")
    assert status == 200
    assert 'deployment="risk"' in text
    assert f"{MARKER}.risk" not in text
    assert 'deployment="risk"' not in teams.risk.send("metrics")[1]
