"""One run: the first data and model, all workloads at once, and the final checks."""

from __future__ import annotations

import time
from contextlib import ExitStack
from dataclasses import asdict
from datetime import UTC, datetime
from functools import partial

import covey

from . import growth, maintenance, schedule, training
from .features import STREAM, check_online
from .ledger import Ledger, now
from .monitor import Monitor
from .oracle import Oracle
from .regions import Regions
from .schedule import Workload
from .tally import Tally
from .traffic import Ingestion, Scoring

_FIRST_PAYMENTS = 1_000
# A run in which one of these stayed zero has not tested what it is for.
_REQUIRED_COUNTS = (
    "late payments",
    "corrections",
    "labeled predictions",
    "online rows checked",
    "examples checked",
    "builds during an erasure",
    "pipeline runs",
    "rows erased",
    "training sets rewritten",
)


class Scenario:
    """Drives a started cluster, and records the outcome in a tally."""

    def __init__(self, regions: Regions, tally: Tally, seed: int) -> None:
        self.samples: list[growth.Sample] = []
        self._regions = regions
        self._tally = tally
        self._ledger = Ledger(seed)
        self._clients = ExitStack()

    def run(self, seconds: float) -> None:
        """Runs the workloads for this long, which excludes the preparation and the final checks."""
        with self._clients:
            self._prepare()
            scoring = Scoring(self._connect(1), self._ledger, self._tally)
            workloads = self._workloads(scoring, seconds)
            monitor = Monitor(self._regions, self._ledger, self._tally, workloads)
            self.samples = monitor.samples
            everything = [*workloads, Workload("monitoring", partial(self._watch, monitor, set()), 10)]
            is_complete = schedule.run_all(everything, seconds, self._tally)
            for shortfall in schedule.shortfalls(everything, seconds, self._tally):
                self._tally.fail("inconclusive", shortfall)
            for name in _REQUIRED_COUNTS:
                if not self._tally.counts[name]:
                    self._tally.fail("inconclusive", f"no {name}")
            if is_complete:
                self._check_final_state(scoring)

    def _watch(self, monitor: Monitor, reported: set[str]) -> None:
        """Takes the next samples, and reports a violation as soon as they show it."""
        monitor()
        for violation in growth.violations(self.samples):
            if violation not in reported:
                reported.add(violation)
                self._tally.fail("growth", violation)

    def _prepare(self) -> None:
        client = self._connect(0)
        payments = self._ledger.add(_FIRST_PAYMENTS, now() - training.PERIOD, training.PERIOD)
        client.events(STREAM, [asdict(each) for each in payments], id="payment_id", time="event_time")
        training.build(self._regions, client, self._ledger, self._tally)
        training.train_and_deploy(client, self._ledger, self._tally)

    def _workloads(self, scoring: Scoring, seconds: float) -> list[Workload]:
        regions = self._regions
        ledger = self._ledger
        tally = self._tally
        ingestion = Ingestion(self._connect(0), self._connect(1), ledger, tally)
        erase = partial(maintenance.erase, regions, self._connect(0), ledger, tally, defer_purge=False)
        erase_deferred = partial(
            maintenance.erase, regions, self._connect(1), ledger, tally, defer_purge=True
        )
        build = partial(training.build, regions, self._connect(1), ledger, tally)
        retraining = training.Retraining(regions, self._connect(0), ledger, tally)
        # The periods differ, so that the workloads meet each other in different phases.
        return [
            Workload("ingestion", ingestion, 2, writes_payments=True),
            Workload("scoring", scoring, 10, writes_payments=True),
            Workload("erasure", erase, 60, first_seconds=5),
            Workload("erasure with a deferred purge", erase_deferred, 60, first_seconds=35),
            Workload("table replacement", maintenance.Replacement(self._connect(1), tally), 19),
            Workload("build", build, 41, first_seconds=5),
            Workload("retraining", retraining, 73, first_seconds=10),
            Workload("backup", partial(maintenance.back_up, regions), 53, first_seconds=15),
            Workload("node replacement", regions.replace_last_node, seconds, first_seconds=seconds / 3),
        ]

    def _check_final_state(self, scoring: Scoring) -> None:
        """Without concurrent erasures, every value is exact. The new node is read too."""
        ledger = self._ledger
        tally = self._tally
        clients = [self._connect(position) for position in range(len(self._regions.nodes))]
        for client in clients:
            check_online(client, ledger, tally, ledger.cards(), now())
        oracle = Oracle(ledger.snapshot(time.monotonic()))
        tally.wrong("history", oracle.check_history(clients[-1].events(STREAM).history().to_pylist()))
        logged = scoring.endpoint.prediction_log(flush=True).to_pylist()
        tally.wrong("prediction log", oracle.check_prediction_log(logged, scoring.predictions))
        training.check_stored_sets(self._regions, clients[-1], ledger, tally)
        training.check_build(clients[-1], ledger, tally, datetime.fromtimestamp(0, UTC), now())
        for job in self._regions.cli("job", "list", "--all"):
            if job["state"] == "failed":
                tally.fail("job", f"{job['job']} failed")
        self._regions.cli("verify")

    def _connect(self, position: int) -> covey.Client:
        return self._clients.enter_context(self._regions.connect(position))
