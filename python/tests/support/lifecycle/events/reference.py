"""The reference model: expected state, and features recounted from event versions.

Times are minutes after the project's origin.
"""

from __future__ import annotations

from collections.abc import Hashable, Iterable
from dataclasses import dataclass, field, replace
from datetime import datetime
from enum import Enum
from typing import NamedTuple

from ..reference import Vector, aggregate
from .definitions import CARD, SHOP, Definitions, Feature


class Routing(Enum):
    STORED = "a stored stream"
    FORWARDED = "a stream that is not stored"
    KEYLESS = "a stream that is not stored, whose views have no event key"


@dataclass(frozen=True)
class Version:
    """A version of a payment, or a request for its features."""

    id: int
    time: int
    # Never before `time`.
    created: int
    card: int | None
    shop: int | None
    # Unique. Only a deletion has none.
    fee: int | None
    # Whether it is the deletion that an erasure has left in place of a version.
    is_erased: bool = False

    @property
    def is_deletion(self) -> bool:
        return self.fee is None

    @property
    def amount(self) -> int | None:
        return None if self.fee is None else 1 + self.fee * 37 % 101

    def key(self, kind: str) -> int | None:
        return self.card if kind == CARD else self.shop

    def sees(self, other: Version) -> bool:
        """Whether the other version was known. A late event has its arrival as a second cutoff."""
        return other.created <= self.created if self.created > self.time else other.created < self.time


@dataclass(frozen=True)
class Deployment:
    version: int
    pinned: Definitions
    threshold: int = 50
    default_label: float | None = None
    # The definitions that its `rules_service` pinned, if it has one.
    rules: Definitions | None = None

    @property
    def rule_definitions(self) -> Definitions:
        return self.rules or self.pinned

    @property
    def rule_inputs(self) -> dict[str, str]:
        """The feature that each rule compares with the threshold."""
        return {"TOTAL": "cards__total", "LAST": f"cards__{self.rule_definitions.amount}"}

    def reasons(self, features: Vector) -> list[str]:
        inputs = {code: features[name] for code, name in self.rule_inputs.items()}
        return [code for code, value in inputs.items() if value is not None and value > self.threshold]


@dataclass(frozen=True)
class Prediction:
    request: Version
    features: Vector
    # The logged values of the model and the rules, by the identities of their features.
    served: dict[Hashable, float | None]
    reasons: list[str]


@dataclass(frozen=True)
class Call:
    """A request with `record`, and its result."""

    request_id: str
    events: tuple[Version, ...]
    # The name under which it sent the amount.
    amount: str
    result: object


class Account(NamedTuple):
    shop: int
    credit: int


@dataclass
class Table:
    """A followed table with one row per account."""

    is_stream: bool
    rows: dict[int, Account]
    # The rows at earlier points in time.
    history: dict[datetime, dict[int, Account]] = field(default_factory=dict)


@dataclass
class State:
    is_declared: bool = False
    routing: Routing = Routing.STORED
    definitions: Definitions = field(default_factory=Definitions)
    # All versions in order of arrival. If the stream is not stored, only its producer has them.
    stream: list[Version] = field(default_factory=list)
    # The versions that each view of a stream that is not stored has received, by the view's kind.
    received: dict[str, list[Version]] = field(default_factory=dict)
    deployment: Deployment | None = None
    # By prediction ID. They outlive the deployment.
    log: dict[str, Prediction] = field(default_factory=dict)
    labels: dict[str, float] = field(default_factory=dict)
    # The calls that can be retried, and the events of all calls.
    calls: list[Call] = field(default_factory=list)
    recorded: set[Version] = field(default_factory=set)
    table: Table | None = None

    @property
    def is_stored(self) -> bool:
        return self.routing is Routing.STORED

    def store(self, versions: Iterable[Version]) -> None:
        """A version counts once, however often and by whichever route it arrives."""
        for version in versions:
            for destination in (self.stream, *self.received.values()):
                if version not in destination:
                    destination.append(version)

    def erase_card(self, card: int) -> None:
        erased: set[int] = set()
        if self.is_stored:
            erased = {each.id for each in current(self.stream) if each.card == card}
            # An event that has left the card counts as deleted for the time in which it had it.
            self.stream = [
                replace(each, card=None, shop=None, fee=None, is_erased=True) if each.card == card else each
                for each in self.stream
                if each.id not in erased
            ]
        else:
            self.received[CARD] = [each for each in self.received[CARD] if each.card != card]
        for name, prediction in list(self.log.items()):
            request = prediction.request
            if request.card == card or (request.id in erased and request in self.recorded):
                del self.log[name]
                self.labels.pop(name, None)

    def spine(self) -> list[Version]:
        """The events of the stored stream, or else of the view of the cards."""
        if self.is_stored:
            return current(self.stream)
        cards = {each.card for each in self.received[CARD]}
        return [event for card in cards for event in current(self._received(CARD, card))]

    def label(self, prediction_id: str) -> float | None:
        assert self.deployment
        return self.labels.get(prediction_id, self.deployment.default_label)

    def features(self, definitions: Definitions, request: Version) -> Vector:
        stored = {name: self._read(each, request) for name, each in definitions.stored.items()}
        return _transform(definitions, request, stored)

    def logged_example(self, prediction: Prediction, *, recompute: bool) -> Vector:
        """The current features of a logged prediction. It supplies only those of the same definition."""
        identities, request, served = self.definitions.identities, prediction.request, prediction.served
        logged = {name: served[key] for name, key in identities.items() if key in served}
        if not recompute:
            return dict.fromkeys(identities) | logged
        return (
            _transform(self.definitions, request, self.features(self.definitions, request) | logged) | logged
        )

    def _received(self, kind: str, key: int | None) -> list[Version]:
        return [each for each in self.received[kind] if each.key(kind) == key]

    def _read(self, feature: Feature, request: Version) -> float | None:
        kind, window = feature.view.kind, feature.view.window
        key = request.key(kind)
        if key is None:
            return None
        # Only a stored stream can replace an event by a version with another join key.
        versions = self.stream if self.is_stored else self._received(kind, key)
        known = current(filter(request.sees, versions))
        events = [each for each in known if each.key(kind) == key and each.time < request.time]
        if feature.field == "total":
            start, _ = window.span(request.time)
            return aggregate(window.function, [each.amount or 0 for each in events if each.time >= start])
        return None if not events else events[-1].fee if feature.field == "fee" else events[-1].amount


def current(versions: Iterable[Version]) -> list[Version]:
    """The last version of each event that is not deleted, in order of event time."""
    last = {each.id: each for each in _in_order(versions)}
    return sorted((each for each in last.values() if not each.is_deletion), key=lambda each: each.time)


def _in_order(versions: Iterable[Version]) -> list[Version]:
    """The sort is stable, so arrival breaks ties."""
    return sorted(versions, key=lambda each: each.created)


def _transform(definitions: Definitions, request: Version, stored: Vector) -> Vector:
    assert request.fee is not None
    scaled, total = request.fee * definitions.factor, stored["cards__total"]
    size = None if total is None else scaled + total
    return stored | {"fee": request.fee, SHOP: request.shop, "scaled": scaled, "size": size}
