"""The protections of `Endpoint.retrain` for clusters below version 5, whose gates lack them."""

from __future__ import annotations

from typing import TYPE_CHECKING

from ..errors import StateError
from ..wire import registry_pb2, serving_pb2

if TYPE_CHECKING:
    from ..client import Client


def check_no_rollout(deployment: serving_pb2.Deployment) -> None:
    """Rejects retraining while a version is being rolled out."""
    if deployment.rollout.candidate:
        reason = f"version {deployment.rollout.candidate} is being rolled out to `{deployment.spec.name}`"
        raise StateError(reason, "wait for the rollout, or end it with `Client.rollout`")


def unseen_cutoff(champion: registry_pb2.ModelVersion, cutoff: int, seen_until: int) -> int:
    """The start of a holdout period that an imported champion has not seen."""
    return cutoff if champion.spec.lineage.dataset else max(cutoff, seen_until)


def restore_alias(client: Client, deployment: serving_pb2.Deployment, serving: int) -> None:
    """Points the alias, with which the gate compares, to the version that serves after a rollback."""
    if deployment.rollout.refused:
        client.set_alias(deployment.spec.model, deployment.spec.alias, serving, reason="rollback")
