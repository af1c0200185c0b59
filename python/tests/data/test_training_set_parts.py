"""Training sets of several parts have the same rows as one part; negative sampling weights its rows."""

from __future__ import annotations

from collections.abc import Iterator
from dataclasses import replace

import numpy as np
import pandas as pd
import pyarrow as pa
import pytest
from support.launcher import cli

import covey
from covey import Column

COUNT = 1_200
RANDOM = np.random.default_rng(0)
CAPS = pd.DataFrame({"id": range(40), "cap": RANDOM.uniform(100, 1_000, 40)})
CAPS["event_time"] = pd.Timestamp("2024-12-01", tz="UTC")
ROWS = pd.DataFrame({"id": RANDOM.integers(0, 50, COUNT), "number": range(COUNT)})
ROWS["bad"] = RANDOM.random(COUNT) < 0.1
ROWS["grade"] = ROWS.number % 3
# With three timestamps, parts must split examples that share a time, and even an entity.
ROWS["event_time"] = pd.Timestamp("2025-01-01", tz="UTC") + pd.to_timedelta(RANDOM.integers(0, 3, COUNT), "D")
SPINE = covey.Spine(view="payments", since="2025-01-01", until="2025-02-01", keep_ties=True)
DATASET = covey.Dataset(name="all", service="risk", label="bad", spine=SPINE)
SAMPLING = covey.NegativeSampling(0.25, seed=7)


@pytest.fixture(scope="module")
def node(tmp_path_factory: pytest.TempPathFactory) -> Iterator[covey.Client]:
    with covey.start(tmp_path_factory.mktemp("parts") / "node", timeout=60) as client:
        columns = [Column("number", "int64"), Column("bad", "bool"), Column("grade", "int64")]
        client.apply(
            covey.Entity(name="card", join_keys={"id": "int64"}),
            covey.FeatureView(name="cards", entity="card", columns=[Column("cap", "float64")]),
            covey.FeatureView(name="payments", entity="card", columns=columns),
            covey.FeatureService(name="risk", views=[covey.Selection("cards")], request={"number": "int64"}),
        )
        client.push("cards", CAPS)
        client.push("payments", ROWS)
        yield client


def rows_of(client: covey.Client, name: str) -> pd.DataFrame:
    frame: pd.DataFrame = pa.table(client.dataset(name)).to_pandas()
    return frame


def check_sample(sample: pd.DataFrame) -> None:
    assert set(sample[sample.bad].number) == set(ROWS[ROWS.bad].number)
    assert 0.2 < (~sample.bad).sum() / (~ROWS.bad).sum() < 0.3
    assert list(sample.sample_weight) == list(np.where(sample.bad, 1.0, 4.0))


def rebuild_in_parts(client: covey.Client, name: str) -> pd.DataFrame:
    assert cli(client, "dataset", "rebuild", name, "--part-rows", "100")["partitions"] > 2
    cli(client, "dataset", "verify", name)
    return rows_of(client, name)


def test_parts_of_a_view_spine_have_the_rows_of_the_whole_in_order(node: covey.Client) -> None:
    node.apply(DATASET)
    whole = rows_of(node, "all")
    expected = ROWS.sort_values(["event_time", "id", "number"], ascending=[True, True, False])
    assert list(whole.number) == list(expected.number)
    np.testing.assert_array_equal(whole.cards__cap, expected.id.map(CAPS.cap))
    pd.testing.assert_frame_equal(rebuild_in_parts(node, "all"), whole)


def test_a_sampled_view_spine_keeps_positives_and_weights_negatives(node: covey.Client) -> None:
    node.apply(replace(DATASET, name="sampled", negative_sampling=SAMPLING))
    sample = rows_of(node, "sampled")
    check_sample(sample)
    assert node.dataset("sampled").weight_column == "sample_weight"
    pd.testing.assert_frame_equal(rebuild_in_parts(node, "sampled"), sample)


def test_a_sampled_file_spine_keeps_its_order_in_parts(node: covey.Client) -> None:
    node.build_dataset("file", ROWS, service="risk", label="bad", negative_sampling=SAMPLING)
    sample = rows_of(node, "file")
    check_sample(sample)
    assert sample.number.is_monotonic_increasing
    pd.testing.assert_frame_equal(rebuild_in_parts(node, "file"), sample)


def test_sampling_needs_a_binary_label_and_a_fraction(node: covey.Client) -> None:
    sampled = replace(DATASET, name="rejected", negative_sampling=SAMPLING)
    with pytest.raises(covey.InvalidError, match="`grade` has the value 2"):
        node.apply(replace(sampled, label="grade"))
    with pytest.raises(covey.InvalidError, match="`label` is not set"):
        node.apply(replace(sampled, label=None))
    with pytest.raises(covey.InvalidError, match=r"negative_sampling\.fraction"):
        node.apply(replace(sampled, negative_sampling=covey.NegativeSampling(1.5)))
