"""Drift detection on a running node: verdicts, segments, references, effects and distributions."""

from __future__ import annotations

from typing import Any

import numpy as np
import pandas as pd
import pytest
from lightgbm import LGBMRegressor
from support.manual import Shell

import covey

TYPES: dict[str, Any] = {
    "x": "float64",
    "idle": "float64",
    "refund": "float64",
    "merchant": "string",
    "country": "string",
}
RANDOM = np.random.default_rng(48)


def payments(count: int) -> pd.DataFrame:
    """Payments whose amounts differ by country, and whose label depends on `x` alone."""
    country = RANDOM.choice(["DE", "FR", "NZ"], count, p=[0.6, 0.3, 0.1])
    x = RANDOM.normal(size=count) + (country == "FR")
    return pd.DataFrame(
        {
            "x": x,
            "idle": RANDOM.normal(size=count),
            "refund": np.where(RANDOM.random(count) < 0.02, RANDOM.uniform(1, 200, count), 0),
            "merchant": [f"m{number}" for number in RANDOM.integers(0, 3000, count)],
            "country": country,
            "bad": RANDOM.random(count) < 1 / (1 + np.exp(3 - x)),
        }
    )


@pytest.fixture(scope="module")
def trained(client: covey.Client) -> covey.Client:
    columns = [covey.Column(name, kind) for name, kind in {**TYPES, "bad": "bool"}.items()]
    client.apply(
        covey.Entity(name="drifting", join_keys={"drifting_id": "int64"}),
        covey.FeatureView(name="drifting", entity="drifting", columns=columns),
        covey.FeatureService(name="drifting", request=TYPES),
    )
    client.push("drifting", payments(12_000).assign(drifting_id=range(12_000)), event_time="2025-01-02")
    spine = covey.Spine(view="drifting", since="2025-01-01", until="2025-02-01")
    client.apply(covey.Dataset(name="drifting", service="drifting", spine=spine, label="bad"))
    client.train(
        "drifting",
        algorithm="gradient_boosting",
        model="drifting",
        alias="live",
        parameters={"n_estimators": 10, "max_depth": 2, "holdout_fraction": 0.25},
        progress=False,
    )
    return client


def replay(client: covey.Client, name: str, days: list[pd.DataFrame], **settings: Any) -> pd.DataFrame:
    """Serves one frame per day from 1 March under a new monitor, and returns the scores."""
    client.apply(
        covey.Deployment(name=name, model=settings.pop("model", "drifting"), alias="live"),
        covey.Monitor(name=name, deployment=name, window="1d", **settings),
    )
    for day, rows in enumerate(days, 1):
        client.predict(name, rows, as_of=f"2025-03-0{day}")
    scores: pd.DataFrame = client.drift(name, flush=True).to_pandas()
    return scores.assign(day=scores["window"].dt.day)


def test_defaults_find_sparse_changes_and_rank_them_by_effect(trained: covey.Client) -> None:
    usual, new, moved = payments(2000), payments(2000), payments(2000)
    new["merchant"] = "new-" + new["merchant"]
    new["refund"] = np.where(RANDOM.random(2000) < 0.1, 50.0, 0)
    moved["x"] += 1
    moved["idle"] += 3
    scores = replay(trained, "sparse", [usual, new, moved, usual.head(50)])
    assert list(scores.groupby("day")["status"].first()) == ["stable", "drifted", "drifted", "too_few_rows"]
    drifted = scores[scores["drifted"]].sort_values("rank")
    second, third = drifted[drifted["day"] == 2], drifted[drifted["day"] == 3]
    reasons = dict(zip(second["feature"], second["reason"], strict=True))
    assert (reasons["merchant"], reasons["refund"]) == ("new_categories", "value")
    assert list(third["feature"]) == ["prediction", "x", "idle"]
    assert (drifted["p_value"] <= 0.004).all()
    means = [trained.predict("sparse", rows).to_pandas()["prediction"].mean() for rows in (usual, moved)]
    assert third["effect"].iloc[1] == pytest.approx(means[1] - means[0], rel=0.3)

    bins = trained.drift_distribution("sparse", "refund", window="2025-03-02").to_pandas().set_index("bin")
    assert bins["rows"]["0"] == (new["refund"] == 0).sum()
    assert (bins["rows"].sum(), bins["reference_rows"].sum()) == (2000, 9000)
    predictions = trained.drift_distribution("sparse", "prediction", window="2025-03-01").to_pandas()
    assert predictions["reference_rows"].sum() == 3000
    with pytest.raises(covey.InvalidError, match="`refnud` is neither"):
        trained.drift_distribution("sparse", "refnud")
    newest = trained.drift("sparse", until="2025-03-04", limit=2).to_pandas()
    assert set(newest["window"].dt.day) == {2, 3}


