"""Triton's client over HTTP: every request type."""

from collections.abc import Callable
from functools import partial

import numpy as np
import tritonclient.http as triton
from tritonclient.utils import InferenceServerException

from facts import SHAPES, Facts, check_shapes


def tensor(name: str, datatype: str, data: np.ndarray, binary: bool = True) -> triton.InferInput:
    """An input with its data, as bytes or within the JSON object."""
    return triton.InferInput(name, list(data.shape), datatype).set_data_from_numpy(data, binary_data=binary)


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
    assert client.get_server_metadata()["name"] == "covey"
    assert client.get_trace_settings()["trace_level"] == ["OFF"]
    assert client.get_trace_settings("live")["trace_level"] == ["OFF"]
    assert client.get_log_settings()["log_error"] is True
    assert refused(partial(client.update_log_settings, {"log_info": False})).status() == "501"
    assert client.get_system_shared_memory_status() == []
    client.unregister_system_shared_memory()
    assert refused(partial(client.register_system_shared_memory, "region", "/key", 8)).status() == "501"


def check_features(client: triton.InferenceServerClient, facts: Facts) -> None:
    """A model that reads its features itself: requests and responses as bytes, as JSON, and compressed."""
    metadata = client.get_model_metadata("live")
    assert metadata["inputs"] == [{"name": "trip", "datatype": "BYTES", "shape": [-1, 1]}], metadata
    for binary in (True, False):
        outputs = [triton.InferRequestedOutput("prediction", binary_data=binary)]
        response = client.infer(
            "live", [tensor("trip", "BYTES", facts.ids, binary)], outputs=outputs, request_id="order-17"
        )
        assert response.as_numpy("prediction").tolist() == facts.predictions
        assert response.get_response()["id"] == "order-17"
    for compression in ("gzip", "deflate"):
        response = client.infer(
            "live",
            [tensor("trip", "BYTES", facts.ids)],
            request_compression_algorithm=compression,
            response_compression_algorithm=compression,
        )
        assert response.as_numpy("prediction").tolist() == facts.predictions
    later = client.async_infer("live", [tensor("trip", "BYTES", facts.ids)])
    assert later.get_result().as_numpy("prediction").tolist() == facts.predictions


def check_repository(client: triton.InferenceServerClient) -> None:
    """Deploys a registered model, sends it every request type, and removes it."""
    assert not client.is_model_ready("shapes")
    client.load_model("shapes")
    assert client.is_model_ready("shapes", "1")
    index = {model["name"]: model["state"] for model in client.get_model_repository_index()}
    assert index == {"live": "READY", "shapes": "READY"}, index
    assert client.get_model_config("shapes")["input"][0] == {"name": "width", "data_type": "TYPE_FP64", "dims": [1]}
    response = client.infer("shapes", [tensor("input", "FP64", SHAPES)], model_version="1")
    check_shapes(*(response.as_numpy(name) for name in ("prediction", "probabilities", "label")))
    stats = client.get_inference_statistics("shapes")["model_stats"][0]
    assert stats["inference_stats"]["success"]["count"] >= 1, stats
    client.unload_model("shapes")
    assert not client.is_model_ready("shapes")


def check_refusals(client: triton.InferenceServerClient, facts: Facts) -> None:
    """Errors have the codes and words of Triton."""
    trip = tensor("trip", "BYTES", facts.ids)
    unknown = refused(partial(client.infer, "nothing", [trip]))
    assert (unknown.status(), unknown.message()) == ("404", "Request for unknown model: 'nothing' is not found")
    missing = refused(partial(client.infer, "live", [tensor("hour", "INT64", np.array([7]))]))
    assert missing.status() == "400" and "trip" in missing.message(), missing


def main() -> None:
    """Runs all checks."""
    facts = Facts.read()
    with triton.InferenceServerClient(facts.address) as client:
        check_server(client)
        check_features(client, facts)
        check_repository(client)
        check_refusals(client, facts)


if __name__ == "__main__":
    main()
