"""The manual's Helm release `covey` in the namespace `ml`, and the data that tests store in it."""

from __future__ import annotations

import re
from collections.abc import Iterable
from pathlib import Path
from typing import Any

import lightgbm
import numpy as np

from support import minio_server
from support.manual import ROOT, commands

from . import control_plane, volumes
from .sandbox import GATEWAY, Sandbox, wait_until

INSTALL, RUNBOOKS = "docs/operations/kubernetes.md", "docs/operations/kubernetes-runbooks.md"
BACKUPS = "s3://backups/fraud"
_EXAMPLE_BACKUP = "2026-12-21T02-00-00Z_nightly"
_OBSERVED = "go-template={{eq .metadata.generation .status.observedGeneration}}"
_VIEW = """
kind: Entity
name: card
join_keys: [{name: card_id, type: int64}]
---
kind: FeatureView
name: payments
entity: card
columns: [{name: amount, type: float64}]
"""
# Enough for rows in every group.
_ROWS_PER_PUSH = 100


def documented(substring: str) -> str:
    """The first command of the installation page that contains `substring`."""
    return next(command for command in commands(INSTALL) if substring in command)


def runbooks() -> dict[str, list[str]]:
    """The code blocks under each heading of the runbooks."""
    _, *parts = re.split(r"^## (.*)\n", (ROOT / RUNBOOKS).read_text(), flags=re.MULTILINE)
    return {
        heading: re.findall(r"^```shell\n(.*?)^```", text, re.MULTILINE | re.DOTALL)
        for heading, text in zip(parts[::2], parts[1::2], strict=True)
    }


