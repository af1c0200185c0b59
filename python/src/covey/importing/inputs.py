"""Matches a model's inputs with the example rows and the requested names."""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from dataclasses import dataclass, replace
from typing import Any

import numpy as np
import pyarrow as pa
import pyarrow.compute as pc

from ..errors import InvalidError
from ..values import components
from ..values.casts import cast_table
from . import examples, trained_inputs
from .arguments import Columns
from .examples import Example
from .options import Options
from .predictor import is_from
from .signature import EXACT_MAX, DType, Input, Signature, Tensor

_EXAMPLE_HINT = "pass sample rows with these columns to log_model(..., example=...)"
_DAY_MICROS = 86_400_000_000


@dataclass(frozen=True)
class Matched:
    """A model's inputs."""

    signature: Signature
    # The names in the registry.
    names: list[str]
    # The example with one column per input, if it has rows.
    table: pa.Table | None
    # The same rows as the caller passed them, unless the model was trained on another form or other types.
    own: Any
    # The tensors that requests may have.
    tensors: tuple[Tensor, ...]
    # The positions of the string inputs whose example does not show the style of missing values.
    unsettled: tuple[int, ...]


def match(model: Any, options: Options) -> Matched:
    """Determines the inputs."""
    own, is_named = trained_inputs.names(model)
    is_declared, requested = bool(own), components.expand_names(options.inputs)
    example, own = _read(options, own, requested)
    columns = [] if example is None else example.table.column_names
    if not own:
        # Functions receive the example's columns, unless MLflow has numbered them.
        own = list(requested) or columns
        is_named = own != [f"f{index}" for index in range(len(own))]
    if not own:
        raise InvalidError(f"the inputs of the {type(model).__name__} are not known", _EXAMPLE_HINT)
    _check_names(requested, own, is_named=is_named)
    sources = own if example is None else _sources(own, requested, columns, is_named=is_named)
    names = list(requested or sources)
    given = [_input(each, source, example, options) for each, source in zip(own, sources, strict=True)]
    inputs = _with_declared_types(model, given, list(zip(own, names, strict=True)), options.declared)
    is_frame = is_named or any(each.categories is not None for each in inputs)
    signature = Signature(tuple(inputs), "frame" if is_frame else "matrix")
    if trained_inputs.takes_documents(model):
        signature = replace(signature, layout="column")
    tensors = example.tensors if example else ()
    if is_declared:
        rows = _selected(options.example, signature, sources)
    else:
        signature, rows = _in_own_form(options, signature, tensors, sources)
    is_retyped = any(
        it is not None and (it.dtype, it.categories is None) != (trained.dtype, trained.categories is None)
        for it, trained in zip(given, inputs, strict=True)
    )
    table = example.table.select(sources) if example and example.table.num_rows else None
    if not is_named and not tensors:
        tensors = (Tensor("", (len(own),)),)
    unsettled = tuple(
        at for at, it in enumerate(inputs) if _is_unsettled(it, table and table.column(at), options)
    )
    return Matched(signature, names, table, None if is_retyped or table is None else rows, tensors, unsettled)


def to_columns(table: pa.Table, inputs: Sequence[Input]) -> Columns:
    """Converts a table with one column per input as the server does."""

    def convert(column: pa.ChunkedArray, spec: Input) -> Any:
        if spec.is_text:
            return np.array(column.cast(pa.string()).to_pylist(), dtype=object)
        if not pa.types.is_timestamp(column.type):
            return column.cast(pa.float64(), safe=False).to_numpy()
        micros = column.cast(pa.int64())
        numbers = pc.divide(micros, _DAY_MICROS) if spec.dtype == "date" else micros
        return numbers.cast(pa.float64(), safe=False).to_numpy()

    return [convert(column, spec) for column, spec in zip(cast_table(table).columns, inputs, strict=True)]


def to_arrow(columns: Columns, names: Sequence[str]) -> pa.Table:
    """Converts columns to a table of strings and float64."""
    types = [pa.string() if column.dtype == object else pa.float64() for column in columns]
    arrays = [pa.array(column, kind, from_pandas=True) for column, kind in zip(columns, types, strict=True)]
    return pa.Table.from_arrays(arrays, names=list(names))


