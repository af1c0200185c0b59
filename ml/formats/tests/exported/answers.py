"""Compares ONNX Runtime and LightGBM predictions for exported models with Covey's predictions.

    python answers.py FOLDER

The folder has rows.json and the models; `ml/formats/tests/exported.rs` writes it.
"""

import json
import sys
from pathlib import Path

import lightgbm as lgb
import numpy as np
import onnxruntime as ort


def by_onnx(path, inputs):
    """All numeric ONNX Runtime outputs, row by row."""
    session = ort.InferenceSession(path.read_bytes(), providers=["CPUExecutionProvider"])
    columns = {}
    for name, values in inputs.items():
        texts = any(isinstance(value, str) for value in values)
        column = [value or "" for value in values] if texts else [np.nan if value is None else value for value in values]
        columns[name] = np.array(column, dtype=object if texts else np.float64).reshape(-1, 1)
    predictions = dict(zip([output.name for output in session.get_outputs()], session.run(None, columns)))
    if "label" in predictions:
        assert (predictions["label"] == predictions["probabilities"].argmax(axis=1)).all(), "the label is the greatest"
        return predictions["probabilities"]
    return predictions["prediction"]


def by_lightgbm(path, inputs, width, margins):
    """LightGBM's predictions, with both probabilities for two classes. Raw scores must be bit-identical."""
    model = lgb.Booster(model_file=path)
    indices = {name: index for index, name in enumerate(model.pandas_categorical[0])}
    columns = [
        [indices.get(value, np.nan) for value in values]
        if any(isinstance(value, str) for value in values)
        else [np.nan if value is None else value for value in values]
        for values in inputs.values()
    ]
    rows = np.column_stack(columns).astype(float)
    assert model.predict(rows, raw_score=True).ravel().tolist() == margins, f"the raw scores of {path.name}"
    predictions = model.predict(rows)
    return np.column_stack([1.0 - predictions, predictions]) if predictions.ndim == 1 and width == 2 else predictions


def main():
    """Prints how far each model differs, and fails if one does by more than rounding."""
    directory = Path(sys.argv[1])
    known = json.loads((directory / "rows.json").read_text())
    rows = len(next(iter(known["inputs"].values())))
    far = 0
    for name, expected in known["answers"].items():
        expected = np.array(expected).reshape(rows, -1)
        for path in [directory / f"{name}.onnx", directory / f"{name}.txt"]:
            if not path.exists():
                continue
            is_onnx = path.suffix == ".onnx"
            if is_onnx:
                actual = by_onnx(path, known["inputs"])
            else:
                actual = by_lightgbm(path, known["inputs"], expected.shape[1], known["margins"][name])
            difference = np.abs(np.asarray(actual, dtype=float).reshape(rows, -1) - expected) / np.maximum(1.0, np.abs(expected))
            # Without a link function, the trained model's predictions are its raw scores.
            bound = 1e-6 if is_onnx else 0 if name in ("regression", "quantile", "absolute") else 1e-14
            far += difference.max() > bound
            print(f"{path.name}: {expected.size} answers, at most {difference.max():.1e} apart")
    return int(far > 0)


sys.exit(main())
