"""One pod: its network, volumes, processes and status."""

from __future__ import annotations

import http.client
import os
import ssl
import subprocess
import time
from pathlib import Path

from . import container
from .api import Api, Object
from .sandbox import BRIDGE, GATEWAY

# A kubelet starts at 10 s, and doubles the delay up to 5 minutes.
_RESTART_SECONDS = 3
_PROBE_SECONDS = 1


class Pod:
    """Runs the init containers in order, then the only container. Restarts whichever fails."""

    def __init__(self, spec: Object, number: int) -> None:
        self._spec = spec
        self._network = f"pod{number}"
        # As in Kubernetes, a recreated pod has another address.
        self._address = f"{GATEWAY.removesuffix('.1')}.{number}"
        (main,) = spec["spec"]["containers"]
        self._containers: list[Object] = [*spec["spec"].get("initContainers", []), main]
        self._current = 0
        self._restarts = [0] * len(self._containers)
        self._process: subprocess.Popen[bytes] | None = None
        self._start_at = self._probe_at = 0.0
        self._kill_at: float | None = None
        self._started = self._ready = False
        self._probe_failures = self._probe_successes = 0
        self._ready_changed = _now()
        self._reported: Object = {}
        script = f"""
            ip netns add {self._network}
            ip link add {self._network} type veth peer name eth0 netns {self._network}
            ip link set {self._network} master {BRIDGE} up
            ip -n {self._network} address add {self._address}/24 dev eth0
            ip -n {self._network} link set eth0 up
            ip -n {self._network} link set lo up"""
        subprocess.run(["sh", "-ec", script], check=True)

    def advance(self, api: Api, claims: dict[str, Path]) -> None:
        """Takes the next step towards a running pod, and reports its status."""
        namespace = self._spec["metadata"]["namespace"]
        claimed = {
            each["name"]: claims.get(f"{namespace}/{each['persistentVolumeClaim']['claimName']}")
            for each in self._spec["spec"]["volumes"]
            if "persistentVolumeClaim" in each
        }
        usable = {name: path for name, path in claimed.items() if path}
        if usable != claimed:
            self._kill()
        elif not self._process:
            if time.monotonic() >= self._start_at:
                self._start(api, usable)
        elif self._process.poll() is not None:
            self._exited(self._process.returncode)
        elif self._current == len(self._containers) - 1 and time.monotonic() >= self._probe_at:
            self._probe()
        if (status := self._status()) != self._reported:
            api.set_status("pods", self._spec, status)
            self._reported = status

    def terminate(self, grace_seconds: int) -> bool:
        """Sends SIGTERM, and SIGKILL after the grace period. Returns whether the pod has stopped."""
        if not self._process or self._process.poll() is not None:
            return True
        if self._kill_at is None:
            self._kill_at = time.monotonic() + grace_seconds
            self._process.terminate()
        elif time.monotonic() >= self._kill_at:
            self._kill()
        return False

    def remove(self) -> None:
        self._kill()
        subprocess.run(["ip", "link", "delete", self._network], check=True)
        subprocess.run(["ip", "netns", "delete", self._network], check=True)

    def _start(self, api: Api, claimed: dict[str, Path]) -> None:
        spec = self._containers[self._current]
        volumes = {each["name"]: self._prepare(api, each, claimed) for each in self._spec["spec"]["volumes"]}
        command = ["nsenter", f"--net=/run/netns/{self._network}"]
        command += container.command(api, self._spec, spec, volumes)
        with Path("logs", f"{self._spec['metadata']['name']}.{spec['name']}.log").open("ab") as log:
            self._process = subprocess.Popen(command, stdin=subprocess.DEVNULL, stdout=log, stderr=log)

    def _prepare(self, api: Api, volume: Object, claimed: dict[str, Path]) -> Path:
        group = self._spec["spec"]["securityContext"]["fsGroup"]
        directory = claimed.get(volume["name"], Path("/run/pods", self._network, volume["name"]))
        directory.mkdir(parents=True, exist_ok=True)
        os.chown(directory, 0, group)
        directory.chmod(0o2775)
        if secret := volume.get("secret"):
            for name, data in container.data_of(api, self._spec, "secrets", secret["secretName"]).items():
                (directory / name).write_bytes(data)
                (directory / name).chmod(secret["defaultMode"])
        else:
            assert volume.keys() & {"emptyDir", "persistentVolumeClaim"}, f"not supported: {volume}"
        return directory

    def _exited(self, code: int) -> None:
        self._kill()
        if code == 0 and self._current < len(self._containers) - 1:
            self._current += 1
        else:
            self._restarts[self._current] += 1
            self._start_at = time.monotonic() + _RESTART_SECONDS

    def _kill(self) -> None:
        if self._process:
            self._process.kill()
            self._process.wait()
        self._process, self._started = None, False
        self._probe_successes = 0
        self._set_ready(ready=False)

    def _probe(self) -> None:
        """Runs the startup probe until it succeeds, then the readiness probe."""
        self._probe_at = time.monotonic() + _PROBE_SECONDS
        main = self._containers[-1]
        self._started = self._started or self._passes(main["startupProbe"])
        if not self._started:
            return
        probe = main["readinessProbe"]
        self._probe_failures = 0 if self._passes(probe) else self._probe_failures + 1
        self._probe_successes = 0 if self._probe_failures else self._probe_successes + 1
        if not self._probe_failures:
            self._probe_at = time.monotonic() + probe["periodSeconds"]
            if self._probe_successes >= probe["successThreshold"]:
                self._set_ready(ready=True)
        elif self._probe_failures >= probe["failureThreshold"]:
            self._set_ready(ready=False)

    def _passes(self, probe: Object) -> bool:
        get, timeout = probe["httpGet"], probe["timeoutSeconds"]
        (port,) = (
            each["containerPort"] for each in self._containers[-1]["ports"] if each["name"] == get["port"]
        )
        connection = http.client.HTTPConnection(self._address, port, timeout=timeout)
        if get["scheme"] == "HTTPS":
            # A kubelet does not verify the certificate either.
            context = ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)
            context.check_hostname, context.verify_mode = False, ssl.CERT_NONE
            connection = http.client.HTTPSConnection(self._address, port, timeout=timeout, context=context)
        try:
            connection.request("GET", get["path"])
            return 200 <= connection.getresponse().status < 400
        except (OSError, http.client.HTTPException):
            return False
        finally:
            connection.close()

    def _set_ready(self, *, ready: bool) -> None:
        if ready != self._ready:
            self._ready, self._ready_changed = ready, _now()

    def _status(self) -> Object:
        *initial, main = map(self._container_status, range(len(self._containers)))
        ready = {"type": "Ready", "status": str(self._ready), "lastTransitionTime": self._ready_changed}
        return {
            "phase": "Running" if self._current == len(initial) else "Pending",
            "podIP": self._address,
            "podIPs": [{"ip": self._address}],
            "conditions": [ready],
            "initContainerStatuses": initial,
            "containerStatuses": [main],
        }

    def _container_status(self, index: int) -> Object:
        state: Object = {"waiting": {}}
        if index < self._current:
            state = {"terminated": {"exitCode": 0}}
        elif index == self._current and self._process:
            state = {"running": {}}
        spec = self._containers[index]
        names = {"name": spec["name"], "image": spec["image"], "imageID": ""}
        return names | {"state": state, "ready": self._ready, "restartCount": self._restarts[index]}


def _now() -> str:
    return time.strftime("%Y-%m-%dT%H:%M:%SZ", time.gmtime())
