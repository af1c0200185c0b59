"""Deployment outputs, and calls that score and record events."""

from __future__ import annotations

import json
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import suppress
from dataclasses import replace
from pathlib import Path
from typing import Any

import numpy as np
import pandas as pd
import pytest
from sklearn.linear_model import LogisticRegression
from support.launcher import cli, enable_auth, running, wait_until
from support.scenarios.decisions import CARD_COUNT, LIVE, NOON, counts, deploy, event, post, train

import covey
from covey import Output
from covey.deployments.serving import Predictions

ROWS = {"card": [1, 1, 2, 2], "shop": [1] * 4, "amount": [5.0, 95.0, 5.0, 95.0]}


@pytest.fixture(scope="module")
def node(tmp_path_factory: pytest.TempPathFactory) -> Iterator[covey.Client]:
    with covey.start(tmp_path_factory.mktemp("decisions") / "node", timeout=60) as client:
        deploy(client)
        yield client


def logged(client: covey.Client, deployment: str, prefix: str) -> list[dict[str, Any]]:
    rows = client.prediction_log(deployment, flush=True).to_pylist()
    return [row for row in rows if row["id"].startswith(prefix)]


def infer(client: covey.Client, token: str = "") -> dict[str, list[Any]]:
    inputs = [
        {"name": name, "shape": [4, 1], "datatype": "FP64" if name == "amount" else "INT64", "data": data}
        for name, data in ROWS.items()
    ]
    response = post(client, "v2/models/risk/infer", {"inputs": inputs}, token)
    return {output["name"]: output["data"] for output in response["outputs"]}


def test_rules_read_features_that_the_model_does_not_in_every_protocol(node: covey.Client) -> None:
    reasons = [[], ["SCORE"], ["COUNTRY"], ["SCORE", "COUNTRY"]]
    result = node.predict("risk", ROWS)
    assert result["reasons"].to_pylist() == reasons
    assert result["decision"].to_pylist() == ["approve", "review", "review", "review"]
    tensors = infer(node)
    assert [json.loads(each) for each in tensors["reasons"]] == reasons
    assert tensors["outputs_version"] == [result.outputs_version] * 4
    [row] = cli(node, "predict", "risk", "--row", "card=2", "shop=1", "amount=5")
    assert (row["reasons"], row["outputs_version"]) == (["COUNTRY"], result.outputs_version)
    with pytest.raises(covey.InvalidError, match="outputs read `holders__country`"):
        node.predict("risk", {CARD_COUNT: 0, "amount": 5.0}, raw=True)


def test_changed_outputs_apply_to_cached_scores_and_are_logged_with_their_version(node: covey.Client) -> None:
    versions = []
    for number, limit in enumerate(["0.5", "1.5", " (0.5)"]):
        node.apply(replace(LIVE, name="edited", outputs=[Output("high", f"prediction > {limit}")]))
        result = node.predict("edited", ROWS, ids=[f"{number}-{row}" for row in range(4)])
        versions.append(result.outputs_version)
        rows = logged(node, "edited", f"{number}-")
        assert [row["high"] for row in rows] == result["high"].to_pylist() == [False, number != 1] * 2
        assert {row["outputs_version"] for row in rows} == {result.outputs_version}
    assert versions[0] == versions[2] != versions[1]


@pytest.mark.parametrize(
    ("output", "message"),
    [
        (Output("a", "predicton > 1"), "`predicton` is not a score"),
        (Output("a", "prediction + holders__country"), "does not take"),
        (Output("a", rules={"R": "prediction"}), "rule `R`: its condition is float64"),
        (Output("amount", "prediction"), "rename the output"),
        (Output("label", "prediction"), "rename the output"),
        (Output("a"), "either `expression` or `rules`"),
    ],
)
def test_invalid_outputs_are_rejected(node: covey.Client, output: Output, message: str) -> None:
    with pytest.raises(covey.InvalidError, match=message):
        node.apply(replace(LIVE, outputs=[output]))


def test_outputs_read_steps_and_cover_both_versions_of_a_rollout(node: covey.Client) -> None:
    train(node, "other", "live")
    step = covey.Step("second", covey.Member("other", alias="live"))
    node.apply(replace(LIVE, name="stepped", steps=[step], outputs=[Output("both", "prediction + second")]))
    result = node.predict("stepped", ROWS, ids=list("abcd")).to_pandas()
    np.testing.assert_allclose(result.both, 2 * result.prediction)
    assert [row["both"] for row in logged(node, "stepped", "")] == list(result.both)

    rollout = covey.Rollout(steps=[(0.5, None)])
    node.apply(
        replace(LIVE, name="split", model="other", rollout=rollout, outputs=[Output("copy", "amount")])
    )
    train(node, "other", "live")
    rows = pd.DataFrame({"card": range(40), "shop": 1, "amount": np.arange(40.0)})
    wait_until(lambda: "answered_by" in node.predict("split", rows).columns)
    assert node.predict("split", rows)["copy"].to_pylist() == list(rows.amount)


