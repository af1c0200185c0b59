"""Provisions, expands and deletes volumes, as a CSI driver does. Each is a tmpfs of the claimed size."""

from __future__ import annotations

import re
import subprocess
from pathlib import Path

from .api import Api, Object

_VOLUMES = "/api/v1/persistentvolumes"
# A test sets this annotation on a PersistentVolume to make its disk fail.
LOST = "covey.test/lost"


def reconcile(api: Api) -> dict[str, Path]:
    """Returns the directory of each usable claim, by `NAMESPACE/NAME`."""
    volumes = {each["metadata"]["name"]: each for each in api.items(_VOLUMES)}
    usable = {}
    for claim in api.items("/api/v1/persistentvolumeclaims"):
        metadata = claim["metadata"]
        name = f"pvc-{metadata['uid']}"
        if name not in volumes:
            _provision(api, name, claim)
        elif claim["status"]["phase"] == "Bound" and LOST not in volumes[name]["metadata"]["annotations"]:
            _expand(api, name, claim)
            usable[f"{metadata['namespace']}/{metadata['name']}"] = directory(name)
    for name, volume in volumes.items():
        if volume["status"]["phase"] == "Released" and "deletionTimestamp" not in volume["metadata"]:
            subprocess.run(["umount", directory(name)], check=True)
            api.call("DELETE", f"{_VOLUMES}/{name}")
    return usable


def directory(name: str) -> Path:
    """The mount point of a volume in the sandbox."""
    return Path("/run/volumes", name)


def _mount(name: str, options: str, quantity: str) -> None:
    size = re.sub(r"^(\d+[KMGT])i$", r"\1", quantity)
    subprocess.run(
        ["mount", "-t", "tmpfs", "-o", f"{options},size={size}", "tmpfs", directory(name)], check=True
    )


def _provision(api: Api, name: str, claim: Object) -> None:
    capacity = claim["spec"]["resources"]["requests"]
    directory(name).mkdir(parents=True)
    # Like a new file system, it is writable only through the pod's `fsGroup`.
    _mount(name, "mode=755", capacity["storage"])
    spec = {
        "capacity": capacity,
        "accessModes": claim["spec"]["accessModes"],
        "storageClassName": claim["spec"]["storageClassName"],
        "claimRef": {key: claim["metadata"][key] for key in ("namespace", "name", "uid")},
        "csi": {"driver": "covey.test", "volumeHandle": name},
    }
    annotations = {"pv.kubernetes.io/provisioned-by": "covey.test/runner"}
    api.call("POST", _VOLUMES, {"metadata": {"name": name, "annotations": annotations}, "spec": spec})


def _expand(api: Api, name: str, claim: Object) -> None:
    capacity = claim["spec"]["resources"]["requests"]
    if capacity != claim["status"]["capacity"]:
        _mount(name, "remount", capacity["storage"])
        api.call("PATCH", f"{_VOLUMES}/{name}", {"spec": {"capacity": capacity}})
        api.set_status("persistentvolumeclaims", claim, {"capacity": capacity})
