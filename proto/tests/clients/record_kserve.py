"""Writes the `kserve-*` requests in this directory as KServe's clients build them.

Run it with `kserve==0.21.0` installed, and not in one program with Triton's clients: both define the same messages. A
request over HTTP has the value of its header `Inference-Header-Content-Length` in its first line.
"""

from pathlib import Path

import numpy as np
from kserve import InferInput, InferRequest
from kserve.protocol.grpc.grpc_predict_v2_pb2 import RepositoryModelLoadRequest

FOLDER = Path(__file__).parent

WIND = np.array([[3.5], [np.nan], [7.25]])
ORIGIN = np.array([["JFK"], ["LGA"], ["é"]], dtype=np.object_)


def request(wind_as_array: bool, origin_as_array: bool) -> InferRequest:
    """Two columns, each as an array, which is sent as bytes, or as a list."""
    wind = InferInput(name="wind", shape=[3, 1], datatype="FP64", data=WIND.flatten().tolist())
    if wind_as_array:
        wind.set_data_from_numpy(WIND, binary_data=True)
    origin = InferInput(name="origin", shape=[3, 1], datatype="BYTES", data=ORIGIN.flatten().tolist())
    if origin_as_array:
        origin.set_data_from_numpy(ORIGIN, binary_data=True)
    return InferRequest(model_name="delays", infer_inputs=[wind, origin], request_id="order-17")


def main() -> None:
    """Writes all requests."""
    for name, as_arrays in [("kserve-lists.grpc", (False, False)), ("kserve-both-forms.grpc", (True, False))]:
        message = request(*as_arrays).to_grpc()
        (FOLDER / name).write_bytes(message.SerializeToString(deterministic=True))
    body, header = request(True, True).to_rest()
    assert isinstance(body, bytes)
    (FOLDER / "kserve-binary.http").write_bytes(f"{header}\n".encode() + body)
    load = RepositoryModelLoadRequest(model_name="delays")
    (FOLDER / "kserve-load.grpc").write_bytes(load.SerializeToString(deterministic=True))


if __name__ == "__main__":
    main()