def _read(options: Options, own: list[str], requested: list[str]) -> tuple[Example | None, list[str]]:
    """Reads the example. An array has no names of its own, so it also settles those of the model."""
    given = options.example
    if given is None:
        return None, own
    if (array := examples.as_array(given)) is not None:
        prefix = "f" if options.is_from_mlflow else "x"
        numbered = [f"{prefix}{index}" for index in range(int(np.prod(array.shape[1:])))]
        names = (
            numbered
            if options.is_from_mlflow and len(own) in (0, len(numbered))
            else own or requested or numbered
        )
        return examples.read_array(given, array, names), own or names
    if _is_arrays(options) and not (own or requested):
        return examples.read_tensors(given), own
    if options.is_from_mlflow and _is_numbered(given):
        given = given.add_prefix("f")
    return examples.read_frame(given, requested or own), own


def _is_arrays(options: Options) -> bool:
    given = options.example
    is_mapping = isinstance(given, Mapping) and all(hasattr(it, "ndim") for it in given.values())
    return examples.has_tensors(given) or (is_mapping and options.pyfunc is not None)


def _is_numbered(example: Any) -> bool:
    return is_from(example, "pandas") and list(getattr(example, "columns", "?")) == list(
        range(example.shape[-1])
    )


def _with_declared_types(
    model: Any, given: list[Input | None], names: list[tuple[str, str]], declared: Mapping[str, pa.DataType]
) -> list[Input]:
    """Completes the example's types with those of the feature service and of the fitted model."""
    inputs, typed = [], set()
    for position, (found, (own, name)) in enumerate(zip(given, names, strict=True)):
        spec = found or Input(own, _dtype(name, declared[name]) if name in declared else "float64")
        if found or name in declared:
            typed.add(position)
        if is_from(model, "catboost") and declared.get(name) == pa.string():
            # To CatBoost, 25 and "25" are the same category.
            spec = Input(own, "string")
        inputs.append(spec)
    trained = trained_inputs.with_types(model, inputs, typed)
    return [
        it if it.dtype == own.dtype else replace(it, exact=None, scale=None)
        for it, own in zip(trained, inputs, strict=True)
    ]


def _selected(example: Any, signature: Signature, sources: list[str]) -> Any:
    """The caller's rows, with the columns of a model that knows its inputs."""
    if not is_from(example, "pandas") or example.ndim != 2:
        dimensions = {"column": 1, "matrix": 2}.get(signature.layout)
        return example if isinstance(example, np.ndarray) and example.ndim == dimensions else None
    if not set(sources) <= set(example.columns):
        return None
    selected = example[sources].set_axis([each.name for each in signature.inputs], axis=1)
    layouts = {"frame": lambda: selected, "matrix": selected.to_numpy, "column": lambda: selected.iloc[:, 0]}
    return layouts[signature.layout]()


def _in_own_form(
    options: Options, signature: Signature, tensors: tuple[Tensor, ...], sources: list[str]
) -> tuple[Signature, Any]:
    """A function receives its rows in the form of its example."""
    example, is_list = options.example, isinstance(options.example, list) and options.pyfunc is not None
    is_torch = any(
        is_from(it, "torch") for it in (example.values() if isinstance(example, Mapping) else [example])
    )
    if tensors and not tensors[0].name:
        if is_from(example, "pandas"):
            return replace(signature, layout="column", container="series"), example
        container: Any = (
            "torch" if is_torch else "sparse" if hasattr(example, "toarray") else "list" if is_list else None
        )
        signature = replace(signature, layout="matrix", container=container, tensors=tensors)
        return signature, None if isinstance(example, list) and not is_list else example
    if _is_arrays(options) and not options.inputs:
        return replace(
            signature, layout="arrays", container="torch" if is_torch else None, tensors=tensors
        ), example
    if _is_numbered(example) and len(sources) == example.shape[1]:
        return replace(signature, layout="frame", container="numbered"), example
    signature = replace(signature, tensors=tensors)
    if is_list:
        # A record keeps its integers and booleans if another has none.
        inputs = tuple(
            replace(it, exact="object", missing_as_none=True)
            if it.dtype in ("int64", "bool") or it.is_wide
            else it
            for it in signature.inputs
        )
        return replace(signature, inputs=inputs, container="records"), example
    if is_from(example, "polars") and set(sources) <= set(example.columns):
        rows = example.select(sources)
        schema = rows.head(0).to_arrow().schema
        inputs = tuple(
            replace(it, exact="object", missing_as_none=True, scale=kind.scale)
            if pa.types.is_decimal(kind)
            else it
            for it, kind in zip(signature.inputs, schema.types, strict=True)
        )
        return replace(
            signature, inputs=inputs, container="polars", schema=schema.serialize().hex().decode()
        ), rows
    is_whole = tensors and is_from(example, "pandas")
    return signature, example if is_whole else _selected(example, signature, sources)


