"""Without the Python runtime, a nearest-neighbor model is served only if its distance ties do not matter."""

from __future__ import annotations

import ast
import itertools
from pathlib import Path
from typing import Any

import numpy as np
import pytest
from numpy.testing import assert_allclose
from sklearn.impute import KNNImputer
from sklearn.linear_model import Ridge
from sklearn.model_selection import GridSearchCV
from sklearn.neighbors import KNeighborsClassifier, KNeighborsRegressor
from sklearn.pipeline import Pipeline, make_pipeline
from sklearn.preprocessing import StandardScaler

import covey
from covey.importing import native
from covey.importing.signature import Input, Signature

RANDOM = np.random.default_rng(1)
# Many points are equally far from each grid point.
GRID = RANDOM.permutation(np.array(list(itertools.product(range(10, 18), repeat=2)), dtype=float))
TARGET = RANDOM.normal(size=len(GRID))
SCATTERED, UNSEEN = RANDOM.uniform(10, 17, (2, *GRID.shape))
# Rows without ties, so that only the probes can find a difference.
EXAMPLE = UNSEEN[:20]


@pytest.mark.parametrize(
    ("model", "example"),
    [
        (KNeighborsRegressor(2), EXAMPLE),
        (KNeighborsRegressor(1), None),
        (make_pipeline(StandardScaler(), KNeighborsRegressor(2)), None),
    ],
    ids=["training rows", "midpoints", "scaled"],
)
def test_a_model_that_differs_on_ties_is_rejected(client: covey.Client, model: Any, example: Any) -> None:
    model.fit(GRID, TARGET)
    with pytest.raises(covey.InvalidError, match=r"row \d+: .*distance ties") as caught:
        client.log_model(model, name="tied", alias="live", example=example, runtime="native")
    assert 'runtime="auto"' in caught.value.next_step
    reason = caught.value.reason
    row = ast.literal_eval(reason[reason.index("{") : reason.index("}") + 1])
    # The reported row is a tie between the last neighbor and the next one.
    count = (model[-1] if isinstance(model, Pipeline) else model).n_neighbors
    distances = np.sort(np.linalg.norm(GRID - list(row.values()), axis=1))
    assert distances[count - 1] == pytest.approx(distances[count])
    with pytest.raises(covey.NotFoundError):
        client.get("model", "tied")


def test_a_tie_between_grid_lines_is_found(client: covey.Client) -> None:
    random = np.random.default_rng(0)
    random.normal(size=120)
    rows = random.integers(0, 4, (60, 2)).astype(float)
    # The conversion of this model matches on the grid and its midpoints, but not at (1.75, 2).
    model = KNeighborsClassifier(3).fit(rows, random.integers(0, 2, 60))
    with pytest.raises(covey.InvalidError, match="distance ties"):
        client.log_model(model, name="quarters", example=rows, runtime="native")


def test_the_python_runtime_is_preferred_and_otherwise_recommended(
    client: covey.Client, tmp_path: Path
) -> None:
    model = KNeighborsRegressor(2).fit(GRID, TARGET)
    assert client.log_model(model, name="tied_python", example=EXAMPLE).runtime == "python"
    with covey.start(tmp_path / "node", timeout=60) as plain:
        with pytest.raises(covey.InvalidError, match=r"(?s)row \d+: .*'x1': .*python_runtime=True"):
            plain.log_model(model, name="tied", example=EXAMPLE)
        with pytest.warns(UserWarning, match="did not on any probe"):
            assert plain.log_model(model.fit(SCATTERED, TARGET), name="untied").runtime == "native"


@pytest.mark.parametrize(
    ("name", "model", "rows"),
    [("scattered", KNeighborsClassifier(3), SCATTERED), ("everyone", KNeighborsClassifier(len(GRID)), GRID)],
)
def test_a_model_whose_ties_do_not_matter_is_served(
    client: covey.Client, name: str, model: Any, rows: Any
) -> None:
    model.fit(rows, np.where(TARGET > 0, "high", "low"))
    with pytest.warns(UserWarning, match="did not on any probe"):
        client.log_model(model, name=name, alias="live", example=EXAMPLE, runtime="native")
    served = client.load_model(name).predict(UNSEEN)
    assert_allclose(np.column_stack([served["high"], served["low"]]), model.predict_proba(UNSEEN), atol=1e-6)


@pytest.mark.parametrize(
    "model",
    [
        make_pipeline(KNNImputer(), Ridge()),
        make_pipeline(GridSearchCV(Pipeline([("last", Ridge())]), {"last": [KNeighborsRegressor()]}, cv=2)),
    ],
    ids=["imputer", "nested search"],
)
def test_neighbors_inside_a_pipeline_are_recognized(model: Any) -> None:
    signature = Signature((Input("x0"), Input("x1")), method="predict", outputs=("prediction",))
    assert next(native.conversions(model.fit(GRID, TARGET), signature)).breaks_ties
