"""Triton's client over gRPC: every request type."""

from collections.abc import Callable
from functools import partial
from queue import Queue
from typing import TypeAlias

import numpy as np
import tritonclient.grpc as triton
from tritonclient.utils import InferenceServerException

from facts import SHAPES, Facts, check_shapes

Answer: TypeAlias = triton.InferResult | InferenceServerException


def tensor(name: str, datatype: str, data: np.ndarray) -> triton.InferInput:
    """An input with its data."""
    return triton.InferInput(name, list(data.shape), datatype).set_data_from_numpy(data)


def refused(call: Callable[[], object]) -> InferenceServerException:
    """The error of a call that must fail."""
    try:
        call()
    except InferenceServerException as error:
        return error
    raise AssertionError(f"{call} was not refused")


def check_server(client: triton.InferenceServerClient) -> None:
    """Health, metadata and settings."""
    assert client.is_server_live() and client.is_server_ready()
    server = client.get_server_metadata()
    assert server.name == "covey" and "model_repository" in server.extensions
    assert client.get_trace_settings().settings["trace_level"].value == ["OFF"]
    assert client.get_log_settings().settings["log_error"].bool_param
    error = refused(partial(client.update_log_settings, {"log_info": False}))
    assert error.status() == "StatusCode.UNIMPLEMENTED", error
    assert not client.get_system_shared_memory_status().regions
    client.unregister_system_shared_memory()
    client.unregister_cuda_shared_memory()
    error = refused(partial(client.register_system_shared_memory, "region", "/key", 8))
    assert error.status() == "StatusCode.UNIMPLEMENTED", error


def check_features(client: triton.InferenceServerClient, facts: Facts) -> None:
    """A model that reads its features itself, by join key, and the same with its own inputs."""
    metadata = client.get_model_metadata("live")
    assert [(tensor.name, tensor.datatype, list(tensor.shape)) for tensor in metadata.inputs] == [
        ("trip", "BYTES", [-1, 1])
    ], metadata
    assert [tensor.name for tensor in metadata.outputs] == ["prediction"], metadata
    by_key = client.infer("live", [tensor("trip", "BYTES", facts.ids)], request_id="order-17")
    assert by_key.as_numpy("prediction").tolist() == facts.predictions
    assert by_key.get_response().id == "order-17" and by_key.get_response().model_version == "1"
    inputs = [
        tensor("trips__wind", "FP64", np.array(facts.wind)),
        tensor("trips__origin", "BYTES", np.array(facts.origin, dtype=np.object_)),
    ]
    for compression in (None, "gzip", "deflate"):
        raw = client.infer("live", inputs, parameters={"raw": True}, compression_algorithm=compression)
        assert raw.as_numpy("prediction").tolist() == facts.predictions, compression


def check_repository(client: triton.InferenceServerClient) -> None:
    """Deploys a registered model, sends it every request type, and removes it."""
    assert not client.is_model_ready("shapes")
    client.load_model("shapes")
    assert client.is_model_ready("shapes") and client.is_model_ready("shapes", "1")
    assert not client.is_model_ready("shapes", "2")
    index = {model.name: model for model in client.get_model_repository_index().models}
    assert (index["shapes"].state, index["shapes"].version) == ("READY", "1"), index
    config = client.get_model_config("shapes").config
    assert config.max_batch_size == 10_000 and [list(tensor.dims) for tensor in config.input] == [[1], [1]]
    matrix = tensor("input", "FP64", SHAPES)
    response = client.infer("shapes", [matrix], model_version="1", priority=1, timeout=10_000_000)
    check_shapes(*(response.as_numpy(name) for name in ("prediction", "probabilities", "label")))
    columns = [
        tensor("height", "FP32", SHAPES[:, 1:].astype(np.float32)),
        tensor("width", "INT64", SHAPES[:, 0].astype(np.int64)),
    ]
    best = client.infer("shapes", columns, outputs=[triton.InferRequestedOutput("probabilities", class_count=1)])
    assert [text.split(b":")[1:] for text in best.as_numpy("probabilities").flatten()] == [
        [b"0", b"0"],
        [b"1", b"1"],
        [b"2", b"2"],
    ]
    stats = client.get_inference_statistics("shapes").model_stats[0]
    assert stats.inference_stats.success.count >= 2 and stats.inference_count >= 6, stats
    client.unload_model("shapes")
    assert not client.is_model_ready("shapes")


def check_refusals(client: triton.InferenceServerClient, facts: Facts) -> None:
    """Errors have the codes and words of Triton."""
    trip = tensor("trip", "BYTES", facts.ids)
    unknown = refused(partial(client.infer, "nothing", [trip]))
    assert unknown.status() == "StatusCode.NOT_FOUND", unknown
    assert unknown.message() == "Request for unknown model: 'nothing' is not found", unknown
    version = refused(partial(client.infer, "live", [trip], model_version="9"))
    assert version.status() == "StatusCode.NOT_FOUND", version
    output = refused(partial(client.infer, "live", [trip], outputs=[triton.InferRequestedOutput("label")]))
    assert output.status() == "StatusCode.INVALID_ARGUMENT", output
    assert output.message() == "unexpected inference output 'label' for model 'live'", output


def check_stream(client: triton.InferenceServerClient, facts: Facts) -> None:
    """Responses arrive in order, and an error does not end the stream."""
    responses: Queue[Answer] = Queue()

    def take(result: triton.InferResult | None, error: InferenceServerException | None) -> None:
        responses.put(result or error)

    client.start_stream(callback=take)
    one = tensor("trip", "BYTES", facts.ids[:1])
    for number, model in enumerate(["live", "nothing", "live"]):
        client.async_stream_infer(model, [one], request_id=str(number))
    first, second, third = (responses.get(timeout=30) for _ in range(3))
    client.stop_stream()
    assert isinstance(second, InferenceServerException) and "unknown model" in second.message(), second
    for request_id, response in [("0", first), ("2", third)]:
        assert isinstance(response, triton.InferResult), response
        assert response.get_response().id == request_id
        assert response.as_numpy("prediction").tolist() == facts.predictions[:1]


def check_callback(client: triton.InferenceServerClient, facts: Facts) -> None:
    """A request whose response goes to a callback."""
    responses: Queue[Answer] = Queue()
    client.async_infer(
        "live",
        [tensor("trip", "BYTES", facts.ids)],
        callback=lambda result, error: responses.put(result or error),
        client_timeout=30,
    )
    response = responses.get(timeout=30)
    assert isinstance(response, triton.InferResult), response
    assert response.as_numpy("prediction").tolist() == facts.predictions


def main() -> None:
    """Runs all checks."""
    facts = Facts.read()
    with triton.InferenceServerClient(facts.address) as client:
        check_server(client)
        check_features(client, facts)
        check_repository(client)
        check_refusals(client, facts)
        check_stream(client, facts)
        check_callback(client, facts)


if __name__ == "__main__":
    main()
