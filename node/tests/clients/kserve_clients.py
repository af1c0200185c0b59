"""KServe's clients over gRPC and HTTP, with both versions of the protocol."""

import asyncio

import numpy as np
from kserve import InferenceGRPCClient, InferenceRESTClient, InferInput, InferRequest, RESTConfig

from facts import Facts


def request(facts: Facts, as_array: bool) -> InferRequest:
    """The trips, as an array, which is sent as bytes, or as a list."""
    trip = InferInput(name="trip", shape=[len(facts.trips), 1], datatype="BYTES", data=list(facts.trips))
    if as_array:
        trip.set_data_from_numpy(facts.ids, binary_data=True)
    return InferRequest(model_name="live", infer_inputs=[trip], request_id="order-17")


async def check_grpc(facts: Facts) -> None:
    """Array requests get binary responses, and list requests get lists."""
    async with InferenceGRPCClient(facts.address) as client:
        assert await client.is_server_live() and await client.is_server_ready() and await client.is_model_ready("live")
        for as_array in (True, False):
            response = await client.infer(request(facts, as_array))
            output = response.outputs[0]
            assert output.name == "prediction" and response.id == "order-17", response
            assert output.as_numpy().tolist() == facts.predictions, as_array


async def check_version_2(facts: Facts) -> None:
    """The Open Inference Protocol over HTTP."""
    client, url = InferenceRESTClient(RESTConfig(protocol="v2")), f"http://{facts.address}"
    assert await client.is_server_live(url) and await client.is_server_ready(url)
    assert await client.is_model_ready(url, "live") and not await client.is_model_ready(url, "nothing")
    for as_array in (True, False):
        response = await client.infer(url, request(facts, as_array), model_name="live")
        assert np.array(response.outputs[0].data).tolist() == facts.predictions, as_array
    await client.close()


async def check_version_1(facts: Facts) -> None:
    """KServe's first protocol: rows as lists and as objects."""
    client, url = InferenceRESTClient(RESTConfig(protocol="v1")), f"http://{facts.address}"
    assert await client.is_server_live(url) and await client.is_model_ready(url, "live")
    for instances in ([[trip] for trip in facts.trips], [{"trip": trip} for trip in facts.trips]):
        response = await client.infer(url, {"instances": instances}, model_name="live")
        assert response == {"predictions": facts.predictions}, response
    raw = [
        {"trips__wind": wind, "trips__origin": origin} for wind, origin in zip(facts.wind, facts.origin, strict=True)
    ]
    response = await client.infer(url, {"instances": raw, "parameters": {"raw": True}}, model_name="live")
    assert response == {"predictions": facts.predictions}, response
    explained = await client.explain(url, "live", {"instances": [[trip] for trip in facts.trips]})
    assert [row["prediction"] for row in explained["explanations"]] == facts.predictions, explained
    for row in explained["explanations"]:
        margin = row["margins"][0]
        assert set(margin["added"]) == {"trips__wind", "trips__origin"}, row
        total = margin["expected"] + sum(margin["added"].values())
        assert abs(1 / (1 + np.exp(-total)) - row["prediction"]) < 1e-9, row
    await client.close()


async def main() -> None:
    """Runs all checks."""
    facts = Facts.read()
    await check_grpc(facts)
    await check_version_2(facts)
    await check_version_1(facts)


if __name__ == "__main__":
    asyncio.run(main())
