"""Model versions that predict locally, with the same code as a deployment.

Native models are scored by the bundled `covey` binary, and Python-runtime models by the runtime's predictor.
"""

from __future__ import annotations

import json
import os
import subprocess
import tempfile
from collections.abc import Iterable, Sequence
from pathlib import Path
from typing import Any

import numpy as np
import numpy.typing as npt
import pyarrow as pa
import pyarrow.compute as pc

from .calls import checked
from .calls.references import ModelName
from .deployments.serving import NO_OUTPUTS, Predictions, prediction_table
from .errors import InvalidError, PermissionDeniedError
from .importing.arguments import check_exact
from .importing.results import Outputs
from .importing.signature import Column, Tensor
from .node import find_binary
from .registry import artifacts
from .registry.versions import find_version
from .transport.effects import Plan
from .values import columns, components, tensors
from .values.casts import cast_table
from .values.tables import Rows, require_columns, to_table
from .wire import serving_pb2 as serving

# Describes the version whose files are in the same directory.
MANIFEST = "covey-version.json"
_PYTHON = "python"
# Rows per run of the scorer, which bounds its memory.
_ROWS_MAX = 100_000

_Numbers = npt.NDArray[np.float64]


class LocalModel:
    """A model version that predicts without a cluster."""

    def __init__(self, manifest: dict[str, Any], scorer: _NativeScorer | _PythonScorer) -> None:
        self.model: str = manifest["model"]
        self.version: int = manifest["version"]
        self.algorithm: str = manifest["algorithm"]
        self.inputs: list[str] = manifest["inputs"]
        # The output names; empty if there is only `prediction`.
        self.outputs = scorer.outputs
        self.classes = scorer.outputs if scorer.has_classes else []
        # The unpickled object of a Python-runtime version; otherwise `None`.
        self.original: Any = scorer.original
        # The names of the outputs that keep their type.
        self.columns = [each.name for each in scorer.columns]
        self._scorer = scorer
        self._temporary: tempfile.TemporaryDirectory[str] | None = None

    @checked
    def predict(self, rows: Rows) -> Predictions:
        """Scores rows that contain the model's `inputs`, as `Client.predict` does with `raw=True`."""
        scorer = self._scorer
        rows, shapes = tensors.to_flat_table(rows, self.inputs)
        tensors.check(shapes, {each.name: list(each.shape) for each in scorer.tensors})
        table = components.expand_columns(
            to_table(rows, self.inputs), self.inputs, is_exact=scorer.original is not None
        )
        reply = serving.PredictReply(
            model=self.model, version=self.version, outputs=self.outputs, classes=bool(self.classes)
        )
        if table.num_rows:
            for name in sorted(scorer.optional - set(table.column_names)):
                table = table.append_column(name, pa.nulls(table.num_rows))
            require_columns(table, self.inputs)
            table = scorer.adapt(cast_table(table.select(self.inputs)))
        typed = []
        for start in range(0, table.num_rows, _ROWS_MAX):
            page, kinds = table.slice(start, _ROWS_MAX), zip(self.inputs, scorer.is_text, strict=True)
            predictions, outputs = scorer.score(
                {name: _input_values(name, page.column(name), is_text=is_text) for name, is_text in kinds}
            )
            if outputs.columns:
                typed.append(pa.table(list(outputs.columns), names=self.columns))
            else:
                self._check(outputs.numbers if self.outputs else predictions[:, None], start)
            reply.predictions.extend(predictions.tolist())
            reply.values.extend(outputs.numbers.ravel().tolist() if self.outputs else ())
        if typed:
            described = (
                serving.OutputValues.Column(from_model=True, shape=it.shape) for it in scorer.columns
            )
            values = serving.OutputValues(
                version=NO_OUTPUTS, table=columns.encode(pa.concat_tables(typed)), columns=described
            )
            reply.output_values.CopyFrom(values)
        return Predictions(prediction_table(reply, pa.table({})), [reply], pa.table({}))

    def _check(self, outputs: _Numbers, start: int) -> None:
        """Rejects rows without a prediction. With several targets, some may be missing."""
        failed = np.isnan(outputs).any(axis=1) if self.classes else np.isnan(outputs).all(axis=1)
        if failed.any():
            reason = (
                f"version {self.version} of model `{self.model}` returns NaN in row {start + failed.argmax()}"
            )
            raise InvalidError(reason, "check that row for missing values and unknown categories")

    def __repr__(self) -> str:
        return f"LocalModel({self.model}@{self.version}, {self.algorithm}, inputs={self.inputs})"


