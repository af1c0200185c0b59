"""What the cluster's admin creates before the workload: the secrets, and objects that hold them."""

from __future__ import annotations

import json

import covey
from covey import Aggregate, Column

from . import data, tasks
from .actor import Actor, wait_for
from .data import CARDS, HOUR, day
from .messages import BOOSTING, PAGES, SERVED, grid_spine, monitor, parquet, prediction, view_spine
from .roles import ALL


def fill_project(admin: Actor, variant: int) -> None:
    root = admin.root
    with covey.connect(root.wire.endpoint, token=root.token, project=root.project, timeout=60) as client:
        columns = [Column("pages", "float64"), Column("spent", "float64"), Column("bought", "bool")]
        client.apply(
            covey.Entity(name="card", join_keys={"card": "string"}),
            covey.FeatureView(name="visits", entity="card", columns=columns),
        )
        client.push("visits", data.visits(), strict=True)
        if root.project == "risk":
            _store_cards(admin, client, variant)
            _use_cards(admin)
        elif root.project == "vault":
            _store_ledger(admin, client, variant)


def _store_cards(admin: Actor, client: covey.Client, variant: int) -> None:
    masked = {"income": "float64", "email": "string", "zone": "int64", "seen": "timestamp"}
    masked |= {"credit": "float64", "bonus": "float64", "face": "vector(2)", "friends": "list(string)"}
    columns = [Column("age", "float64"), Column("city", "string"), Column("taste", "vector(2)")]
    columns += [Column("salary", "float64", min=0, pii=True)]
    columns += [Column(name, kind, nullable=True, pii=True) for name, kind in masked.items()]
    aggregates = [
        Aggregate("salary", "max", "30d", name="top"),
        Aggregate("age", "count", "30d", name="rich", where="salary > 35000"),
    ]
    client.apply(covey.FeatureView(name="cards", entity="card", columns=columns, aggregates=aggregates))
    rows = data.cards(variant)
    client.push("cards", [*rows, *(row | {"event_time": day(1.5)} for row in rows)], strict=True)
    admin.call("Features/ReadRows", ALL, view="cards")
    admin.call("Projects/ShareView", ALL, share={"view": "cards", "projects": ["ads", "vault"]})

    # A value that breaks a rule, one of the wrong type, and a truncated line become dead letters.
    row, directory = rows[-1], admin.directory / "cards"
    invalid = [row | {"salary": -row["salary"]}, row | {"salary": row["email"]}, row]
    directory.mkdir()
    lines = "\n".join(json.dumps(each, default=str) for each in invalid)
    (directory / "a.jsonl").write_text(f"{lines[:-1]}\n")
    source = {"name": "cards", "view": "cards", "from": str(directory), "every_micros": HOUR}
    admin.call("Sources/ApplySource", ALL, source=source)
    wait_for(lambda: client.source_status("cards"), lambda status: status["refused"] == len(invalid))


def _use_cards(admin: Actor) -> None:
    """Publishes a model of `income`. Its training set, outputs and log have other masked columns too."""
    views = [{"view": "cards", "features": ["age", "city", "income", "salary", "email"]}]
    service = tasks.define_service(admin, "full", ALL, views=views, request=PAGES)
    name = tasks.build(admin, "full", ALL, service=service, spine=view_spine("visits"), label="bought")
    tasks.train(admin, "full", ALL, dataset=name, exclude=["cards__salary", "cards__email"], **BOOSTING)
    outputs = [{"name": "pay", "expression": "cards__salary + 1"}]
    tasks.deploy(admin, "full", ALL, model=name, version=1, log_predictions=True, outputs=outputs)
    admin.call("Monitoring/ApplyMonitor", ALL, monitor=monitor(name, "cards__email", "cards__city"))
    admin.call("Serving/Predict", ALL, **prediction(name, ids=CARDS))
    admin.call("Monitoring/FlushDrift", ALL, deployment=name)
    labels = [{"id": card, "label": number % 2} for number, card in enumerate(CARDS)]
    admin.call("Monitoring/RecordLabels", ALL, deployment=name, labels=labels)
    file = admin.upload("rows.parquet", parquet(data.requests()[1:]), ALL)
    tasks.run_job(admin, "scored", ALL, batch={"deployment": name, "file": [file], "as_of_micros": SERVED})

    # A deployment that reads no masked column, although its owner may.
    model = admin.new("public", ALL)
    tasks.import_tenth(admin, model, "cards__age", ALL, service=service, alias="champion")
    tasks.deploy(admin, "public", ALL, model=model, alias="champion")


def _store_ledger(admin: Actor, client: covey.Client, variant: int) -> None:
    kinds = {"pages": "float64", "revenue": "float64", "memo": "string", "place": "vector(2)"}
    columns = [Column(name, kind) for name, kind in kinds.items()]
    client.apply(covey.FeatureView(name="ledger", entity="card", columns=columns))
    client.push("ledger", data.ledger(variant), strict=True)
    admin.call("Features/ReadRows", ALL, view="ledger")
    views = [{"view": "ledger", "features": ["revenue", "memo"]}]
    name = tasks.define_service(admin, "books", ALL, views=views)
    tasks.build(admin, "books", ALL, service=name, spine=grid_spine("ledger"), label="revenue")
    tasks.import_tenth(admin, name, "ledger__revenue", ALL, service=name)
    tasks.deploy(admin, "books", ALL, model=name, version=1, log_predictions=True)
