"""Serves one model to its node, over the Open Inference Protocol on a Unix socket."""

from __future__ import annotations

import gc
from concurrent.futures import ThreadPoolExecutor
from importlib.resources import files
from typing import Any

import grpc
import numpy as np
from google.protobuf.descriptor_pb2 import FileDescriptorSet
from google.protobuf.message_factory import GetMessages

from ..importing.predictor import Columns, Predictor

_MESSAGE_CHARS_MAX = 1_000
_OPTIONS = [("grpc.max_receive_message_length", -1)]


def serve(predictor: Predictor, socket: str) -> None:
    """Serves until the node stops the process."""
    descriptors = FileDescriptorSet.FromString(files("covey._isolated").joinpath("inference.pb").read_bytes())
    # A private pool avoids conflicts with models that import a Triton or KServe client.
    messages: dict[str, Any] = GetMessages(descriptors.file)
    ready = messages["inference.ModelReadyResponse"](ready=True).SerializeToString()

    def infer(data: bytes, context: grpc.ServicerContext) -> Any:
        request = messages["inference.ModelInferRequest"].FromString(data)
        columns = [_column(*pair) for pair in zip(request.inputs, request.raw_input_contents, strict=True)]
        try:
            _check_integers(predictor, columns)
            outputs = predictor.predict(columns)
        except MemoryError:
            context.abort(grpc.StatusCode.INTERNAL, "the model has exceeded its `memory`")
        except (Exception, SystemExit) as error:
            reason = f"{type(error).__name__}: {error}"
            context.abort(grpc.StatusCode.INVALID_ARGUMENT, reason[:_MESSAGE_CHARS_MAX])
        response = messages["inference.ModelInferResponse"](raw_output_contents=[outputs.tobytes()])
        response.outputs.add(name="outputs", datatype="FP64", shape=outputs.shape)
        return response.SerializeToString()

    handlers: dict[str, Any] = {
        "ModelInfer": grpc.unary_unary_rpc_method_handler(infer),
        "ModelReady": grpc.unary_unary_rpc_method_handler(lambda _request, _context: ready),
    }
    service = grpc.method_handlers_generic_handler("inference.GRPCInferenceService", handlers)
    # With one thread, models need not be thread-safe, and a hung model fails the node's liveness probe.
    server = grpc.server(ThreadPoolExecutor(1), [service], options=_OPTIONS)
    server.add_insecure_port(f"unix:{socket}")
    gc.freeze()
    server.start()
    server.wait_for_termination()


def _check_integers(predictor: Predictor, columns: Columns) -> None:
    """Rejects integers that may have been rounded, because the server holds numbers as float64."""
    for spec, column in zip(predictor.signature.inputs, columns, strict=True):
        if spec.dtype == "int64" and (np.abs(column) >= 2**53).any():
            raise ValueError(f"`{spec.name}` has a magnitude of 2^53 or more; use a string input for it")


def _column(tensor: Any, data: bytes) -> Any:
    if tensor.datatype == "FP64":
        return np.frombuffer(data, "<f8")
    strings, end = np.empty(tensor.shape[0], dtype=object), 0
    for row in range(len(strings)):
        start = end + 4
        end = start + int.from_bytes(data[end:start], "little")
        strings[row] = data[start:end].decode()
    strings[[int(row) for row in tensor.parameters["missing"].string_param.split()]] = None
    return strings
