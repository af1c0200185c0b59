"""Trains models, converts them to ONNX, and writes them with rows and ONNX Runtime's predictions.

    python onnx_models.py FOLDER [--small] [--only PART_OF_A_NAME]

For each model the folder gets NAME.onnx and NAME.json: the columns of some rows, the names of the answers, and for each row the
answers of ONNX Runtime and, for information, of the library that trained the model. `--small` writes the models that are committed
under `ml/formats/tests/data/onnx`. `onnx_parity.rs` compares all of them.

The answer for a row is the one that ONNX Runtime gives when the row stands first in a batch, on one thread: some of its operators add
in another order for a single row, for later rows, or on several threads. `own_ulps` says by how much its answers for the whole batch
differ from that.
"""

import argparse
import json
import sys
import warnings
from collections.abc import Callable
from dataclasses import dataclass
from pathlib import Path
from typing import Any

import numpy as np
import onnxruntime
import pandas as pd
from numpy.typing import NDArray
from onnx import ModelProto

warnings.filterwarnings("ignore")

import onnx_layers  # noqa: E402, F401
from onnx_estimators import CASES, Case  # noqa: E402

ROWS = 24
SMALL_ROWS = 12


@dataclass
class Answers:
    """The predictions for some rows, and the names of their columns as far as the file has them."""

    values: NDArray[Any]
    names: list[str] | None


def run(session: onnxruntime.InferenceSession, inputs: dict[str, NDArray[Any]]) -> Answers:
    """The numeric outputs of a session, concatenated by column."""
    columns: list[NDArray[Any]] = []
    names = None
    for output, value in zip(session.get_outputs(), session.run(None, inputs)):
        if isinstance(value, list):  # a map from classes to probabilities for each row
            names = [str(key) for key in value[0]]
            columns.append(np.array([list(row.values()) for row in value], dtype=np.float32))
        elif output.type in ("tensor(float)", "tensor(double)"):
            columns.append(value.reshape(len(value), -1))
    return Answers(np.concatenate(columns, axis=1), names)


def ulps(left: NDArray[Any], right: NDArray[Any]) -> int:
    """The largest number of steps of float between two arrays."""

    def index(values: NDArray[Any]) -> NDArray[np.int64]:
        bits = np.asarray(values, np.float32).view(np.int32).astype(np.int64)
        return np.where(bits < 0, -(2**31) - bits, bits)

    equal = np.isnan(left) & np.isnan(right)
    return int(np.where(equal, 0, np.abs(index(left) - index(right))).max(initial=0))


def numbers(values: NDArray[Any]) -> list[Any]:
    """Numbers in their shortest round-trip form, and non-finite values as strings."""

    def number(value: Any) -> Any:
        if not np.isfinite(value):
            return str(value)
        return float(np.format_float_scientific(value, unique=True, trim="-")) if value.dtype.kind == "f" else int(value)

    return [number(value) for value in values]


def columns(case: Case, rows: pd.DataFrame) -> list[dict[str, Any]]:
    """The columns as the test reads them."""
    written = []
    for name, column in rows.items():
        if column.dtype == object or str(column.dtype).startswith("str"):
            written.append({"name": str(name), "texts": [str(value) for value in column]})
        else:
            written.append({"name": str(name), "numbers": numbers(column.to_numpy())})
    return written


def row_shape(shape: list[Any]) -> list[int]:
    """The dimensions of a row of an input."""
    return shape[1:] if len(shape) > 2 else [-1]


def feed(session: onnxruntime.InferenceSession, rows: pd.DataFrame) -> dict[str, NDArray[Any]]:
    """The rows as the inputs of a session: one matrix, or an input for each column."""
    types = {"tensor(float)": np.float32, "tensor(double)": np.float64, "tensor(int64)": np.int64, "tensor(string)": object}
    inputs = session.get_inputs()
    if len(inputs) == 1:
        return {inputs[0].name: rows.to_numpy().astype(types[inputs[0].type]).reshape(len(rows), *row_shape(inputs[0].shape))}
    return {entry.name: rows[[entry.name]].to_numpy().astype(types[entry.type]) for entry in inputs}


def extremes(rows: pd.DataFrame) -> pd.DataFrame:
    """Rows that no model was trained on: zeros, very small and very large numbers, and missing ones."""
    real = [name for name in rows if rows[name].dtype.kind == "f"]
    whole = [name for name in rows if rows[name].dtype.kind == "i"]
    added = rows.iloc[:6].copy()
    for row, value in enumerate([0.0, 1e-30, 1e6, -1e6, 3e38, np.nan]):
        added.loc[added.index[row], real] = np.float32(value)
        added.loc[added.index[row], whole] = 0 if row < 3 else 10**6
    return pd.concat([rows, added], ignore_index=True)


def write(case: Case, folder: Path, rows_wanted: int) -> str:
    """Trains, converts, evaluates and writes one model. Returns a summary line."""
    model, rows, own = case.make()
    usual = rows.iloc[:rows_wanted]
    # Sums of huge numbers have no right digits where they are added in another order.
    rows = usual if case.digits else extremes(usual)
    content = model.SerializeToString()
    options = onnxruntime.SessionOptions()
    options.intra_op_num_threads = 1
    options.log_severity_level = 3
    session = onnxruntime.InferenceSession(content, options, providers=["CPUExecutionProvider"])
    inputs = feed(session, rows)
    try:
        batch = run(session, inputs)
    except onnxruntime.capi.onnxruntime_pybind11_state.Fail:  # the last row has missing numbers, which some operators reject
        rows = rows.iloc[:-1]
        inputs = feed(session, rows)
        batch = run(session, inputs)
    first = []
    for row in range(len(rows)):
        repeated = {name: np.repeat(value[row : row + 1], 4, axis=0) for name, value in inputs.items()}
        first.append(run(session, repeated).values[0])
    predictions = np.stack(first)
    trained = own(usual) if own else None
    spread = ulps(predictions, batch.values)
    described = {
        "model": case.about,
        "inputs": columns(case, rows),
        "names": batch.names,
        "answers": [numbers(row) for row in predictions],
        "own_ulps": spread,
        "digits": case.digits,
        "trained": None if trained is None else [numbers(row) for row in np.asarray(trained).reshape(len(usual), -1)],
    }
    (folder / f"{case.name}.onnx").write_bytes(content)
    (folder / f"{case.name}.json").write_text(json.dumps(described, separators=(",", ":")) + "\n")
    operators = " ".join(sorted({node.op_type for node in model.graph.node}))
    return f"{case.name}: {len(content)} bytes, own difference {spread} ulps, {operators}"


def main() -> int:
    """Writes the models selected by the arguments."""
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("folder", type=Path)
    parser.add_argument("--small", action="store_true", help="only the committed ones, with fewer rows")
    parser.add_argument("--only", default="", help="part of a name")
    arguments = parser.parse_args()
    arguments.folder.mkdir(parents=True, exist_ok=True)
    failed = 0
    for case in CASES:
        if arguments.only not in case.name or (arguments.small and not case.small):
            continue
        try:
            print(write(case, arguments.folder, SMALL_ROWS if arguments.small else ROWS), flush=True)
        except Exception as error:  # the next model may still do
            failed += 1
            print(f"{case.name}: FAILED {type(error).__name__}: {str(error)[:300]}", flush=True)
    print(f"{len(CASES)} models, {failed} failed")
    return int(failed > 0)


if __name__ == "__main__":
    sys.exit(main())