def _check_names(requested: Sequence[str], own: list[str], *, is_named: bool) -> None:
    next_step = f"name every input, in the model's order: {', '.join(own)}"
    if requested and len(requested) != len(own):
        raise InvalidError(f"inputs: {len(requested)} names for a model with {len(own)} inputs", next_step)
    for name, trained in zip(requested, own, strict=False):
        if is_named and name != trained and name in own:
            raise InvalidError(f"inputs: `{name}` would be passed as the model's `{trained}`", next_step)


def _sources(own: list[str], requested: Sequence[str], columns: list[str], *, is_named: bool) -> list[str]:
    """The example's column for each input."""
    # LightGBM replaces spaces in names.
    available = {name.replace(" ", "_"): name for name in columns} | {name: name for name in columns}
    for wanted in (requested, own):
        if wanted and all(name in available for name in wanted):
            return [available[name] for name in wanted]
    if not is_named and len(columns) == len(own):
        return columns
    missing = ", ".join(f"`{name}`" for name in requested or own if name not in available)
    raise InvalidError(f"example: it has no column {missing}", f"{_EXAMPLE_HINT}, or name them with `inputs`")


def _input(name: str, source: str, example: Example | None, options: Options) -> Input | None:
    """The input for a column of the example; None if that does not show a type."""
    if example is None or pa.types.is_null(example.table.schema.field(source).type):
        return None
    column, own = example.table[source], (example.dtypes or {}).get(source)
    kind = column.type
    if pa.types.is_dictionary(kind):
        categories = tuple(column.combine_chunks().dictionary.to_pylist())
        return Input(name, _dtype(name, kind.value_type), categories, kind.ordered, unknown="kept")
    spec = Input(name, _dtype(name, kind), time_zone=getattr(kind, "tz", None), exact=_exact(kind, own))
    if pa.types.is_decimal(kind) and spec.exact == "object":
        spec = replace(spec, scale=kind.scale)
    if pa.types.is_integer(kind) and not options.declared and _is_wide(column):
        spec = replace(spec, dtype="string", is_wide=True)
    if spec.exact != "object":
        return spec
    rows = options.example
    values = (
        rows.get(source, ()) if hasattr(rows, "columns") else np.ravel(rows) if hasattr(rows, "ndim") else ()
    )
    missing = {type(value).__name__ for value in values} if column.null_count else set()
    is_none = "NoneType" in missing or (not missing and spec.dtype != "string")
    return replace(spec, missing_as_none=is_none, missing_as_na="NAType" in missing)


def _is_wide(column: pa.ChunkedArray) -> bool:
    return any(abs(limit or 0) >= EXACT_MAX for limit in pc.min_max(column).as_py().values())


def _exact(kind: pa.DataType, own: Any) -> str | None:
    """The name of the example's dtype, or of the one that pandas gives an Arrow type."""
    if own is not None and not str(own).startswith("Sparse"):
        return "U" if getattr(own, "kind", "") == "U" and isinstance(own, np.dtype) else str(own)
    if pa.types.is_integer(kind):
        return str(kind)
    if pa.types.is_timestamp(kind):
        return f"datetime64[{kind.unit}, {kind.tz}]" if kind.tz else f"datetime64[{kind.unit}]"
    return None


def _is_unsettled(spec: Input, column: pa.ChunkedArray | None, options: Options) -> bool:
    if not spec.is_text or spec.is_wide or spec.categories is not None or spec.exact == "U":
        return False
    if options.is_from_mlflow or spec.exact is None:
        return True
    return spec.exact == "object" and (column is None or not column.null_count)


def _dtype(name: str, kind: pa.DataType) -> DType:
    if pa.types.is_float32(kind):
        return "float32"
    if pa.types.is_timestamp(kind):
        return "timestamp"
    if pa.types.is_date(kind):
        return "date"
    known: dict[str, DType] = {"double": "float64", "int64": "int64", "bool": "bool", "string": "string"}
    try:
        widened = str(cast_table(pa.schema([(name, kind)]).empty_table()).schema.types[0])
    except InvalidError:
        widened = ""
    if widened not in known:
        reason = f"input `{name}` has type {kind}"
        raise InvalidError(reason, "use numbers, booleans, strings, dates or timestamps")
    return known[widened]
