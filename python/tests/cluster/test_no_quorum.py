"""The CLI, the client and alerts on the two survivors of a control group that has lost its quorum."""

from __future__ import annotations

import asyncio
import json
from typing import Any

import pandas as pd
import pytest
from sklearn.linear_model import LinearRegression
from support.browser import call_api
from support.launcher import endpoint_in, start_cluster_in, start_in
from support.manual import Shell
from support.webhooks import Hook
from support.webhooks import hook as hook

import covey

pytestmark = pytest.mark.long

NODES = (1, 2, 3, 4)
FLAGS = "--alert-receivers receivers.yaml"
RULE = "{kind: AlertRule, name: nodes, watch: node, send_to: [hook]}"
ENTITY = "{kind: Entity, name: card, join_keys: [{name: id, type: int64}]}"


def populate(shell: Shell) -> list[int]:
    """Starts the nodes, deploys a model that doubles its input, and returns the control group's voters."""
    start_cluster_in(shell, len(NODES), "--groups 2", FLAGS)
    address = f"http://{endpoint_in(shell, 1)}"
    rows = pd.DataFrame({"x": [1.0, 2.0, 3.0]})
    with covey.connect(address, timeout=60) as client:
        client.log_model(LinearRegression().fit(rows, rows.x * 2), name="double", alias="live", example=rows)
    shell.run("covey deploy double --model double --alias live --replicas 4")
    shell.write("rule.yaml", RULE)
    shell.run("covey apply -f rule.yaml")
    for number in NODES:
        # Linearizable reads bring the node's replicas up to date.
        shell.run(f"export COVEY_ENDPOINT=http://{endpoint_in(shell, number)}")
        shell.run("covey alert rules && covey model list")
    replicas = call_api(f"{address}/", "Cluster/ListGroups", {})["replicas"]
    control = next(each for each in replicas if not int(each.get("group", 0)))
    return [int(voter.removeprefix("n")) for voter in control["voters"]]


def next_alert(receiver: Hook, state: str) -> Any:
    """The next notification about the quorum in this state."""
    while True:
        alert = json.loads(receiver.requests.get(timeout=120)[1])
        if (alert["subject"], alert["state"]) == ("quorum", state):
            return alert


def check_cli(shell: Shell, lost: list[int]) -> None:
    findings = shell.run("covey doctor", code=1)
    assert "cannot reach a quorum" in findings
    assert all(f"node/n{number}: it is unreachable" in findings for number in lost)
    status = shell.run("covey status --timeout 1s 2>&1", code=3)
    assert "local state" in status
    assert "groups without leader" in status
    local = json.loads(shell.run("covey status --timeout 1s --output json 2>/dev/null || true"))
    # Clients of 0.2 wait on `groups_moving` alone.
    assert local["groups_moving"] == local["groups_without_leader"] > 0
    assert all(node["replicas"] > 0 for node in local["nodes"] if node["node"] == f"n{lost[0]}")
    assert [model["model"] for model in shell.json("covey model list")] == ["double"]
    assert "local state" in shell.run("covey predict double --raw --row x=4 2>&1")
    shell.write("entity.yaml", ENTITY)
    for command in ("plan -f entity.yaml", "backup create copy"):
        assert "no quorum" in shell.run(f"covey {command} --timeout 2s", code=3)


def check_client(address: str) -> None:
    async def count_models() -> int:
        async with await covey.connect_async(address) as client:
            return len(await client.list("model"))

    with covey.connect(address) as client:
        with pytest.warns(covey.StaleReadWarning):
            assert client.predict("double", {"x": 4.0}).to_pandas().prediction[0] == pytest.approx(8)
        with pytest.warns(covey.StaleReadWarning), pytest.raises(covey.NotFoundError):
            client.get("view", "missing")
    with pytest.warns(covey.StaleReadWarning):
        assert asyncio.run(count_models()) == 1
    fails = pytest.raises(covey.UnavailableError, match="no quorum")
    with covey.connect(address, timeout=2) as client, fails:
        client.plan(covey.Entity(name="card", join_keys={"id": "int64"}))


@pytest.mark.filterwarnings("ignore::covey.StaleReadWarning")
def test_survivors_show_local_state_and_send_one_alert_that_resolves_after_a_restart(
    shell: Shell, hook: Hook
) -> None:
    shell.write("receivers.yaml", json.dumps({"hook": {"url": hook.url}}))
    lost = sorted(populate(shell))[-2:]
    sender, other = (number for number in NODES if number not in lost)
    for number in lost:
        shell.kill(number - 1)
    alert = next_alert(hook, "raised")
    assert alert["what"].startswith(f"n{sender} cannot reach a quorum")
    assert alert["what"].endswith(f"unreachable: n{lost[0]}, n{lost[1]}")

    address = f"http://{endpoint_in(shell, sender)}"
    shell.run(f"export COVEY_ENDPOINT={address}")
    check_cli(shell, lost)
    check_client(address)
    later = [json.loads(body) for _, body in list(hook.requests.queue)]
    assert {each["id"] for each in later if each["subject"] == "quorum"} <= {alert["id"]}

    for number in (other, sender):
        shell.kill(number - 1)
    for number in NODES:
        # The node may need the others to become ready.
        start_in(shell, number, f"{FLAGS} --join 127.0.0.1:7400" if number > 1 else FLAGS, wait=False)
    assert next_alert(hook, "ended")["id"] == alert["id"]
    shell.run("covey apply -f entity.yaml")
