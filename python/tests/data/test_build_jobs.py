"""Training set builds and batch predictions that are submitted without waiting."""

from __future__ import annotations

import numpy as np
import pandas as pd
import pytest

import covey
from covey.offline import datasets
from covey.transport import api, effects
from covey.wire import features_pb2, training_pb2

COUNT = 5_000
ROWS = pd.DataFrame(
    {
        "size": np.arange(COUNT) % 97 / 10,
        "event_time": pd.date_range("2026-01-01", periods=COUNT, freq="s"),
    }
).assign(large=lambda rows: rows["size"] > 5)


def test_parts_give_the_rows_of_a_single_file_and_can_be_scored(client: covey.Client) -> None:
    client.apply(covey.FeatureService(name="parted", views=[], request={"size": "float64"}))
    whole = client.build_dataset("parted", ROWS, service="parted", label="large").to_pandas()

    job = client.submit_dataset("parted", part_rows=1_000)
    finished = client.wait_for_job(job)
    assert (finished["dataset"], finished["version"], finished["build"]["rows"]) == ("parted", 2, COUNT)
    pd.testing.assert_frame_equal(client.dataset("parted", 2).to_pandas(), whole)

    client.train("parted", algorithm="logistic_regression", model="parted", alias="live")
    client.apply(covey.Deployment(name="parted", model="parted", alias="live"))
    scoring = client.submit_predictions("parted", dataset="parted@2")
    client.wait_for_job(scoring)
    scores = client.scan_predictions(scoring).to_table().to_pandas()
    assert scores["size"].tolist() == ROWS["size"].tolist()
    assert ((scores["prediction"] > 0.5) == ROWS["large"]).mean() > 0.95


def test_invalid_options_are_rejected_before_anything_is_submitted(client: covey.Client) -> None:
    with pytest.raises(covey.InvalidError, match="part_rows is 0"):
        client.submit_dataset("parted", part_rows=0)
    with pytest.raises(covey.InvalidError, match="`service`"):
        client.submit_dataset("parted", ROWS)


def test_a_build_is_followed_through_another_node_only_if_it_has_a_job() -> None:
    spec, lost = features_pb2.DatasetSpec(name="parted"), covey.UnavailableError("node is down", "retry")
    plan = datasets.build(spec, lambda *_: None)
    next(plan).on_message(features_pb2.BuildDatasetProgress(job="parted-build-1"))
    assert plan.throw(lost).method == api.WATCH_JOB
    assert isinstance(plan.throw(lost), effects.Sleep)
    # Only unary calls fail over.
    request = training_pb2.GetJobRequest(id="parted-build-1").SerializeToString()
    assert next(plan) == effects.Call(api.GET_JOB, request)
    watch = plan.send(training_pb2.Job(state=training_pb2.JOB_STATE_RUNNING))
    watch.on_message(training_pb2.Job(state=training_pb2.JOB_STATE_SUCCEEDED, version=3))
    with pytest.raises(StopIteration) as done:
        next(plan)
    assert done.value.value == 3

    plan = datasets.build(spec, lambda *_: None)
    next(plan)
    with pytest.raises(covey.UnavailableError):
        plan.throw(lost)
