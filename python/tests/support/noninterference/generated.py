"""What the cluster's admin creates with the expression API. `workload.expressions` reads it."""

from __future__ import annotations

import json

import covey

from . import data
from .actor import Actor, wait_for
from .data import HOUR, Rows, day
from .messages import BOOSTING
from .roles import ALL

# The streams of `risk`, which it shares together with their views by card. All have a masked `email`.
# The ID of these ends with it. `claims` gets that mark last, and the ID of `clicks` is a hash.
ORDERS, CLAIMS, CLICKS = "orders", "claims", "clicks"
# Its ID starts with it, and its events have equal times.
BURSTS = "bursts"
# Its ID is not masked.
PAYMENTS = "payments"
HOLDERS = "holders"
# The stream of `vault`. Its `email`, `phone` and `debt` differ, and only the first cluster has this ID.
TRANSFERS, TRANSFER = "transfers", 90
# The stream without secrets that every project has.
TICKETS = "tickets"

_MASKED = ["email", "phone", "debt"]
_COMPOSITE = ["number", "email"]
_KNOWN = {"fraud": "1d"}


def fill_project(admin: Actor, variant: int) -> None:
    root = admin.root
    with covey.connect(root.wire.endpoint, token=root.token, project=root.project, timeout=60) as client:
        client.events(TICKETS, data.purchases(0), id="number", time="at", known=_KNOWN)
        if root.project == "risk":
            _store_purchases(admin, client, variant)
        elif root.project == "vault":
            _store_transfers(admin, client, variant)


def _store_purchases(admin: Actor, client: covey.Client, variant: int) -> None:
    rows = data.purchases(variant)
    holders = client.table(HOLDERS, data.holders(variant), key="card", pii=["salary"])
    orders = client.events(ORDERS, rows, id=_COMPOSITE, time="at", known=_KNOWN, pii=_MASKED)
    _serve(orders, rows, orders.join(holders)["age"], *_joined(orders, orders.join(holders)["salary"]))
    _add_a_dead_letter(admin, client, rows[-1])

    claims = client.events(CLAIMS, rows, id=_COMPOSITE, time="at", known=_KNOWN, pii=["phone", "debt"])
    _serve(claims, rows)
    client.events(CLAIMS, rows, pii=["email"])

    clicks = client.events(CLICKS, rows, generate_id=True, time="at", known=_KNOWN, pii=_MASKED)
    clicks.training_set([clicks.by("card").count("7d")], label="fraud")
    simultaneous = data.simultaneous_purchases(variant)
    bursts = client.events(BURSTS, simultaneous, id=["email", "number"], time="at", pii=_MASKED)
    bursts.training_set([bursts["amount"], bursts.by("card")["amount"].last("7d")], label="fraud")
    client.events(PAYMENTS, rows, id="number", time="at", known=_KNOWN, pii=_MASKED)

    streams = [ORDERS, CLAIMS, CLICKS, BURSTS]
    for view in [*streams, *(f"{name}_by_card" for name in streams), PAYMENTS, HOLDERS]:
        admin.call("Projects/ShareView", ALL, share={"view": view, "projects": ["ads", "vault"]})
    _read_secrets(admin, *streams, f"{ORDERS}_by_card", f"{CLAIMS}_by_card", PAYMENTS, HOLDERS)


def _store_transfers(admin: Actor, client: covey.Client, variant: int) -> None:
    rows = data.purchases(variant)
    transfers = client.events(TRANSFERS, rows, id="number", time="at", known=_KNOWN)
    _serve(transfers, rows)
    client.events(TRANSFERS, [rows[0] | {"number": TRANSFER + variant}])
    _read_secrets(admin, TRANSFERS)


def _read_secrets(admin: Actor, *views: str) -> None:
    admin.scenario = "generated"
    for view in views:
        admin.call("Features/ReadRows", ALL, view=view, history=True)


def _serve(events: covey.Events, rows: Rows, *joined: covey.Expression) -> None:
    """Creates the training set, model and endpoint `EVENTS_fraud`, with a labeled prediction log."""
    card = events.by("card")
    public = [events["amount"], card.count("7d"), card["amount"].last("7d"), card["fraud"].mean("30d")]
    masked = [events["debt"], card["debt"].sum("7d")]
    if events.name == ORDERS:
        masked += _computed(events)
    # `EVENTS_full` has the secrets. The model does not read them, so its predictions are public.
    events.training_set([*public, *masked, *joined], label="fraud", name=f"{events.name}_full")
    model = events.training_set(public, label="fraud").train(**BOOSTING)
    endpoint = model.deploy(outputs={"owed": card["debt"].sum("7d")})
    later = [row | {"number": 100 + row["number"], "at": row["at"] + (day(18) - day(2))} for row in rows[:10]]
    endpoint.score([{key: it for key, it in row.items() if key != "fraud"} for row in later], record=True)
    endpoint.prediction_log()
    ids = ["number"] if events.name == TRANSFERS else _COMPOSITE
    endpoint.label([{key: row[key] for key in (*ids, "fraud")} for row in later], time=day(21))
    endpoint.drift()
    # The leak check of `SurveyExamples` reports the ID of a changed event.
    events.update([{key: rows[7][key] for key in ids} | {"amount": 50.0}], time=day(19))


def _computed(events: covey.Events) -> list[covey.Expression]:
    """Windows that reach a secret through a computed column or filter, or by row count."""
    card, debt = events.by("card"), events["debt"]
    return [
        card[debt * events["amount"]].sum("7d"),
        card[events["phone"].upper()].last("7d"),
        card[1 / (debt // 2 % 2)].count("7d"),
        card.where((debt > events["amount"]) | debt.is_null()).count("7d"),
        card["debt"].mean("30d", last=2),
        card["debt"].decayed_sum("1d"),
    ]


def _joined(events: covey.Events, salary: covey.Expression) -> list[covey.Expression]:
    """A table's secret, and windows that reach it as their column, in an expression or in a filter."""
    card = events.by("card")
    return [
        salary,
        card[salary].mean("7d"),
        card[salary / events["amount"]].max(covey.Period("1w")),
        card.where(salary // 2 % 2 == 0).count("7d"),
    ]


def _add_a_dead_letter(admin: Actor, client: covey.Client, row: dict[str, object]) -> None:
    directory = admin.directory / ORDERS
    directory.mkdir()
    (directory / "a.jsonl").write_text(json.dumps(row | {"amount": "x"}, default=str) + "\n")
    source = {"name": ORDERS, "view": ORDERS, "from": str(directory), "every_micros": HOUR}
    admin.call("Sources/ApplySource", ALL, source=source)
    wait_for(lambda: client.source_status(ORDERS), lambda status: status["refused"] == 1)