def load_model(
    model: ModelName,
    version: int | None = None,
    *,
    alias: str | None = None,
    directory: str | os.PathLike[str] | None = None,
) -> Plan[LocalModel]:
    """Downloads a model version, by default the newest, and returns an object that predicts locally.

    Loading a Python-runtime version unpickles it, which runs its author's code in this process. Load only
    versions that you trust. Their requirements must already be installed.

    Args:
        model: The model name.
        version: The version number, starting at 1.
        alias: An alias to resolve instead of a version number.
        directory: A new or empty directory in which to keep the files, for `covey.local.load_directory`.
    """
    found = yield from find_version(model, version, alias)
    spec, temporary = found.spec, None
    # A node lists no files to a caller who may not read them.
    if found.personal and not spec.artifacts:
        reason = f"the files of `{found.model}@{found.number}` hold personal data that you may not see"
        raise PermissionDeniedError(reason, "ask an admin for `read` on the model's PII columns")
    if directory is None:
        temporary = tempfile.TemporaryDirectory(prefix="covey-model-")
        directory = temporary.name
    path = Path(directory)
    if path.exists() and (not path.is_dir() or any(path.iterdir())):
        raise InvalidError(f"directory `{path}` is not empty", "pass a new directory")
    files = {}
    for file in spec.artifacts if spec.algorithm == _PYTHON else spec.artifacts[:1]:
        # These two hold example data, which scoring does not need and the caller may not be allowed to read.
        if file.sha256 not in (spec.profile_sha256, spec.verification.rows_sha256):
            files[Path(file.name).name] = yield from artifacts.download(file)
    manifest = {
        "model": found.model,
        "version": found.number,
        "algorithm": spec.algorithm,
        "file": next(iter(files)),
        "inputs": [each.name for each in spec.signature],
    }
    try:
        path.mkdir(parents=True, exist_ok=True)
        for name, data in (files | {MANIFEST: json.dumps(manifest).encode()}).items():
            (path / name).write_bytes(data)
    except OSError as error:
        raise InvalidError(
            f"directory `{path}` cannot be written: {error}", "use another directory"
        ) from None
    loaded = load_directory(path)
    if spec.algorithm == _PYTHON:
        # The model may read its files at any time.
        loaded._temporary = temporary  # noqa: SLF001 (factory function)
    elif temporary:
        temporary.cleanup()
    return loaded


@checked
def load_directory(path: str | os.PathLike[str]) -> LocalModel:
    """Loads a version that `Client.load_model` or an MLflow client has downloaded.

    A Python-runtime version is unpickled, which runs its author's code. Load only directories that you trust.
    """
    directory = Path(path).absolute()
    try:
        stored = json.loads((directory / MANIFEST).read_bytes())
        manifest = {name: stored[name] for name in ("model", "version", "algorithm", "file", "inputs")}
        data = (directory / manifest["file"]).read_bytes()
    except (OSError, ValueError, KeyError, TypeError) as error:
        reason = f"`{path}` has no valid `{MANIFEST}` and model file: {error}"
        raise InvalidError(
            reason, "download the version with client.load_model(..., directory=...)"
        ) from None
    if manifest["algorithm"] == _PYTHON:
        return LocalModel(manifest, _PythonScorer(directory))
    return LocalModel(manifest, _NativeScorer(manifest["algorithm"], data))


def _input_values(name: str, column: pa.ChunkedArray, *, is_text: bool) -> npt.NDArray[Any]:
    """Converts a column as a node does: to float64 with NaN, or to strings with `None`."""
    kind = column.type
    if column.null_count == len(column):
        return np.full(len(column), None if is_text else np.nan)
    if is_text != pa.types.is_string(kind) or pa.types.is_nested(kind) or pa.types.is_binary(kind):
        reason = f"column `{name}` must be {'a string' if is_text else 'a number'} and is {kind}"
        raise InvalidError(reason, "convert the column")
    if not is_text:
        column = column.cast(pa.int64()) if pa.types.is_timestamp(kind) else column
        column = column.cast(pa.float64(), safe=False)
        if pc.any(pc.is_inf(column)).as_py():
            raise InvalidError(f"column `{name}` has an infinite value", "replace it with a number or None")
    return np.array(column.to_numpy())


