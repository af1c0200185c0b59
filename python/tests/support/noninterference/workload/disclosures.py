"""Requests whose results depend on a secret by design. The test bounds what each discloses."""

from __future__ import annotations

from .. import tasks
from ..actor import Actor
from ..data import day
from ..generated import BURSTS, CLICKS, ORDERS, PAYMENTS, TRANSFERS
from ..messages import grid_spine, table, view_spine
from ..roles import ENGINEERS, NONE, SCIENTISTS
from .expressions import guesses, read_view, within
from .protocols import read_flight


def scan_by_a_masked_id(a: Actor) -> None:
    """A masked ID still orders the rows."""
    for view in (f"risk.{BURSTS}", f"risk.{CLICKS}"):
        a.call("Features/ReadRows", SCIENTISTS, view=view, arrow=True)
        read_flight(a, SCIENTISTS, view=view)


def compute_by_a_masked_id(a: Actor) -> None:
    """It also orders simultaneous events, and its hash selects the negative examples."""
    stream, by = f"risk.{BURSTS}", within(a, "risk", SCIENTISTS)
    read_view(a, f"{stream}_by_card", SCIENTISTS)
    spine = view_spine(stream, keep_ties=True)
    tasks.build(a, BURSTS, by, service=f"{stream}_fraud", spine=spine, label="fraud")
    tasks.build(a, "bursts_grid", NONE, service=stream, spine=grid_spine(stream), label="amount")
    spec = {"service": f"risk.{ORDERS}_fraud", "spine": view_spine(f"risk.{ORDERS}"), "label": "fraud"}
    tasks.build(a, "orders_sampled", NONE, **spec, negative_sampling={"fraction": 0.5})


def guess_an_id(a: Actor) -> None:
    """A caller who supplies an ID learns whether it is stored, because scoring and labeling need that."""
    stream, by = f"risk.{ORDERS}", within(a, "risk", ENGINEERS)
    keys = [{"number/email": f"{row['number']}/{row['email']}"} for row in guesses("number", "email")]
    a.call("Features/GetOnlineFeatures", by, service=stream, entities=table(keys))
    a.call("Features/CompareEvents", by, view=stream, rows=table(guesses("number", "email")))
    a.call("Features/UpdateEvents", by, view=stream, rows=table(guesses("number", "email", "card")))


def guess_a_value(a: Actor) -> None:
    """A writer learns whether its row equals the stored one. A wrong guess is stored."""
    rows = table(guesses("number", "debt", created_time=day(20)))
    for project, name in [("risk", PAYMENTS), ("vault", TRANSFERS)]:
        for _ in range(2):
            a.call(
                "Features/UpdateEvents", within(a, project, ENGINEERS), view=f"{project}.{name}", rows=rows
            )


def describe_a_denied_dataset(a: Actor) -> None:
    """A role that may only describe a training set without PII gets the size and checksum of its file."""
    a.call("Features/ListDatasets", NONE, name=f"vault.{TRANSFERS}_full")
