"""An import warns if the model may have been trained on earlier feature definitions."""

from __future__ import annotations

import warnings
from pathlib import Path

import pytest
from lightgbm import LGBMRegressor
from support.launcher import run

import covey


def test_an_import_names_the_revision_of_a_stale_training_set(client: covey.Client, tmp_path: Path) -> None:
    def declare(factor: int) -> None:
        scaled = {"scaled": f"{factor} * x"}
        client.apply(covey.FeatureService(name="s", request={"x": "float64"}, transformations=scaled))

    declare(2)
    examples = {"x": range(50), "y": range(50), "event_time": "2025-01-01"}
    rows = client.build_dataset("d", examples, service="s", label="y").to_pandas()
    edited, same = (
        LGBMRegressor(n_estimators=2, verbose=-1).fit(rows[[it]], rows.y) for it in ("scaled", "x")
    )
    declare(100)
    with pytest.warns(UserWarning, match="`scaled`.*`d@1`.*service_revision=1"):
        client.log_model(edited, name="m", service="s")
    with warnings.catch_warnings():
        warnings.filterwarnings("error", ".*earlier one")
        client.log_model(edited, name="m", service="s", service_revision=1)
        client.log_model(same, name="m", service="s")
    edited.booster_.save_model(tmp_path / "model.txt")
    command = ("model", "import", "m", "--file", tmp_path / "model.txt", "--service", "s")
    assert "--service-revision 1" in run(*command, on=client).stderr
    assert "--service-revision" not in run(*command, "--service-revision", 1, on=client).stderr
