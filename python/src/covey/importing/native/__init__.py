"""Converts model objects to files that the server scores without Python.

A conversion is only a candidate: the server compares it with the original's outputs before it is served.
"""

from __future__ import annotations

from collections.abc import Iterator
from contextlib import suppress
from typing import Any

from ..signature import PREDICTION, Signature
from . import boosters, estimators, onnx_export, probes
from .conversion import Conversion, UnsupportedError
from .graph import Graph

__all__ = ["Conversion", "UnsupportedError", "conversions", "probe_values"]


def conversions(model: Any, signature: Signature) -> Iterator[Conversion]:
    """Yields the model's conversions, best first: its library's file, a pipeline file, an ONNX graph.

    Raises:
        UnsupportedError: After the last conversion, with the reasons why there are no others.
    """
    for each in signature.inputs:
        if each.dtype in ("timestamp", "date") or each.is_wide:
            kind = "64-bit integer" if each.is_wide else each.dtype
            raise UnsupportedError(f"input `{each.name}` is a {kind}, which native models do not read")
    reasons = []
    for convert in (boosters.library_file, _pipeline_file, onnx_export.convert):
        try:
            conversion = convert(model, signature)
        except UnsupportedError as error:  # noqa: PERF203
            reasons.append(str(error))
        except Exception as error:
            # Converters read fitted attributes, which differ between library versions.
            reasons.append(f"the {type(model).__name__} cannot be converted: {error}")
        else:
            if conversion is not None:
                yield conversion
    raise UnsupportedError("; ".join(dict.fromkeys(reasons)) or "there is no other native conversion")


def probe_values(model: Any, signature: Signature) -> dict[int, list[float | str]]:
    """Returns the sentinels, known categories and split thresholds of each input, in that order."""
    graph = Graph(signature.inputs)
    # The steps before an unsupported one still provide values.
    with suppress(Exception):
        estimators.score(model, graph.table(), signature.method)
    return probes.trace(graph)


def _pipeline_file(model: Any, signature: Signature) -> Conversion:
    graph = Graph(signature.inputs)
    columns = estimators.score(model, graph.table(), signature.method)
    kind, names = signature.answer, signature.outputs
    is_bare = boosters.library(model) is not None and signature.method == "predict_proba"
    if is_bare and kind == "classes" and names in (("0", "1"), ("False", "True")):
        # Same outputs as the library's own file, so that wrapper settings do not change the response.
        kind, names = "probability", (PREDICTION,)
    if kind == "probability" and len(columns) == 2:
        columns = columns[1:]
    if len(columns) != len(names):
        raise UnsupportedError(f"`{signature.method}` converts to {len(columns)} outputs, not {len(names)}")
    return Conversion("model.pipeline", graph.serialize(kind, names, columns))
