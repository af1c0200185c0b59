"""Turns a container of a pod into a process with the container's environment, user and mounts."""

from __future__ import annotations

import base64
import re
import shlex
import subprocess
from pathlib import Path

from .api import Api, Object, path_of

_PATH = "/image:/usr/bin:/bin"
# The host's files that stand in for the base image.
_SYSTEM = [
    "/usr",
    "/bin",
    "/lib",
    "/lib64",
    "/etc/ld.so.cache",
    "/etc/ssl/certs",
    "/etc/hosts",
    "/etc/nsswitch.conf",
]
_DEVICES = ["/dev/null", "/dev/urandom"]


def data_of(api: Api, pod: Object, kind: str, name: str) -> dict[str, bytes]:
    """The entries of a Secret or ConfigMap in the pod's namespace."""
    data = api.call("GET", path_of(kind, pod, name))["data"]
    return {key: base64.b64decode(text) if kind == "secrets" else text.encode() for key, text in data.items()}


def command(api: Api, pod: Object, container: Object, volumes: dict[str, Path]) -> list[str]:
    """The command line that runs a container, from within the pod's network namespace."""
    variables = _environment(api, pod, container)
    arguments = [_expand(each, variables) for each in container["command"] + container.get("args", [])]
    security = pod["spec"]["securityContext"]
    user = [f"--reuid={security['runAsUser']}", f"--regid={security['runAsGroup']}"]
    user += [f"--groups={security['fsGroup']}", "--no-new-privs"]
    settings = [f"{name}={value}" for name, value in variables.items()]
    process = ["chroot", "/run/root", "setpriv", *user, "env", "-i", *settings, *arguments]
    script = "\n".join([*_mounts(container, volumes), f"exec {shlex.join(process)}"])
    return ["unshare", "--mount", "sh", "-ec", script]


def _expand(text: str, variables: dict[str, str]) -> str:
    return re.sub(r"\$\((\w+)\)", lambda match: variables.get(match[1], match[0]), text)


def _environment(api: Api, pod: Object, container: Object) -> dict[str, str]:
    variables = {"PATH": _PATH}
    for source in container.get("envFrom", []):
        data = data_of(api, pod, "secrets", source["secretRef"]["name"])
        variables |= {name: value.decode() for name, value in data.items()}
    for variable in container["env"]:
        if "valueFrom" not in variable:
            variables[variable["name"]] = _expand(variable.get("value", ""), variables)
            continue
        field = variable["valueFrom"]["fieldRef"]["fieldPath"].removeprefix("metadata.")
        label = re.fullmatch(r"labels\['(.*)'\]", field)
        metadata = pod["metadata"]
        variables[variable["name"]] = metadata["labels"].get(label[1], "") if label else metadata[field]
    return variables


def _mounts(container: Object, volumes: dict[str, Path]) -> list[str]:
    """The shell commands that assemble the container's file system in /run/root."""
    binary = Path("images", container["image"]).resolve(strict=True)
    # A development build loads RocksDB from the target directory.
    linked = re.findall(r"=> (/\S+)", subprocess.check_output(["ldd", binary], text=True))
    libraries = [each for each in linked if not each.startswith(("/usr/", "/lib/", "/lib64/"))]
    binds = [(Path(each), each, "ro") for each in _SYSTEM + libraries if Path(each).exists()]
    binds += [(Path(each), each, "rw") for each in [*_DEVICES, "/proc"]]
    binds.append((binary, "/image/covey", "ro"))
    binds += [
        (volumes[each["name"]], each["mountPath"], "ro" if each.get("readOnly") else "rw")
        for each in container["volumeMounts"]
    ]
    lines = ["mkdir -p /run/root", "mount -t tmpfs -o mode=755 tmpfs /run/root"]
    for source, path, access in binds:
        target = shlex.quote(f"/run/root{path}")
        lines.append(f"mkdir -p {target}" if source.is_dir() else f"install -D /dev/null {target}")
        lines.append(f"mount --bind -o {access} {shlex.quote(str(source))} {target}")
    if container["securityContext"].get("readOnlyRootFilesystem"):
        lines.append("mount -o remount,ro /run/root")
    return lines
