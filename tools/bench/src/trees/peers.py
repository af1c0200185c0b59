"""Scores tree ensembles with other libraries, for `covey bench trees`.

    python peers.py FOLDER

The ensembles are trained by LightGBM on numbers that give full trees, and are kept in the folder together with the rows that are scored.
Each line of the input is `prepare SHAPE`, which makes them, or `measure PEER SHAPE ROWS THREADS`. Each is answered with a line of JSON:
`null` or the nanoseconds per row and tree, or an object with an `error`. Every call of a library gets other rows. What is measured
contains the call from Python; single rows go to the C functions of LightGBM and lleaves, which is their fastest way.
"""

import ctypes
import functools
import itertools
import json
import os
import subprocess
import sys
import time
from collections.abc import Callable
from pathlib import Path

import numpy as np

COLUMNS = 22
TRAINING_ROWS = 100_000
ROWS = 200_000
ANSWERS = 20_000
BATCHES = 2_000
# Use the best round, because background load only adds time.
SECONDS = 1.0
ROUND_SECONDS = 0.002
# Some libraries compile ensembles, which takes hours if they are large.
COMPILE_SECONDS = 600

FOLDER = Path(sys.argv[1])

Floats = np.ndarray
Peer = tuple[Callable[[Floats], object], Callable[[object], object]]
"""Converts rows to the library's input format (not timed), and scores them."""


def inputs(seed: int, rows: int) -> Floats:
    """Columns of several kinds: most are normal, some whole, skewed or even."""
    generator = np.random.default_rng(seed)
    columns = generator.standard_normal((rows, COLUMNS))
    columns[:, 3] = np.round(columns[:, 3] * 3)
    columns[:, 7] = np.exp(columns[:, 7] * 2)
    columns[:, 11] = generator.random(rows)
    return columns


def target(x: Floats) -> Floats:
    """A function with enough detail for a thousand trees, and noise."""
    waves = np.sin(x[:, 0] * 2) * x[:, 1] + np.cos(x[:, 11] * 9) * x[:, 12]
    products = x[:, 3] * x[:, 4] * 0.3 + x[:, 5] * x[:, 6] + x[:, 8:11].prod(axis=1)
    curves = np.abs(x[:, 2]) + np.log1p(x[:, 7]) + (x[:, 13:22] ** 2).sum(axis=1) * 0.2
    return waves + products + curves + np.random.default_rng(9).standard_normal(len(x)) * 0.5


@functools.cache
def rows_to_score() -> Floats:
    return inputs(8, ROWS)


def size(shape: str) -> tuple[int, int]:
    trees, leaves = shape.split("x")
    return int(trees), int(leaves)


def written(path: Path, write: Callable[[Path], object]) -> Path:
    """Returns the file, writing it atomically if it does not exist."""
    if not path.exists():
        part = path.with_name(f"part-{path.name}")
        write(part)
        part.rename(path)
    return path


def text(shape: str) -> Path:
    return FOLDER / f"{shape}.txt"


def train(shape: str, path: Path) -> None:
    import lightgbm

    x = inputs(7, TRAINING_ROWS)
    trees, leaves = size(shape)
    parameters = {"objective": "regression", "num_leaves": leaves, "verbose": -1}
    lightgbm.train(parameters, lightgbm.Dataset(x, target(x)), trees).save_model(path)


def prepare(shape: str) -> None:
    """The ensemble, the rows column by column, and LightGBM's predictions for the first of them."""
    import lightgbm

    FOLDER.mkdir(parents=True, exist_ok=True)
    model = written(text(shape), lambda path: train(shape, path))
    written(FOLDER / "rows", lambda path: rows_to_score().T.copy().tofile(path))
    responses = lambda: lightgbm.Booster(model_file=model).predict(rows_to_score()[:ANSWERS])
    written(FOLDER / f"{shape}.answers", lambda path: responses().tofile(path))


def as_they_are(x: Floats) -> Floats:
    return x


def pointer(array: Floats) -> object:
    return array.ctypes.data_as(ctypes.POINTER(ctypes.c_double))


def with_lightgbm(shape: str, single: bool, threads: int) -> Peer:
    import lightgbm
    from lightgbm.basic import _LIB

    booster = lightgbm.Booster(model_file=text(shape))
    if not single:
        return as_they_are, lambda x: booster.predict(x, num_threads=threads)
    fast, length, answer = ctypes.c_void_p(), ctypes.c_int64(), np.zeros(1)
    status = _LIB.LGBM_BoosterPredictForMatSingleRowFastInit(
        booster._handle, 0, 0, -1, 1, COLUMNS, f"num_threads={threads}".encode(), ctypes.byref(fast)
    )
    assert status == 0, "LightGBM refused to prepare single rows"
    to_length, to_answer = ctypes.byref(length), pointer(answer)
    score = _LIB.LGBM_BoosterPredictForMatSingleRowFast
    return pointer, lambda x: (score(fast, x, to_length, to_answer), booster, answer)


def compiled(path: Path, code: str) -> Path:
    """The file that the code writes to `path` in a process of its own, which can be ended."""
    if path.exists():
        return path
    failed = path.with_name(f"{path.name}.failed")
    if not failed.exists():
        try:
            command = [sys.executable, "-c", f"path, text = {str(path)!r}, {str(text(path.stem))!r}\n{code}"]
            subprocess.run(command, check=True, capture_output=True, timeout=COMPILE_SECONDS)
            return path
        except subprocess.TimeoutExpired:
            path.unlink(missing_ok=True)
            failed.write_text(f"did not compile the ensemble within {COMPILE_SECONDS} seconds")
        except subprocess.CalledProcessError as error:
            failed.write_text(error.stderr.decode(errors="replace").strip().splitlines()[-1])
    raise RuntimeError(failed.read_text())