def test_a_version_that_lacks_an_input_of_the_outputs_does_not_take_over(node: covey.Client) -> None:
    node.apply(covey.FeatureService(name="plain", request={"amount": "float64"}))
    spine = covey.Spine(view="settled", since="2025-01-01", until="2025-02-01")
    node.apply(covey.Dataset(name="plain", service="plain", label="bad", spine=spine))
    train(node, "moving", "live")
    node.apply(replace(LIVE, name="moving", model="moving"))
    assert node.predict("moving", ROWS).version == 1
    node.train("plain", algorithm="logistic_regression", model="moving")
    cli(node, "model", "alias", "set", "moving", "live", "2")
    wait_until(lambda: "holders__country" in json.dumps(cli(node, "deploy", "show", "moving")))
    result = node.predict("moving", ROWS)
    assert (result.version, result["reasons"][2].as_py()) == (1, ["COUNTRY"])


def test_a_retry_returns_the_first_result_even_after_a_late_event(node: covey.Client) -> None:
    def call(minutes: int, request_id: str) -> Predictions:
        return node.predict("risk", event(100, minutes), record="paid", request_id=request_id)

    first = call(10, "retry-1")
    assert (first["seen"].to_pylist(), first.ids, first.replayed) == ([0], ["retry-1"], False)
    assert call(10, "retry-1").to_pylist() == first.to_pylist()
    node.push("paid", [event(100, 5)])
    again = call(10, "retry-1")
    assert (again.to_pylist(), again.replayed) == (first.to_pylist(), True)
    assert call(11, "retry-2")["seen"].to_pylist() == [2]
    with pytest.raises(covey.InvalidError, match="`retry-1` was used for other events"):
        node.predict("risk", event(101), record="paid", request_id="retry-1")
    assert (counts(node, 100), counts(node, 101)) == ([3, 3], [0, 0])
    rows = logged(node, "risk", "retry-")
    assert sorted((row["id"], row["seen"]) for row in rows) == [("retry-1", 0), ("retry-2", 2)]


def test_a_retry_neither_restores_an_erased_entity_nor_returns_its_result(tmp_path: Path) -> None:
    with covey.start(tmp_path / "node", timeout=60) as client:
        deploy(client)
        client.predict("risk", event(7000), record="paid", request_id="gone")
        assert len(logged(client, "risk", "gone")) == 1
        client.predict("risk", event(7001, shop=7000), record="paid", request_id="kept")
        cli(client, "feature", "erase", "--entity", "card=7000")
        with pytest.raises(covey.StateError, match="erased"):
            client.predict("risk", event(7000), record="paid", request_id="gone")
        assert client.predict("risk", event(7001, shop=7000), record="paid", request_id="kept").replayed
        assert (logged(client, "risk", "gone"), counts(client, 7000)) == ([], [0, 2])


def test_an_unknown_destination_lists_the_streams(node: covey.Client) -> None:
    with pytest.raises(covey.NotFoundError, match=r"known: .*`paid`"):
        node.push("payed", [event(1)])


def test_a_retry_is_not_counted_for_drift_and_its_id_belongs_to_one_deployment(node: covey.Client) -> None:
    node.apply(
        replace(LIVE, name="counted"), covey.Monitor(name="counted", deployment="counted", window="1d")
    )
    for _ in range(3):
        node.predict("counted", event(130), record="paid", request_id="counted")
    assert set(node.drift("counted", flush=True)["rows"].to_pylist()) == {1}
    with pytest.raises(covey.InvalidError, match="`counted` was used for other events"):
        node.predict("risk", event(131), record="paid", request_id="counted")
    assert (counts(node, 130), counts(node, 131)) == ([1, 1], [0, 0])


def test_the_command_records_a_file_once(node: covey.Client, tmp_path: Path) -> None:
    file = tmp_path / "events.csv"
    pd.DataFrame([event(140), event(140, 1)]).to_csv(file, index=False)
    for _ in range(2):
        rows = cli(node, "predict", "risk", "--file", str(file), "--record", "paid", "--request-id", "file")
        assert [row["seen"] for row in rows] == [0, 1]
    assert counts(node, 140) == [2, 2]


