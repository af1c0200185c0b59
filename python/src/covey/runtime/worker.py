"""Serves one model to its node, as Arrow streams in gRPC messages on a Unix socket.

`node/registry/src/external/worker_messages.rs` describes the streams.
"""

from __future__ import annotations

import gc
import json
import mmap
import resource
from concurrent.futures import ThreadPoolExecutor
from importlib.resources import files
from pathlib import Path
from typing import Any

import grpc
import numpy as np
import pyarrow as pa
from google.protobuf.descriptor_pb2 import FileDescriptorSet
from google.protobuf.message_factory import GetMessages

from ..importing.arguments import check_exact, take
from ..importing.predictor import Predictor, ungrouped
from ..importing.results import Outputs

_MESSAGE_CHARS_MAX = 1_000
_OPTIONS = [("grpc.max_receive_message_length", -1)]
_EXCEEDED = "the model has exceeded its `memory`"
# Memory that is set aside to report that there is none left.
_RESERVE_BYTES = 8 << 20
# The shares of its free memory at the start that a worker must have lost, to be replaced after a MemoryError
# and after any other error. Libraries report a failed allocation with exceptions of their own.
_LOST_MIN, _LOST_FULL = 0.1, 0.9


class _Memory:
    """Tells a worker that earlier calls have filled from a call that is too large."""

    def __init__(self) -> None:
        self._reserve = mmap.mmap(-1, _RESERVE_BYTES, mmap.MAP_PRIVATE)
        self._limit, self._initial = resource.getrlimit(resource.RLIMIT_DATA)[0], self._used()

    def is_filled(self, *, has_run_out: bool) -> bool:
        """Whether the worker has to be replaced after a failed call."""
        self._reserve.close()
        if has_run_out:
            gc.collect()
        share = _LOST_MIN if has_run_out else _LOST_FULL
        if self._limit > 0 and self._used() + _RESERVE_BYTES - self._initial > share * (
            self._limit - self._initial
        ):
            return True
        self._reserve = mmap.mmap(-1, _RESERVE_BYTES, mmap.MAP_PRIVATE)
        return False

    @staticmethod
    def _used() -> int:
        """The size that the limit applies to. Only Linux has one."""
        sizes = Path("/proc/self/statm")
        return int(sizes.read_bytes().split()[5]) * mmap.PAGESIZE if sizes.exists() else 0


def serve(predictor: Predictor, socket: str) -> None:
    """Serves until the node stops the process."""
    descriptors = FileDescriptorSet.FromString(files("covey._isolated").joinpath("inference.pb").read_bytes())
    # A private pool avoids conflicts with models that import a Triton or KServe client.
    messages: dict[str, Any] = GetMessages(descriptors.file)
    ready = messages["inference.ModelReadyResponse"](ready=True).SerializeToString()

    def infer(data: bytes, context: grpc.ServicerContext) -> Any:
        try:
            (stream,) = messages["inference.ModelInferRequest"].FromString(data).raw_input_contents
            response = _encode(_predict(predictor, pa.ipc.open_stream(stream).read_next_batch()))
            return messages["inference.ModelInferResponse"](
                raw_output_contents=[response]
            ).SerializeToString()
        except MemoryError:
            code, reason = grpc.StatusCode.INTERNAL, _EXCEEDED
        except (Exception, SystemExit) as error:
            code, reason = grpc.StatusCode.INVALID_ARGUMENT, f"{type(error).__name__}: {error}"
        # The traceback held the memory of the call until here.
        if memory.is_filled(has_run_out=reason is _EXCEEDED):
            code, reason = grpc.StatusCode.RESOURCE_EXHAUSTED, _EXCEEDED
        return context.abort(code, reason[:_MESSAGE_CHARS_MAX])

    handlers: dict[str, Any] = {
        "ModelInfer": grpc.unary_unary_rpc_method_handler(infer),
        "ModelReady": grpc.unary_unary_rpc_method_handler(lambda _request, _context: ready),
    }
    service = grpc.method_handlers_generic_handler("inference.GRPCInferenceService", handlers)
    # With one thread, models need not be thread-safe, and a hung model fails the node's liveness probe.
    thread = ThreadPoolExecutor(1)
    server = grpc.server(thread, [service], options=_OPTIONS)
    server.add_insecure_port(f"unix:{socket}")
    gc.freeze()
    memory = thread.submit(_Memory).result()
    server.start()
    server.wait_for_termination()


def _predict(predictor: Predictor, batch: pa.RecordBatch) -> Outputs:
    inputs = predictor.signature.inputs
    columns = [column.to_numpy(zero_copy_only=False) for column in batch.columns]
    columns, parameters = columns[: len(inputs)], columns[len(inputs) :]
    check_exact(inputs, columns)
    if not parameters:
        return predictor.predict(columns)
    texts, groups = np.unique(parameters[0], return_inverse=True)
    parts = [
        predictor.predict(take(columns, groups == at), json.loads(text)) for at, text in enumerate(texts)
    ]
    return ungrouped(parts, groups)


def _encode(outputs: Outputs) -> bytes:
    # Unlike `pa.array`, this does not import pandas.
    flat = np.ascontiguousarray(outputs.numbers)
    values = pa.Array.from_buffers(pa.float64(), flat.size, [None, pa.py_buffer(flat)])
    columns = [pa.FixedSizeListArray.from_arrays(values, flat.shape[1]), *outputs.columns]
    batch, stream = (
        pa.RecordBatch.from_arrays(columns, [str(at) for at in range(len(columns))]),
        pa.BufferOutputStream(),
    )
    with pa.ipc.new_stream(stream, batch.schema) as writer:
        writer.write_batch(batch)
    return bytes(stream.getvalue())
