"""The workloads that build training sets and retrain the model."""

from __future__ import annotations

import time
from datetime import datetime, timedelta

import covey

from .features import CHECKED, MODEL, STREAM, checked_features, model_features
from .ledger import LATENESS, Ledger
from .oracle import Oracle
from .regions import Regions
from .tally import Tally

# Of a training set's examples, so that a round's work does not grow with the run.
PERIOD = timedelta(minutes=2)


def build(regions: Regions, client: covey.Client, ledger: Ledger, tally: Tally) -> None:
    """Builds a training set of the latest payments that no write changes anymore, and checks it."""
    delete_old_versions(regions, client, tally, CHECKED)
    until = ledger.settled_until() - LATENESS
    check_build(client, ledger, tally, until - PERIOD, until)


def check_build(client: covey.Client, ledger: Ledger, tally: Tally, since: datetime, until: datetime) -> None:
    """Builds the training set of a period, and compares every example with the oracle."""
    payments = client.events(STREAM)
    features = checked_features(payments)
    began = time.monotonic()
    rows = payments.training_set(features, label="fraud", since=since, until=until, name=CHECKED).to_pylist()
    snapshot = ledger.snapshot(began)
    tally.wrong("training set", Oracle(snapshot).check_training_set(rows, since, until))
    tally.count("examples checked", len(rows))
    tally.count("builds during an erasure", int(bool(snapshot.erasing)))


def check_stored_sets(regions: Regions, client: covey.Client, ledger: Ledger, tally: Tally) -> None:
    """Checks that the erasures have left no trace in any training set that can still be read."""
    oracle = Oracle(ledger.snapshot(time.monotonic()))
    for each in regions.cli("dataset", "list"):
        if not each.get("erased"):
            rows = client.dataset(each["dataset"], each["version"]).to_pylist()
            tally.wrong(f"{each['dataset']}@{each['version']}", oracle.check_erased(rows))
            tally.count("stored training sets checked")


def train_and_deploy(client: covey.Client, ledger: Ledger, tally: Tally) -> None:
    """Serves a model of the latest payments."""
    payments = client.events(STREAM)
    until = ledger.settled_until()
    features = model_features(payments)
    data = payments.training_set(features, label="fraud", since=until - PERIOD, until=until, name=MODEL)
    data.train(parameters={"trees": 10}).deploy(MODEL)
    tally.count("models trained")


class Retraining:
    """Alternates between a pipeline run and a manual deployment, which moves the pipeline's period on."""

    def __init__(self, regions: Regions, client: covey.Client, ledger: Ledger, tally: Tally) -> None:
        self._regions = regions
        self._client = client
        self._ledger = ledger
        self._tally = tally
        self._rounds = 0

    def __call__(self) -> None:
        """Trains one model."""
        self._rounds += 1
        delete_old_versions(self._regions, self._client, self._tally, MODEL, f"{MODEL}-holdout")
        if self._rounds % 2 == 0:
            train_and_deploy(self._client, self._ledger, self._tally)
            return
        self._client.endpoint(MODEL).retrain()
        self._tally.count("models trained")
        self._tally.count("pipeline runs")


def delete_old_versions(regions: Regions, client: covey.Client, tally: Tally, *datasets: str) -> None:
    """Keeps the newest version of each dataset, and those of models. Every erasure would rewrite the others.

    Only the workload that builds a dataset may call this, so that no version is deleted while it is in use.
    """
    versions = [each for each in regions.cli("dataset", "list") if not each.get("erased")]
    for name in datasets:
        for version in sorted(each["version"] for each in versions if each["dataset"] == name)[:-1]:
            try:
                client.delete("dataset", name, version)
                tally.count("training sets deleted")
            except covey.StateError as error:
                if "is used by" not in error.reason:
                    raise