def test_outputs_read_class_probabilities(node: covey.Client) -> None:
    rows = pd.DataFrame({"x": np.arange(30.0)})
    model = LogisticRegression().fit(rows, np.repeat(["low", "mid", "top"], 10))
    version = node.log_model(model, name="grades", example=rows).version
    outputs = [Output("grade", "predicted_class"), Output("upper", "probability_mid + probability_top")]
    node.apply(covey.Deployment(name="grades", model="grades", version=version, outputs=outputs))
    result = node.predict("grades", rows, raw=True)
    assert result["grade"].to_pylist() == list(model.predict(rows))
    np.testing.assert_allclose(result["upper"].to_pylist(), 1 - model.predict_proba(rows)[:, 0], atol=1e-5)


def test_events_of_one_call_see_only_the_earlier_ones(node: covey.Client) -> None:
    events = [event(110, minutes, amount=float(row)) for row, minutes in enumerate([2, 0, 1, 1])]
    for _ in range(2):
        result = node.predict("risk", events, record="paid", request_id="batch")
        assert (result["seen"].to_pylist(), result.ids[3]) == ([3, 0, 1, 1], "batch/3")
    assert counts(node, 110) == [4, 4]


@pytest.mark.parametrize(
    ("events", "message"),
    [
        ([event(120), event(120, amount=-1.0)], "row 1, for view `by_"),
        ([event(120), event(120, 1, amount=-1.0)], "row 1, for view `by_"),
        ([event(120, event_time=pd.Timestamp("2200-01-01", tz="UTC"))], "tolerance"),
        ([{"card": 120, "shop": 120, "amount": 1.0}], "`event_time` of the events to record is missing"),
        ([{"shop": 120, "amount": 1.0, "event_time": event(0, at)["event_time"]} for at in (0, 1)], "`card`"),
        ([{"shop": 120, "amount": 1.0, "event_time": NOON}], "`card`"),
    ],
)
def test_a_bad_event_writes_nothing(node: covey.Client, events: list[dict[str, Any]], message: str) -> None:
    with pytest.raises(covey.InvalidError, match=message):
        node.predict("risk", events, record="paid")
    assert counts(node, 120) == [0, 0]


def test_concurrent_attempts_on_two_nodes_agree(tmp_path_factory: pytest.TempPathFactory) -> None:
    directory = tmp_path_factory.mktemp("pair")
    with covey.start(directory / "first", timeout=60) as first:
        deploy(first)
        first.predict("risk", ROWS)
        with running(directory / "second", join=first) as node:
            wait_until(lambda: serves(node.endpoint))
            with node.connect() as second, ThreadPoolExecutor(4) as pool:
                alone = second.predict("risk", event(2), record="paid", request_id="pair-1")
                attempts = pool.map(
                    lambda client: client.predict("risk", event(2, 1), record="paid", request_id="pair-2"),
                    [first, second] * 2,
                )
                results = list(attempts)
                wait_until(lambda: len(logged(second, "risk", "pair-")) == 2)
                assert counts(second, 2) == [2, 2]
    assert alone["reasons"].to_pylist() == [["SCORE", "COUNTRY"]]
    assert sorted(result.replayed for result in results) == [False, True, True, True]
    assert [result["seen"].to_pylist() for result in results] == [[1]] * 4


def serves(address: str) -> bool:
    with suppress(covey.Error), covey.connect(address, timeout=2) as client:
        return len(client.predict("risk", ROWS)) == 4
    return False


def test_recording_needs_write_permission_and_outputs_inherit_pii(
    tmp_path_factory: pytest.TempPathFactory,
) -> None:
    with covey.start(tmp_path_factory.mktemp("secured") / "node", timeout=60) as client:
        assert client.node
        deploy(client)
        client.predict("risk", ROWS, ids=list("abcd"))
        assert len(logged(client, "risk", "")) == 4
        scorer = [covey.Grant(actions=["predict", "read", "describe"], kinds=["deployment"])]
        writer = [*scorer, covey.Grant(actions=["write"], kinds=["view"], names=["by_*"])]
        client.apply(covey.Role(name="scoring", grants=scorer), covey.Role(name="recording", grants=writer))
        roles = ("admin", "scoring", "recording")
        tokens = enable_auth(client, **{role: role for role in roles})
        admin, scoring, recording = (
            covey.connect(client.node.endpoint, token=tokens[role]) for role in roles
        )
        with admin, scoring, recording:
            with pytest.raises(covey.PermissionDeniedError):
                scoring.predict("risk", event(2), record="paid")
            result = recording.predict("risk", event(2), record="paid")
            assert result.masked_outputs == ["reasons", "decision"]
            assert (result["decision"].to_pylist(), result["seen"].to_pylist()) == ([None], [0])
            assert set(infer(client, tokens["scoring"])) == {"prediction", "seen", "outputs_version"}
            # The log stays masked after the outputs that read the column are gone.
            admin.apply(replace(LIVE, outputs=[Output("decision", "'approve'")]))
            assert scoring.prediction_log("risk")["decision"].null_count >= 4
            assert admin.prediction_log("risk")["decision"].null_count == 0
