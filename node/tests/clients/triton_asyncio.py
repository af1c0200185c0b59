"""Triton's clients for asyncio, over gRPC and HTTP."""

import asyncio
from collections.abc import AsyncIterator
from typing import Any

import tritonclient.grpc.aio as over_grpc
import tritonclient.http.aio as over_http

from facts import Facts


async def check_grpc(facts: Facts) -> None:
    """One request, and a stream of them."""
    async with over_grpc.InferenceServerClient(facts.address) as client:
        assert await client.is_server_ready() and await client.is_model_ready("live")
        trip = over_grpc.InferInput("trip", [len(facts.trips), 1], "BYTES").set_data_from_numpy(facts.ids)
        response = await client.infer("live", [trip])
        assert response.as_numpy("prediction").tolist() == facts.predictions

        async def requests() -> AsyncIterator[dict[str, Any]]:
            for model in ["live", "nothing", "live"]:
                yield {"model_name": model, "inputs": [trip]}

        responses = [response async for response in client.stream_infer(requests())]
        assert [error is None for _, error in responses] == [True, False, True], responses
        assert responses[2][0].as_numpy("prediction").tolist() == facts.predictions


async def check_http(facts: Facts) -> None:
    """One request."""
    async with over_http.InferenceServerClient(facts.address) as client:
        assert await client.is_server_ready() and await client.is_model_ready("live")
        trip = over_http.InferInput("trip", [len(facts.trips), 1], "BYTES").set_data_from_numpy(facts.ids)
        response = await client.infer("live", [trip])
        assert response.as_numpy("prediction").tolist() == facts.predictions


async def main() -> None:
    """Runs all checks."""
    facts = Facts.read()
    await check_grpc(facts)
    await check_http(facts)


if __name__ == "__main__":
    asyncio.run(main())
