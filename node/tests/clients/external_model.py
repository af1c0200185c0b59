"""An external model, as users write one: the service of the Open Inference Protocol, for one model.

It answers three times the wind, plus the length of the origin. A negative wind is refused, 666 ends the process, and 777 is answered
with the process id. The first argument is the address to listen on.
"""

import os
import sys
from concurrent import futures

import grpc
import numpy as np
from tritonclient.grpc import service_pb2 as messages
from tritonclient.grpc import service_pb2_grpc as services
from tritonclient.utils import deserialize_bytes_tensor

ENDS, TELLS_ID = 666, 777


class Model(services.GRPCInferenceServiceServicer):
    """The calls that a node makes."""

    def ModelReady(self, request, context):
        return messages.ModelReadyResponse(ready=request.name == "wind")

    def ModelInfer(self, request, context):
        names = [tensor.name for tensor in request.inputs]
        if names != ["trips__wind", "trips__origin"]:
            context.abort(grpc.StatusCode.INTERNAL, f"the inputs are {names}")
        wind = np.frombuffer(request.raw_input_contents[0], np.float64)
        origin = deserialize_bytes_tensor(request.raw_input_contents[1])
        if (wind < 0).any():
            context.abort(grpc.StatusCode.INVALID_ARGUMENT, "the wind is negative")
        if (wind == ENDS).any():
            print("this wind ends me", flush=True)
            os._exit(3)
        result = 3 * wind + np.array([len(text) for text in origin], np.float64)
        result[wind == TELLS_ID] = os.getpid()
        response = messages.ModelInferResponse(model_name=request.model_name)
        response.outputs.add(name="answer", datatype="FP64", shape=[len(result)])
        response.raw_output_contents.append(result.tobytes())
        return response


def main() -> None:
    """Serves until the node ends the process."""
    foreign = [name for name in os.environ if name.startswith(("CARGO", "COVEY"))]
    if foreign:
        sys.exit(f"the environment of the node is here: {foreign}")
    if not os.path.exists(__file__) or os.path.dirname(os.path.abspath(__file__)) != os.getcwd():
        sys.exit("the files of the model are not in its folder")
    server = grpc.server(futures.ThreadPoolExecutor(max_workers=2))
    services.add_GRPCInferenceServiceServicer_to_server(Model(), server)
    if server.add_insecure_port(sys.argv[1]) == 0:
        sys.exit(f"cannot listen on {sys.argv[1]}")
    server.start()
    server.wait_for_termination()


if __name__ == "__main__":
    main()