def test_explicit_thresholds_replace_the_default_rule(trained: covey.Client) -> None:
    days = [payments(5000) for _ in range(2)]
    days[0]["idle"] += 0.5
    days[1]["idle"] += 1
    scores = replay(trained, "explicit", days, psi_threshold=0.5, js_threshold=0.8, watch=["idle"])
    idle = scores[scores["feature"] == "idle"]
    assert list(idle["window_drifted"]) == [False, True]
    assert list(idle["excess_psi"]) == pytest.approx([0.25, 1.0], rel=0.25)


def test_an_alert_names_the_segment_that_drifted(trained: covey.Client, shell: Shell) -> None:
    mix, local = payments(12_000), payments(4000)
    # More French payments change `x` as a whole, but not within any country.
    mix = mix[(mix["country"] != "DE") | (mix.index % 2 == 0)]
    local.loc[local["country"] == "NZ", "x"] += 1
    scores = replay(trained, "countries", [mix, local], segments=["country", "contry"], watch=["x"])
    assert [list(each) for each in scores.groupby("day")["drifted_segments"].first()] == [[], ["country=NZ"]]
    assert not scores["drifted"][scores["day"] == 2].any()
    (alert,) = trained.drift_alerts("countries", segment="country=NZ").to_pandas().to_dict("records")
    assert (alert["window"].day, list(alert["features"]), list(alert["segments"])) == (
        2,
        ["prediction", "x"],
        ["country=NZ"],
    )
    part = trained.drift("countries", segment="country=NZ").to_pandas()
    assert list(part["rows"].unique()) == [(rows["country"] == "NZ").sum() for rows in (mix, local)]

    assert trained.node
    shell.environment["COVEY_ENDPOINT"] = f"http://{trained.node.endpoint}"
    listed = shell.json("covey drift list countries --segments --limit 1")
    assert {each["segment"]: each["status"] for each in listed} == {
        "country=DE": "stable",
        "country=FR": "stable",
        "country=NZ": "drifted",
        "contry=(unavailable)": "no_reference",
    }
    shown = shell.json("covey drift show countries x --segment country=NZ")
    assert sum(each["rows"] for each in shown["bins"]) == (local["country"] == "NZ").sum()
    assert 800 < shown["reference_rows"] < 1000


def test_an_imported_model_has_segments_from_its_reference_rows(client: covey.Client, shell: Shell) -> None:
    def sample() -> pd.DataFrame:
        mobile = RANDOM.integers(0, 2, 3000)
        return pd.DataFrame({"mobile": mobile.astype(float), "x": RANDOM.normal(size=3000) + 2 * mobile})

    assert client.node
    shell.environment["COVEY_ENDPOINT"] = f"http://{client.node.endpoint}"
    reference, swapped = sample(), sample()
    reference.to_parquet(shell.directory / "usual.parquet")
    model = LGBMRegressor(n_estimators=5, verbose=-1).fit(reference, reference["x"])
    model.booster_.save_model(shell.directory / "model.txt")
    shell.run("covey model import devices --file model.txt --reference usual.parquet --alias live")
    swapped["mobile"] = 1 - swapped["mobile"]
    scores = replay(client, "devices", [sample(), swapped], model="devices", segments="mobile")
    assert not scores["drifted"].any()
    assert [len(each) for each in scores.groupby("day")["drifted_segments"].first()] == [0, 2]


@pytest.mark.parametrize(
    ("name", "reference", "expected"),
    [
        ("previous", covey.DriftReference(previous="2d"), ["no_reference"] * 2 + ["stable", "drifted"]),
        (
            "period",
            covey.DriftReference(since="2025-03-01", until="2025-03-02"),
            ["no_reference", "too_few_rows", "stable", "drifted"],
        ),
    ],
)
def test_served_rows_can_be_the_reference(
    trained: covey.Client, name: str, reference: covey.DriftReference, expected: list[str]
) -> None:
    sizes = [1000, 1000 if name == "previous" else 50, 1000]
    days = [payments(size).assign(idle=lambda rows: rows["idle"] + 3) for size in sizes] + [payments(1000)]
    scores = replay(trained, name, days, reference=reference, watch=["idle"])
    assert list(scores.groupby("day")["status"].first()) == expected
    bins = trained.drift_distribution(name, "idle").to_pandas()
    assert bins["reference_rows"].sum() == 1000


def test_a_new_window_length_starts_new_counters(trained: covey.Client) -> None:
    replay(trained, "resized", [payments(300)])
    trained.apply(covey.Monitor(name="resized", deployment="resized", window="1h"))
    trained.predict("resized", payments(200), as_of="2025-03-01")
    assert list(trained.drift("resized", flush=True).to_pandas()["rows"].unique()) == [300, 200]
