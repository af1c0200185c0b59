"""Writes the `triton-*` requests in this directory as Triton's clients build them.

Run it with `tritonclient[all]==2.73.0` installed. A request over HTTP has the value of its header
`Inference-Header-Content-Length` in its first line.
"""

from pathlib import Path

import numpy as np
import tritonclient.grpc as triton_grpc
import tritonclient.http as triton_http
from tritonclient.grpc._utils import _get_inference_request

FOLDER = Path(__file__).parent

WIND = np.array([[3.5], [np.nan], [7.25]])
ORIGIN = np.array([["JFK"], ["LGA"], ["é"]], dtype=np.object_)


def over_grpc() -> None:
    """Two columns with all parameters and two requested outputs, and a single tensor with three columns."""
    wind = triton_grpc.InferInput("wind", [3, 1], "FP64")
    origin = triton_grpc.InferInput("origin", [3, 1], "BYTES")
    columns = _get_inference_request(
        model_name="delays",
        inputs=[wind.set_data_from_numpy(WIND), origin.set_data_from_numpy(ORIGIN)],
        model_version="3",
        request_id="order-17",
        outputs=[
            triton_grpc.InferRequestedOutput("prediction"),
            triton_grpc.InferRequestedOutput("probabilities", class_count=2),
        ],
        sequence_id=0,
        sequence_start=False,
        sequence_end=False,
        priority=2,
        timeout=250_000,
        parameters={"raw": True},
    )
    (FOLDER / "triton-columns.grpc").write_bytes(columns.SerializeToString(deterministic=True))
    tensor = triton_grpc.InferInput("input", [2, 3], "FP32")
    tensor.set_data_from_numpy(np.arange(6, dtype=np.float32).reshape(2, 3))
    matrix = _get_inference_request("delays", [tensor], "", "", None, 0, False, False, 0, None, None)
    (FOLDER / "triton-matrix.grpc").write_bytes(matrix.SerializeToString(deterministic=True))


def over_http(name: str, binary: bool) -> None:
    """The same two columns, as bytes after the JSON or within it."""
    wind = triton_http.InferInput("wind", [3, 1], "FP64")
    origin = triton_http.InferInput("origin", [3, 1], "BYTES")
    inputs = [
        wind.set_data_from_numpy(WIND, binary_data=binary),
        origin.set_data_from_numpy(ORIGIN, binary_data=binary),
    ]
    outputs = None if binary else [triton_http.InferRequestedOutput("prediction", binary_data=False)]
    body, header = triton_http.InferenceServerClient.generate_request_body(
        inputs, outputs=outputs, request_id="order-17", timeout=250_000
    )
    (FOLDER / name).write_bytes(f"{header or ''}\n".encode() + body)


if __name__ == "__main__":
    over_grpc()
    over_http("triton-binary.http", binary=True)
    over_http("triton-json.http", binary=False)