class _NativeScorer:
    """Runs `covey score`, which exchanges numbers as their IEEE 754 bits."""

    def __init__(self, algorithm: str, data: bytes) -> None:
        self._algorithm, self._data = algorithm, data
        (description,) = self._run([])
        self.is_text: list[bool] = [kind == "categorical" for kind in description["kinds"]]
        self.outputs: list[str] = description["outputs"]
        self.has_classes: bool = description["classes"]
        self.original = None
        self.columns: tuple[Column, ...] = ()
        self.tensors: tuple[Tensor, ...] = ()
        self.optional: set[str] = set()

    def adapt(self, table: pa.Table) -> pa.Table:
        """A native model reads only numbers and strings."""
        return table

    def score(self, inputs: dict[str, npt.NDArray[Any]]) -> tuple[_Numbers, Outputs]:
        """Returns the predictions, and the outputs if there are several."""
        batch = [
            (name, {"categorical": values.tolist()} if is_text else {"numeric": values.view("u8").tolist()})
            for (name, values), is_text in zip(inputs.items(), self.is_text, strict=True)
        ]
        _, scores = self._run([batch])
        predictions, values = (np.array(scores[name], "u8").view("f8") for name in ("predictions", "values"))
        return predictions, Outputs(values.reshape(len(predictions), -1))

    def _run(self, batches: Iterable[Sequence[object]]) -> list[Any]:
        lines = "".join(f"{json.dumps(batch)}\n" for batch in batches).encode()
        with tempfile.NamedTemporaryFile(prefix="covey-model-") as file:
            file.write(self._data)
            file.flush()
            command = [find_binary(), "score", f"--algorithm={self._algorithm}", file.name]
            # The CLI would parse connection settings from the environment.
            environment = {name: it for name, it in os.environ.items() if not name.startswith("COVEY_")}
            result = subprocess.run(command, input=lines, capture_output=True, env=environment, check=False)  # noqa: S603
        if result.returncode:
            reason, _, hint = result.stderr.decode(errors="replace").partition("\nnext:")
            raise InvalidError(
                reason.removeprefix("error: ").strip() or f"the scorer exited with code {result.returncode}",
                hint.strip() or "check that the `covey` binary is from the same release as this package",
            )
        return [json.loads(line) for line in result.stdout.splitlines()]


class _PythonScorer:
    """Calls the predictor that the Python runtime's workers use."""

    def __init__(self, directory: Path) -> None:
        try:
            # The runtime needs optional dependencies.
            from .runtime import stored

            self._predictor = stored.load(directory)
        except ImportError as error:
            raise InvalidError(f"the model cannot be loaded: {error}", "install its requirements") from error
        signature = self._predictor.signature
        self.is_text = [each.is_text for each in signature.inputs]
        self.outputs = list(signature.outputs) if len(signature.outputs) > 1 else []
        self.has_classes = signature.answer == "classes"
        self.original = self._predictor.model
        self.columns, self.tensors = signature.columns, signature.tensors
        self.optional = {each.name for each in signature.inputs if each.is_optional}

    def adapt(self, table: pa.Table) -> pa.Table:
        """Converts dates to days, and 64-bit integers to their digits, as a node does."""
        for position, spec in enumerate(self._predictor.signature.inputs):
            name, column = table.column_names[position], table.column(position)
            if spec.dtype == "date" and pa.types.is_timestamp(column.type):
                days = column.cast(pa.date32())
                if not days.cast(pa.timestamp("us")).cast(column.type).equals(column):
                    raise InvalidError(
                        f"column `{name}` must be a date and has a time of day", "convert the column"
                    )
                table = table.set_column(position, name, days.cast(pa.int32()))
            elif spec.is_wide and pa.types.is_integer(column.type):
                table = table.set_column(position, name, column.cast(pa.string()))
        return table

    def score(self, inputs: dict[str, npt.NDArray[Any]]) -> tuple[_Numbers, Outputs]:
        """Returns the predictions and all outputs."""
        try:
            check_exact(self._predictor.signature.inputs, list(inputs.values()))
            outputs = self._predictor.predict(list(inputs.values()))
        except Exception as error:
            raise InvalidError(f"the model raised {error!r}", "correct the rows") from error
        values = outputs.numbers
        predictions = values[:, 0]
        if self.has_classes:
            predictions = values[:, 1] if len(self.outputs) == 2 else values.argmax(axis=1).astype(np.float64)
        return predictions, outputs
