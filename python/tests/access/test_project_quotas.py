"""A project's quota and cost report cover all its callers, and survive a restart."""

from __future__ import annotations

import json
from dataclasses import replace
from typing import Any

import pandas as pd
import pytest
from support.callers import Caller
from support.launcher import wait_until
from support.scenarios.quotas import CARD, Scenario
from support.scenarios.quotas import cluster as cluster
from support.scenarios.risk_model import CARDS, deploy_first_version

import covey


def push(team: covey.Client, ids: range) -> None:
    team.push("cards", pd.DataFrame({"id": ids, "cap": 1.0, "age": 3}), event_time="2025-01-01")


def is_accepted(team: covey.Client, ids: range) -> bool:
    try:
        push(team, ids)
    except covey.StateError:
        return False
    return True


def costs(caller: Caller, *options: str) -> dict[str, Any]:
    """The lines of the report, by kind and name, with their lifetime usage."""
    report = json.loads(caller.run("cost", "--output", "json", *options))
    lines = report["objects"] + report["projects"]
    return {f"{line['kind']}/{line['name']}": line | line["lifetime"] for line in lines}


def test_stored_rows_are_limited_until_erased_or_deleted_also_after_a_restart(cluster: Scenario) -> None:
    with cluster.add_project("small", covey.Quota(stored_rows=30)).connect() as team:
        team.apply(CARD, CARDS)
        push(team, range(20))
    cluster.node.restart()
    assert cluster.quota("small")["stored_rows"] == (20, 30)
    with cluster.caller("small").connect() as team:
        with pytest.raises(covey.StateError, match=r"project `small` is at 20 rows.*`stored_rows` of 30"):
            push(team, range(20, 31))
        push(team, range(20, 30))
        with covey.connect(cluster.node.endpoint, token=cluster.tokens["root"], project="small") as root:
            assert not is_accepted(root, range(30, 31))
            root.erase({"id": [1, 2]})
        assert cluster.quota("small")["stored_rows"] == (28, 30)
        wait_until(lambda: is_accepted(team, range(30, 32)))
        team.delete("view", "cards")
        team.apply(CARDS)
    assert cluster.quota("small")["stored_rows"] == (0, 30)
    assert costs(cluster.caller("small"))["view/small.cards"]["requests"] == 0


def test_a_source_waits_for_a_higher_quota_which_no_member_can_set(cluster: Scenario) -> None:
    member, lake = cluster.add_project("fed", covey.Quota(stored_rows=2)), cluster.directory / "lake"
    rows = "".join(f"{number},100,3,2025-01-01T00:00:00Z\n" for number in range(3))
    (lake / "rows.csv").write_text(f"id,cap,age,event_time\n{rows}")
    with member.connect() as team:
        team.apply(CARD, CARDS, covey.Source(name="lake", view="cards", address=str(lake), every="1s"))
    wait_until(lambda: "quota `stored_rows` of 2" in json.dumps(member.call("Sources/ListSources")))
    assert cluster.quota("fed")["stored_rows"] == (0, 2)
    admin = cluster.caller("root").create_token("fed-admin", "admin", "fed")
    admin.fails(403, "Projects/ApplyProject", project={"name": "fed", "locations": [str(lake)]})
    cluster.set_quota("fed", covey.Quota(stored_rows=3))
    wait_until(lambda: cluster.quota("fed")["stored_rows"] == (3, 3))


def test_callers_share_the_request_rate_in_every_scope(cluster: Scenario) -> None:
    first, root = cluster.add_project("slow"), cluster.caller("root")
    second = replace(root.create_token("slow-2", "viewer", "slow"), project="*")
    cluster.set_quota("slow", covey.Quota(requests_per_second=1))

    def is_rejected_after_first() -> bool:
        first.send("covey.v1.Features/GetCatalog", {})
        status, text = second.send("covey.v1.Features/GetCatalog", {})
        return status != 200 and "project `slow`, which uses all of its quota `requests_per_second`" in text

    # Each caller alone would be admitted, because neither has made a request yet.
    assert is_rejected_after_first()
    for _ in range(3):
        root.call("Features/GetCatalog")
    cluster.set_quota("slow", None)
    assert not is_rejected_after_first()


def test_the_cli_waits_for_a_rate_quota(cluster: Scenario) -> None:
    member = cluster.add_project("paced")
    with member.connect() as team:
        team.apply(CARD, CARDS)
        push(team, range(5))
    cluster.set_quota("paced", covey.Quota(requests_per_second=1))
    query = "select count(*) as n from cards"
    wait_until(lambda: member.send("covey.v1.Features/GetCatalog", {})[0] != 200)
    assert json.loads(member.run("sql", query, "--output", "json")) == [{"n": 5}]


def test_a_request_counts_for_the_project_that_it_addresses_unless_through_a_share(cluster: Scenario) -> None:
    owner, borrower = cluster.add_project("busy"), cluster.add_project("borrower")
    with owner.connect() as team:
        team.apply(CARD, CARDS)
    owner.call("Projects/ShareView", share={"view": "cards", "projects": ["borrower"]})
    cluster.set_quota("busy", covey.Quota(requests_per_second=1))

    def is_limited(caller: Caller) -> bool:
        replies = [caller.send("covey.v1.Features/ListDeadLetters", {"view": "busy.cards"}) for _ in range(5)]
        rejections = [text for status, text in replies if status != 200]
        assert all("project `busy`, which uses all of its quota" in text for text in rejections), rejections
        return bool(rejections)

    for project in ("", "*", "default", "borrower"):
        assert is_limited(replace(cluster.caller("root"), project=project)), project
    assert not is_limited(borrower)
    cluster.set_quota("busy", None)


def test_costs_are_reported_by_project_and_survive_a_restart(cluster: Scenario) -> None:
    with cluster.add_project("marker").connect() as team:
        team.apply(CARD, CARDS)
        push(team, range(5))
    with cluster.add_project("risk", covey.Quota(running_jobs=1)).connect() as team:
        deploy_first_version(team)
        for number in range(3):
            team.predict("risk", {"id": [number], "amount": [5.0]})
    cluster.caller("marker").call("Projects/ShareView", share={"view": "cards", "projects": ["risk"]})
    # No report has been requested since the predictions, so the shutdown must store them.
    cluster.node.restart()
    root = cluster.caller("root")
    viewer = root.create_token("risk-viewer", "viewer", "risk")
    own, everything = costs(viewer), costs(root)
    assert own["model/risk.risk"]["requests"] == everything["model/risk.risk"]["requests"] == 3
    assert own["project/risk"]["requests"] == everything["project/risk"]["requests"] > 3
    assert everything["project/marker"]["requests"] == 1
    assert set(everything) - set(own) >= {"rest/", "view/marker.cards"}
    assert set(costs(root, "--project", "risk")) == set(own)
    for project in ("", "*", "default"):
        assert "marker" not in json.dumps(replace(viewer, project=project).call("Cluster/GetCosts"))
    assert cluster.quota("risk")["running_jobs"] == (0, 1)