class Release:
    """Runs the manual's commands, replacing only its example node IDs and backup name."""

    def __init__(self, sandbox: Sandbox) -> None:
        self.sandbox = sandbox
        self.acknowledged: set[int] = set()
        self._next_card = 0
        self._replacements: dict[str, str] = {}
        (sandbox.directory / "deploy").symlink_to(ROOT / "deploy")
        sandbox.environment |= {"COVEY_ENDPOINT": "https://covey.ml.svc:7400"}

    def follow(self, block: str) -> str:
        """Runs a block of a runbook."""
        return self.sandbox.run(
            re.sub(r"[\w-]+", lambda word: self._replacements.get(word[0], word[0]), block)
        )

    def use_cli(self, binary: Path) -> None:
        self.sandbox.run(f"ln --symbolic --force {binary} bin/covey")

    def add_image(self, tag: str, binary: Path) -> None:
        control_plane.add_image(self.sandbox, f"registry.example.org/covey:{tag}", binary)

    def install(self, options: str = "", chart: str = "deploy/helm") -> None:
        """Installs a cluster with `init`, enables authentication, and stores rows and a model."""
        run = self.sandbox.run
        for step in ("create-ca", "for pod in", "create namespace", "generic covey-tls"):
            run(documented(step))
        run("kubectl label namespace ml pod-security.kubernetes.io/enforce=restricted")
        run(f"{documented('helm install').replace('deploy/helm', chart)} {options}")
        run(documented("rollout status"))
        self.sandbox.environment["COVEY_CA"] = "covey-certs/ca.crt"
        self.sandbox.wait_for("covey node wait n3")
        token = self.sandbox.json("covey token create root --role admin")
        self.sandbox.environment["COVEY_TOKEN"] = token["token"]
        run("covey auth enable")
        nodes = self.nodes()
        self._replacements |= {"n2": nodes["covey-1"]["node"], "n3": nodes["covey-2"]["node"]}
        self._populate()

    def remove_init(self, chart: str = "deploy/helm") -> None:
        self.sandbox.run(documented("--set init=").replace("deploy/helm", chart))

    def restart_all(self) -> None:
        """Completes a rollout in seconds, with an outage."""
        # Until the controller has seen the new template, it would recreate the pods from the old one.
        self.sandbox.wait_for(
            f"kubectl get statefulset/covey --namespace ml --output '{_OBSERVED}' | grep true"
        )
        before = self.pod_ids()
        # kubectl's own wait can miss the deletion of a pod that is recreated at once.
        self.sandbox.run("kubectl delete pods --namespace ml --all --wait=false")
        wait_until(lambda: len(self.pod_ids() - before) == len(before), "new pods")
        self.sandbox.run("kubectl wait pods --namespace ml --all --for condition=Ready --timeout 5m")
        self.sandbox.run(documented("rollout status"))
        self.sandbox.wait_for("covey status")

    def start_object_store(self) -> None:
        """Starts MinIO with the bucket `backups`, and writes the manual's `s3.env`."""
        directory, address = self.sandbox.directory, f"{GATEWAY}:9000"
        variables = minio_server.aws_environment(f"http://{address}")
        self.sandbox.write("s3.env", "".join(f"{name}={value}\n" for name, value in variables.items()))
        self.sandbox.environment |= variables | minio_server.mc_environment(directory, f"http://{address}")
        self.sandbox.start("minio", minio_server.command(directory, address))
        self.sandbox.wait_for("mc mb store/backups")

    def wait_for_backup(self, count: int) -> None:
        """Waits for the schedule to have this many backups, and makes the last one the manual's example."""
        listing = f"covey backup list {BACKUPS}"
        self.sandbox.wait_for(f"test $({listing} | grep --count '^[^ ]*_nightly ') = {count}")
        self._replacements[_EXAMPLE_BACKUP] = self.sandbox.json(listing)[-1]["backup"]

    def fail_volume(self, pod: str) -> None:
        """Kills the pod's process, and keeps it from starting on this volume again."""
        self.sandbox.run(f"kubectl annotate pv {self._volume(pod)} {volumes.LOST}=true")
        self.sandbox.run(f"kubectl wait pod/{pod} --namespace ml --for condition=Ready=false")

    def empty_volume(self, pod: str) -> None:
        """Kills the pod's process, and lets it restart on an empty volume."""
        self.fail_volume(pod)
        self.sandbox.run(f"rm --recursive {self.directory(pod)}/node")
        self.sandbox.run(f"kubectl annotate pv {self._volume(pod)} {volumes.LOST}-")

    def directory(self, pod: str) -> Path:
        """The directory of the pod's volume in the sandbox."""
        return volumes.directory(self._volume(pod))

    def log(self, pod: str, container: str = "covey") -> str:
        """The output of this container in all pods that had this name."""
        path = self.sandbox.directory / f"logs/{pod}.{container}.log"
        return path.read_text() if path.exists() else ""

    def nodes(self) -> dict[str, dict[str, Any]]:
        """The current members, by pod."""
        listed = self.sandbox.json("covey node list")
        return {each["api"].split(".")[0]: each for each in listed if each["state"] != "removed"}

    def pods(self) -> dict[str, dict[str, Any]]:
        return {
            each["metadata"]["name"]: each for each in self.sandbox.json("kubectl get pods -n ml")["items"]
        }

    def pod_ids(self) -> set[str]:
        return {pod["metadata"]["uid"] for pod in self.pods().values()}

    def try_push(self) -> bool:
        """Pushes rows for new cards. Returns whether they were acknowledged."""
        cards = range(self._next_card, self._next_card + _ROWS_PER_PUSH)
        self._next_card = cards.stop
        if self.sandbox.attempt(self.push_command(cards)).returncode:
            return False
        self.acknowledged.update(cards)
        return True

    def push_command(self, cards: Iterable[int]) -> str:
        rows = "".join(f"{card},2026-01-01T00:00:00Z,{card}\n" for card in cards)
        self.sandbox.write("rows.csv", f"card_id,event_time,amount\n{rows}")
        return "covey feature push payments --file rows.csv"

    def stored(self) -> set[int]:
        query = "select card_id, amount from history.payments"
        rows = self.sandbox.json(f"covey sql '{query}' --limit {self._next_card + 1}")
        cards = {row["card_id"] for row in rows if row["card_id"] == row["amount"]}
        assert len(cards) == len(rows), "a row is wrong or stored twice"
        return cards

    def assert_healthy(self, pods: int = 3) -> None:
        """Every pod is a live node, no acknowledged row is lost, and writes, predictions and tokens work."""
        self.sandbox.run(documented("rollout status"))
        expected = {f"covey-{number}": ("active", "live") for number in range(pods)}
        wait_until(
            lambda: {pod: (each["state"], each["health"]) for pod, each in self.nodes().items()} == expected,
            "one live node per pod",
        )
        assert self.try_push()
        assert self.acknowledged <= self.stored()
        assert self._predict() == self._prediction
        assert "token" in self.sandbox.attempt("env -u COVEY_TOKEN covey node list").stderr

    def _volume(self, pod: str) -> str:
        return str(self.sandbox.json(f"kubectl get pvc data-{pod} --namespace ml")["spec"]["volumeName"])

    def _populate(self) -> None:
        rows = np.random.default_rng(1).random((200, 2))
        examples = lightgbm.Dataset(rows[:, :1], rows[:, 1], feature_name=["a"])
        model = lightgbm.train({"verbose": -1, "num_threads": 1}, examples, 5)
        self.sandbox.write("model.txt", model.model_to_string())
        self.sandbox.write("payments.yaml", _VIEW)
        self.sandbox.run("""
            covey apply -f payments.yaml
            covey model import risk --file model.txt --alias champion
            covey deploy risk --model risk --alias champion""")
        assert self.try_push()
        self._prediction = self._predict()

    def _predict(self) -> float:
        command = "covey predict risk --raw --row a=0.3"
        self.sandbox.wait_for(command)
        return float(self.sandbox.json(command)[0]["prediction"])
