"""The workload of `covey bench history`: what both systems compute and train."""

from __future__ import annotations

from datetime import datetime, timedelta, timezone
from typing import NamedTuple

MINUTE, HOUR, DAY = 60, 3_600, 86_400
START = datetime(2024, 1, 1, tzinfo=timezone.utc)
DAYS = 90
# The first tenth of the events only fills the windows.
EXAMPLES_FROM, EXAMPLES_UNTIL = START + timedelta(days=DAYS // 10), START + timedelta(days=DAYS)

EVENTS_FILE = "payments.parquet"
ENTITIES = ("card", "merchant", "device")
COLUMNS = {f"{entity}_id": "int64" for entity in ENTITIES} | {
    "amount": "float64",
    "online": "bool",
    "category": "int64",
    "fraud": "bool",
}
REQUEST_FEATURES = ("amount", "online", "category")
LABEL = "fraud"

HOLDOUT_FRACTION = 0.1
# Covey and LightGBM both accept these names.
PARAMETERS = {
    "n_estimators": 100,
    "num_leaves": 63,
    "learning_rate": 0.1,
    "min_child_samples": 20,
    "min_child_weight": 1,
    "reg_lambda": 1,
}


class Window(NamedTuple):
    """An aggregate. Its length and Covey's default step for that length are in seconds."""

    entity: str
    column: str
    function: str
    length: int
    step: int

    @property
    def name(self) -> str:
        """The name in its view."""
        return f"{self.column}_{self.function}_{self.length // HOUR}h"

    @property
    def feature(self) -> str:
        """The name in a training set."""
        return f"{self.entity}_payments__{self.name}"


WINDOWS = (
    Window("card", "amount", "count", HOUR, 5 * MINUTE),
    Window("card", "amount", "sum", DAY, HOUR),
    Window("card", "amount", "mean", 30 * DAY, DAY),
    Window("merchant", "amount", "count", DAY, HOUR),
    Window("merchant", "fraud", "mean", 30 * DAY, DAY),
    Window("device", "amount", "count", DAY, HOUR),
    Window("device", "amount", "sum", 7 * DAY, HOUR),
)
FEATURES = [*(window.feature for window in WINDOWS), *REQUEST_FEATURES]


def definitions() -> str:
    """Covey's definitions. Every view stores every column, so that its size compares with the file's."""
    documents = []
    for entity in ENTITIES:
        key = f"{entity}_id"
        columns = [f"{{name: {name}, type: {kind}}}" for name, kind in COLUMNS.items() if name != key]
        aggregates = [
            f"{{name: {each.name}, column: {each.column}, function: {each.function}, window: {each.length}s}}"
            for each in WINDOWS
            if each.entity == entity
        ]
        documents += [
            f"kind: Entity\nname: {entity}\njoin_keys: [{{name: {key}, type: int64}}]\n",
            f"kind: FeatureView\nname: {entity}_payments\nentity: {entity}\n"
            f"columns: [{', '.join(columns)}]\naggregates: [{', '.join(aggregates)}]\n",
        ]
    service = "kind: FeatureService\nname: fraud\nviews:\n"
    for entity in ENTITIES:
        names = ", ".join(each.name for each in WINDOWS if each.entity == entity)
        service += f"  - {{view: {entity}_payments, features: [{names}]}}\n"
    request = ", ".join(f"{{name: {name}, type: {COLUMNS[name]}}}" for name in REQUEST_FEATURES)
    return "---\n".join([*documents, f"{service}request: [{request}]\n"])
