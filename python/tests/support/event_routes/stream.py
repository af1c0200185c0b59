"""A stream of flights with windows by airport, and its comparison with DuckDB."""

from __future__ import annotations

from dataclasses import dataclass
from datetime import datetime, timedelta, timezone
from functools import cached_property
from pathlib import Path
from typing import Any

import pyarrow as pa

import covey
from support.databases.postgres import Postgres
from support.event_routes import flights
from support.event_routes.flights import Delivery
from support.launcher import TIMEOUT_SECONDS, wait_for
from support.topics.broker import Broker

_ORIGINS = ("EWR", "JFK", "LGA")
_POLL_SECONDS = 0.1


@dataclass(frozen=True)
class Site:
    """A cluster, and the locations from which it may read sources."""

    client: covey.Client
    endpoint: str
    files: Path
    broker: Broker | None = None
    postgres: Postgres | None = None


class Stream:
    """Declares the stream with its first rows, and then its features."""

    def __init__(self, site: Site, name: str, rows: pa.Table) -> None:
        self.site, self.client, self.name = site, site.client, name
        self.events = site.client.events(name, rows, **flights.SETTINGS)
        # What the stream has received so far.
        self.deliveries = [Delivery(rows)]
        origin = self.events.by("origin")
        self._features = [
            origin.count("lifetime").alias("departures"),
            origin.where(self.events["late"] == True).count("lifetime").alias("late_ones"),  # noqa: E712
            origin["air_time"].sum("lifetime").fill_null(0).alias("minutes"),
            origin["distance"].sum("lifetime").fill_null(0).alias("miles"),
            origin["distance"].sum("30d").fill_null(0).alias("recent_miles"),
        ]
        self._first_set = self.events.training_set(self._features, label="late")

    @property
    def is_new(self) -> bool:
        """Whether no route has sent rows yet."""
        return len(self.deliveries) == 1

    @cached_property
    def endpoint(self) -> Any:
        return self._first_set.train().deploy()

    def check_current(self, rows: pa.Table, *, wait: bool) -> None:
        """Compares the events and the online values with these rows. A source needs `wait`."""
        reads = _reads([now()])
        expected = rows.to_pylist(), flights.features([Delivery(rows)], reads)

        def read() -> tuple[Any, Any]:
            events = self.events.history().arrow.select(rows.column_names)
            return events.to_pylist(), self._online(reads.drop_columns("time"), time="now")

        if wait:
            # After a timeout, the assertions below show the difference.
            deadline = now() + timedelta(seconds=TIMEOUT_SECONDS)
            wait_for(
                read, lambda it: it == expected or now() > deadline, timeout=float("inf"), poll=_POLL_SECONDS
            )
        events, online = read()
        assert events == expected[0]
        assert online == expected[1]

    def check_past(self) -> None:
        """Compares the training set, and online values at past times, with the deliveries."""
        rows = self.deliveries[-1].rows
        labeled = rows.filter(rows["late"].is_valid())
        examples = self.events.training_set(self._features, label="late").arrow
        assert (
            examples.select(["departs", "late"]).to_pylist()
            == labeled.select(["departs", "late"]).to_pylist()
        )
        reads = pa.table({"origin": labeled["origin"], "time": labeled["departs"]})
        found = examples.select([it.name for it in self._features]).to_pylist()
        assert found == flights.features(self.deliveries, reads)

        first = rows["departs"][0].as_py()
        times = [first + timedelta(minutes=20 * it) for it in range(100)]
        reads = _reads([*times, *(it.shown for it in self.deliveries if it.shown)])
        assert self._online(reads, time="time") == flights.features(self.deliveries, reads)

    def _online(self, reads: pa.Table, *, time: str) -> list[dict[str, Any]]:
        data = self._first_set
        # The service takes the ID of the event that is being scored.
        for name, value in zip(flights.ID, ("XX", 0, now()), strict=True):
            reads = flights.with_constant(reads, name, value)
        found = self.client.features(data.service, reads, consistency="linearizable", time=time)
        return list(
            pa.table({name: found[stored] for stored, name in data.compiled.inputs.items()}).to_pylist()
        )


def now() -> datetime:
    return datetime.now(timezone.utc)


def _reads(times: list[datetime]) -> pa.Table:
    return pa.Table.from_pylist([{"origin": origin, "time": time} for time in times for origin in _ORIGINS])