def with_lleaves(shape: str, single: bool, threads: int) -> Peer:
    import lleaves

    # Its documentation says to switch the blocks off for single rows. With more trees, compiling would take hours.
    trees, _ = size(shape)
    whole = single and trees <= 100
    cache = FOLDER / f"{shape}.{'whole' if whole else 'blocks'}-lleaves"
    blocks = f"fblocksize={trees}" if whole else ""
    compiled(cache, f"import lleaves\nlleaves.Model(text).compile(cache=path, {blocks})")
    model = lleaves.Model(text(shape))
    model.compile(cache=cache)
    if not single:
        return as_they_are, lambda x: model.predict(x, n_jobs=threads)
    answer = np.zeros(1)
    to_answer = pointer(answer)
    return pointer, lambda x: (model._c_entry_func(x, to_answer, 0, 1), answer)


def with_xgboost(shape: str, single: bool, threads: int) -> Peer:
    """An ensemble of its own, trained on the same numbers to the same number of leaves."""
    import xgboost

    def train(path: Path) -> None:
        x = inputs(7, TRAINING_ROWS)
        trees, leaves = size(shape)
        parameters = {"max_leaves": leaves, "max_depth": 0, "grow_policy": "lossguide", "learning_rate": 0.1}
        xgboost.train(parameters, xgboost.DMatrix(x, target(x)), trees).save_model(path)

    path = written(FOLDER / f"{shape}.ubj", train)
    booster = xgboost.Booster({"nthread": threads}, model_file=path)
    return as_they_are, booster.inplace_predict


def with_onnxruntime(shape: str, single: bool, threads: int) -> Peer:
    import lightgbm
    import onnxruntime

    def convert(path: Path) -> None:
        from onnxmltools import convert_lightgbm
        from onnxmltools.convert.common.data_types import FloatTensorType

        booster = lightgbm.Booster(model_file=text(shape))
        model = convert_lightgbm(booster, initial_types=[("x", FloatTensorType([None, COLUMNS]))])
        path.write_bytes(model.SerializeToString())

    options = onnxruntime.SessionOptions()
    options.intra_op_num_threads = threads
    path = written(FOLDER / f"{shape}.onnx", convert)
    session = onnxruntime.InferenceSession(path, options, providers=["CPUExecutionProvider"])
    return lambda x: {"x": x.astype(np.float32)}, lambda x: session.run(None, x)


def with_treelite(shape: str, single: bool, threads: int) -> Peer:
    import treelite

    model = treelite.frontend.load_lightgbm_model(text(shape))
    return as_they_are, lambda x: treelite.gtil.predict(model, x, nthread=threads)


def with_tl2cgen(shape: str, single: bool, threads: int) -> Peer:
    """Treelite's compiler."""
    import tl2cgen

    code = (
        "import tl2cgen, treelite\nmodel = treelite.frontend.load_lightgbm_model(text)\n"
        "tl2cgen.export_lib(model, toolchain='gcc', libpath=path, params={'parallel_comp': 16}, nthread=1)"
    )
    predictor = tl2cgen.Predictor(compiled(FOLDER / f"{shape}.so", code), nthread=threads)
    return lambda x: tl2cgen.DMatrix(x, dtype="float64"), predictor.predict


PEERS = {
    "lightgbm": with_lightgbm,
    "xgboost": with_xgboost,
    "onnxruntime": with_onnxruntime,
    "lleaves": with_lleaves,
    "treelite": with_treelite,
    "tl2cgen": with_tl2cgen,
}


@functools.lru_cache(maxsize=2 * len(PEERS))
def loaded(peer: str, shape: str, single: bool, threads: int) -> Peer:
    """The library with the ensemble, ready to score single rows or batches."""
    return PEERS[peer](shape, single, threads)


def measure(peer: str, shape: str, rows: int, threads: int) -> float:
    """Nanoseconds per row and tree."""
    convert, score = loaded(peer, shape, rows == 1, threads)
    data = rows_to_score()
    starts = range(0, min(len(data) - rows + 1, rows * BATCHES), rows)
    batches = itertools.cycle([convert(data[start : start + rows]) for start in starts])
    score(next(batches))
    rounds = []
    start_time = time.perf_counter()
    while not rounds or time.perf_counter() - start_time < SECONDS:
        calls, started = 0, time.perf_counter()
        while (elapsed := time.perf_counter() - started) < ROUND_SECONDS:
            for _ in range(max(1, 64 // rows)):
                score(next(batches))
                calls += 1
        rounds.append(elapsed / (calls * rows * size(shape)[0]) * 1e9)
    return min(rounds)


def answer(words: list[str]) -> float | None:
    match words:
        case ["prepare", shape]:
            return prepare(shape)
        case ["measure", peer, shape, rows, threads]:
            return measure(peer, shape, int(rows), int(threads))
    raise ValueError(f"unknown request {words}")


def main() -> None:
    # Some libraries print; stdout is reserved for responses.
    responses = os.fdopen(os.dup(1), "w")
    os.dup2(2, 1)
    for line in sys.stdin:
        try:
            response = answer(line.split())
        except Exception as error:  # A library that fails is named, and the others go on.
            response = {"error": str(error) or type(error).__name__}
        print(json.dumps(response), file=responses, flush=True)


if __name__ == "__main__":
    main()
