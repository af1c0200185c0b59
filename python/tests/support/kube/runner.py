"""Stands in for the kubelets, the storage driver and the cluster's DNS. It runs inside the sandbox."""

from __future__ import annotations

import contextlib
import itertools
import time
from pathlib import Path

from . import volumes
from .api import Api, Object, StaleError, path_of
from .pod import Pod

_POLL_SECONDS = 0.5
# The hosts file is overwritten in place at a fixed size, so that a reader never finds it truncated.
_HOSTS_BYTES = 4096


def publish_names(api: Api) -> None:
    """Resolves a Service to its ready pods, and gives each pod of a headless Service a name."""
    lines = ["127.0.0.1 localhost"]
    for each in api.items("/apis/discovery.k8s.io/v1/endpointslices"):
        metadata = each["metadata"]
        service = f"{metadata['labels']['kubernetes.io/service-name']}.{metadata['namespace']}.svc"
        for endpoint in each.get("endpoints") or []:
            if endpoint["conditions"]["ready"]:
                name = f"{endpoint['hostname']}.{service}" if "hostname" in endpoint else service
                lines.append(f"{endpoint['addresses'][0]} {name}")
    content, hosts = "\n".join([*sorted(lines), ""]).ljust(_HOSTS_BYTES, "\n"), Path("hosts")
    if content != hosts.read_text():
        with hosts.open("r+") as file:
            file.write(content)


def reconcile(api: Api, pod: Pod, spec: Object, claims: dict[str, Path]) -> None:
    metadata = spec["metadata"]
    if "deletionTimestamp" not in metadata:
        pod.advance(api, claims)
    elif pod.terminate(metadata["deletionGracePeriodSeconds"]):
        options = {"gracePeriodSeconds": 0, "preconditions": {"uid": metadata["uid"]}}
        api.call("DELETE", path_of("pods", spec), options)


def main() -> None:
    api, numbers = Api(), itertools.count(2)
    pods: dict[str, Pod] = {}
    while True:
        scheduled = {
            each["metadata"]["uid"]: each for each in api.items("/api/v1/pods?fieldSelector=spec.nodeName!=")
        }
        for uid in pods.keys() - scheduled.keys():
            pods.pop(uid).remove()
        with contextlib.suppress(StaleError):
            claims = volumes.reconcile(api)
            for uid, spec in scheduled.items():
                if uid not in pods:
                    pods[uid] = Pod(spec, next(numbers))
                with contextlib.suppress(StaleError):
                    reconcile(api, pods[uid], spec, claims)
        publish_names(api)
        time.sleep(_POLL_SECONDS)


if __name__ == "__main__":
    main()
