"""Prediction logs that are spread over groups, sampled, or written faster than they are flushed."""

from __future__ import annotations

from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from dataclasses import replace

import pytest
from support.launcher import cli, run
from support.scenarios.decisions import deploy
from support.scenarios.prediction_log import logged, logging_deployment, predict

import covey

SAMPLE = "covey__log_sample"


@pytest.fixture(scope="module")
def node(tmp_path_factory: pytest.TempPathFactory) -> Iterator[covey.Client]:
    with covey.start(tmp_path_factory.mktemp("logs") / "node", timeout=60) as client:
        deploy(client)
        yield client


def test_a_spread_log_keeps_its_order_and_joins_labels_in_either_order(node: covey.Client) -> None:
    node.apply(logging_deployment("spread"))
    assert node.label("spread", [f"p{number}" for number in range(100)], 1).waiting == 100
    ids = predict(node, "spread", range(300))
    predict(node, "spread", range(50))
    assert [row["id"] for row in logged(node, "spread")] == ids
    result = node.label("spread", ids[50:200], 0)
    assert (result.joined, result.repeated, result.unmatched) == (100, 50, 0)
    assert [row["label"] for row in logged(node, "spread")] == [1] * 100 + [0] * 100 + [None] * 100
    quality = node.performance("spread").to_pylist()[0]
    assert (quality["predictions"], quality["labels"]) == (300, 200)

    cli(node, "feature", "erase", "--entity", "card=1003")
    assert [row["id"] for row in logged(node, "spread")] == [it for it in ids if not it.endswith("3")]
    assert node.performance("spread").to_pylist()[0]["labels"] == 180


def test_one_correction_too_many_rejects_those_of_all_groups(node: covey.Client) -> None:
    node.apply(logging_deployment("corrected"))
    ids = predict(node, "corrected", range(40))
    logged(node, "corrected")
    node.label("corrected", ids, 0)
    for turn in range(1, 17):
        node.label("corrected", ids[:1], turn % 2, correct=True)
    with pytest.raises(covey.InvalidError, match="corrections of prediction `p0`"):
        node.label("corrected", ids, 1, correct=True)
    assert {row["label"] for row in logged(node, "corrected")} == {0}


def test_a_sample_is_chosen_by_id_and_readers_report_it(
    node: covey.Client, caplog: pytest.LogCaptureFixture
) -> None:
    sampled = replace(logging_deployment("sampled"), log_sample=0.25)
    node.apply(sampled, replace(sampled, name="twin"))
    ids = predict(node, "sampled", range(1000))
    predict(node, "twin", range(1000))
    rows = logged(node, "sampled")
    assert 190 < len(rows) < 310
    assert {row[SAMPLE] for row in rows} == {0.25}
    assert [row["id"] for row in logged(node, "twin")] == [row["id"] for row in rows]

    # Lowering the share does not affect the labels of predictions that are logged already.
    node.apply(replace(sampled, log_sample=0.01))
    result = node.label("sampled", ids, [number % 2 for number in range(1000)])
    assert (result.joined, result.unsampled, result.unmatched) == (len(rows), 1000 - len(rows), 0)
    assert node.performance("sampled").to_pylist()[0]["predictions"] == len(rows)
    assert "`log_sample` 0.25" in caplog.text


@pytest.mark.parametrize("shares", [(0.5, 0.05), (1.0, 0.05), (0.5, 0.2, 0.05)])
def test_lowering_the_share_keeps_labels_of_unflushed_predictions(
    node: covey.Client, shares: tuple[float, ...]
) -> None:
    name = f"lowered-{len(shares)}-{int(shares[0] * 100)}"
    node.apply(replace(logging_deployment(name), log_sample=shares[0]))
    ids = predict(node, name, range(200))
    for share in shares[1:]:
        node.apply(replace(logging_deployment(name), log_sample=share))
    result = node.label(name, ids, 1)
    rows = logged(node, name)
    assert len(rows) > 70
    assert [row["label"] for row in rows] == [1] * len(rows)
    assert (result.joined + result.waiting, result.unsampled) == (len(rows), 200 - len(rows))


def test_a_repeated_id_keeps_the_share_of_its_first_row(node: covey.Client) -> None:
    node.apply(replace(logging_deployment("raised"), log_sample=0.5))
    predict(node, "raised", range(200))
    first = {row["id"] for row in logged(node, "raised")}
    assert 70 < len(first) < 130
    node.apply(replace(logging_deployment("raised"), log_sample=1.0))
    ids = predict(node, "raised", range(400))
    shares = [(row["id"], row[SAMPLE]) for row in logged(node, "raised")]
    assert sorted(shares) == [(it, 0.5 if it in first else None) for it in sorted(ids)]


@pytest.mark.parametrize(
    ("option", "value", "field", "expected"),
    [
        ("--log-sample", "0.05", "log_sample", 0.05),
        ("--log-retention", "2h", "log_retention", "2h"),
    ],
)
def test_log_options_need_the_flag_only_without_logging(
    node: covey.Client, option: str, value: str, field: str, expected: object
) -> None:
    name = option.removeprefix("--")
    node.apply(replace(logging_deployment(name), log_predictions=False))
    rejected = run("deploy", name, option, value, on=node, code=2)
    assert option in rejected.stderr
    assert "--log-predictions" in rejected.stderr
    cli(node, "deploy", name, "--log-predictions")
    assert cli(node, "deploy", name, option, value)[field] == expected


@pytest.mark.parametrize("share", [0, -0.5, 1.5, float("nan")])
def test_an_invalid_share_is_rejected(node: covey.Client, share: float) -> None:
    with pytest.raises(covey.InvalidError, match="log_sample"):
        node.apply(replace(logging_deployment("invalid"), log_sample=share))


@pytest.mark.long
def test_concurrent_deployments_lose_no_prediction(node: covey.Client) -> None:
    names = [f"busy-{number}" for number in range(4)]
    node.apply(*map(logging_deployment, names))
    with ThreadPoolExecutor(len(names)) as pool:
        sent = list(pool.map(lambda name: predict(node, name, range(5000)), names))
    for name, ids in zip(names, sent, strict=True):
        assert sorted(row["id"] for row in logged(node, name)) == sorted(ids)
