"""Requests whose results would depend on a secret. The node may reject them, or leave the secret out."""

from __future__ import annotations

from dataclasses import replace

from support.markers.wire import Fields

from .. import tasks
from ..actor import Actor, wait_for
from ..data import CARDS, DAY, SECRET, requests
from ..messages import (
    FLOAT,
    PAGES,
    SERVED,
    grid_spine,
    monitor,
    parquet,
    prediction,
    retraining,
    table,
    view_spine,
)
from ..roles import NONE
from .protocols import INFERENCE, read_flight

# The admin's objects; see `projects`.
_FULL, _PUBLIC, _BOOKS = "risk.risk_admin_full", "risk.risk_admin_public", "vault.vault_admin_books"
_KEYS = table([{"card": card} for card in CARDS])


def _serve(a: Actor, key: str, **spec: object) -> str:
    name = tasks.deploy(a, key, NONE, version=1, **spec)
    a.call("Serving/Predict", NONE, **prediction(name, row_by_row=True))
    return name


def import_a_reader(a: Actor) -> None:
    for feature in ("cards__salary", "cards__rich", "monthly"):
        key = feature.removeprefix("cards__")
        if tasks.import_tenth(a, a.new(key, NONE), feature, NONE, service=a["spend"]):
            _serve(a, key, model=a.new(key, NONE))


def serve_a_reader_indirectly(a: Actor) -> None:
    model = a.new("unbound", NONE)
    if not tasks.import_tenth(a, model, "cards__salary", NONE):
        return
    _serve(a, "unbound", model=model, ensemble={"service": a["spend"]})
    member = {"model": model, "version": 1}
    case = {"value": {"string_value": "city0"}, "member": member}
    _serve(a, "case", model=a["imported"], ensemble={"switch": {"feature": "cards__city", "cases": [case]}})
    average = {"weight": 1, "others": [{"member": member, "weight": 1}]}
    _serve(a, "average", model=a["imported"], ensemble={"average": average})
    steps, outputs = [{"input": "first", "member": member}], [{"name": "copy", "expression": "first"}]
    _serve(a, "step", model=a["imported"], ensemble={"steps": steps}, outputs=outputs)
    loaded = a.new("loaded", NONE)
    tasks.import_tenth(a, loaded, "cards__salary", NONE, service=a["spend"])
    a.call(f"{INFERENCE}/RepositoryModelLoad", NONE, model_name=loaded)
    a.call("Serving/Predict", NONE, **prediction(loaded))


def replace_a_served_version(a: Actor) -> None:
    """Adds a reader to the model of a running deployment: the member's own, and then the admin's."""
    own = a.new("replaced", NONE)
    if tasks.import_tenth(a, own, "cards__age", NONE, service=a["spend"], alias="champion"):
        tasks.deploy(a, "replaced", NONE, model=own, alias="champion")
    file = a.upload("rows.parquet", parquet(requests()), NONE)
    for index, (name, service) in enumerate([(own, a["spend"]), (_PUBLIC, _FULL)]):
        version = (tasks.import_tenth(a, name, "cards__salary", NONE, service=service) or {}).get("number", 1)
        a.call("Serving/Predict", NONE, **prediction(name, version=version))
        batch = {"deployment": name, "file": [file], "as_of_micros": SERVED, "version": version}
        tasks.run_job(a, f"version{index}", NONE, batch=batch)
        model = name.rpartition(".")[2]
        alias = {"alias": "champion", "version": version}
        changes: list[tuple[str, Fields]] = [
            ("Registry/SetAlias", {"model": name, **alias}),
            ("POST api/2.0/mlflow/registered-models/alias", {"name": model, **alias}),
            ("Serving/ApplyDeployment", {"spec": {"name": name, "model": name, "version": version}}),
        ]
        for route, fields in changes:
            if a.call(route, NONE, **fields) is not None:
                tasks.wait_for_replica(a, name)
                a.call("Serving/Predict", NONE, **prediction(name))


def route_by_a_masked_column(a: Actor) -> None:
    case = {"value": {"string_value": f"{SECRET}0"}, "member": {"model": a["imported"], "version": 2}}
    switch = {"feature": "cards__email", "cases": [case]}
    _serve(a, "routed", model=a["imported"], ensemble={"switch": switch})


def redefine_a_masked_column(a: Actor) -> None:
    """Counts its values or nulls, removes its mark, and grants it to the member's models."""
    view = tasks.cards_view(a)["definition"]
    counts = [
        {"column": column, "function": f"AGGREGATE_FUNCTION_{function}", "window_micros": 30 * DAY}
        for column, function in [("bonus", "COUNT"), ("email", "DISTINCT_COUNT")]
    ]
    changes = [{"aggregates": [*view["aggregates"], count]} for count in counts]
    for fields in ({"pii": False}, {"model_readers": [a.member.project]}):
        changes += [{"columns": [it | fields if it["name"] == "salary" else it for it in view["columns"]]}]
    for change in changes:
        if a.call("Features/ApplyCatalog", NONE, views=[view | change]):
            wait_for(lambda: tasks.cards_view(a), lambda it: "backfill" not in it)
            a.call("Features/GetOnlineFeatures", NONE, service=a["whole"], entities=table(requests()))


def search_by_a_masked_column(a: Actor) -> None:
    search = {"view": "risk.cards", "vector": [1, 2], "count": 5}
    a.call("Features/FindNearest", NONE, **search, column="face")
    a.call("Features/FindNearest", NONE, **search, column="taste", filter="salary > 35000")
    viewer = {"view": "risk.cards", "role": "own", "keys": {"card": "user"}}
    views = [{"view": "risk.cards", "features": ["age", "salary"]}, viewer]
    name = tasks.define_service(a, "social", NONE, views=views)
    if not tasks.import_tenth(a, name, "cards__age", NONE, service=name):
        return
    nearest = {"view": "risk.cards", "column": "taste", "query": "own__cards__taste", "count": 15}
    retrievals: list[Fields] = [
        {"sources": [{"nearest": nearest}]},
        {"sources": [{"nearest": nearest}], "filter": "cards__salary > 35000"},
        {"sources": [{"nearest": nearest}], "exclude": ["own__cards__friends"]},
        {"sources": [{"nearest": nearest | {"filter": "salary > 35000"}}]},
        {"sources": [{"nearest": nearest | {"column": "face"}}]},
        {"sources": [{"nearest": nearest | {"query": "own__cards__face"}}]},
        {"sources": [{"nearest": nearest | {"view": "vault.ledger", "column": "place"}}]},
        {"sources": [{"list": "own__cards__friends"}]},
    ]
    for retrieval in retrievals:
        tasks.deploy(a, "social", NONE, model=name, version=1, retrieval={"item": "card", **retrieval})
        a.call("Serving/Recommend", NONE, deployment=name, context=table([{"user": "c1"}]), count=20)


def look_up_by_a_masked_key(a: Actor) -> None:
    views = [
        {"view": "risk.cards", "features": ["zone"]},
        {"view": a["zones"], "keys": {"zone": "cards__zone"}},
    ]
    name = tasks.define_service(a, "chained", NONE, views=views)
    a.call("Features/GetOnlineFeatures", NONE, service=name, entities=_KEYS)
    tasks.build(a, "chained", NONE, service=name, spine=view_spine("visits"))


def use_a_masked_spine_column(a: Actor) -> None:
    """As a label, a timestamp, a join key and a request feature."""
    stored, cards = a["stored"], view_spine("risk.cards")
    tasks.build(a, "label", NONE, service=stored, spine=cards, label="salary")
    tasks.build(a, "sums", NONE, service=stored, spine=grid_spine("risk.cards"), label="salary")
    tasks.build(a, "counts", NONE, service=stored, spine=grid_spine("risk.cards", "count"), label="bonus")
    tasks.build(a, "times", NONE, service=stored, spine=view_spine("risk.cards", timestamp="seen"))
    ages = {"view": "risk.cards", "features": ["age"]}
    sent = {"views": [ages], "request": [{"name": "salary", "data_type": FLOAT}]}
    services: list[tuple[str, str, Fields]] = [
        ("keyed", f"{a['zones']}__number", {"views": [ages, {"view": a["zones"]}]}),
        ("sent", "salary", {**sent, "transformations": [{"name": "half", "expression": "salary / 2"}]}),
    ]
    for key, feature, service in services:
        name = tasks.define_service(a, key, NONE, **service)
        tasks.build(a, key, NONE, service=name, spine=cards)
        if tasks.import_tenth(a, name, feature, NONE, service=name):
            tasks.deploy(a, key, NONE, model=name, version=1)
            predict = {"deployment": name, "entities": "risk.cards", "into": a["scores"]}
            tasks.run_pipeline(a, key, NONE, predict=predict)
    a.call("Features/ReadRows", NONE, view=a["scores"], history=True)


def segment_by_a_masked_column(a: Actor) -> None:
    own = tasks.deploy(a, "segmented", NONE, model=a["boosted"], version=1, log_predictions=True)
    a.call("Monitoring/ApplyMonitor", NONE, monitor=monitor(own, "cards__email"))
    ranking = {"query": "cards__email", "metrics": ["ndcg_at_10"]}
    a.call("Monitoring/ApplyMonitor", NONE, monitor=monitor(own, "cards__email") | {"quality": ranking})
    a.call("Serving/Predict", NONE, **prediction(own, ids=CARDS))
    a.call("Monitoring/FlushDrift", NONE, deployment=own)
    labels = [{"id": card, "label": number % 3 % 2} for number, card in enumerate(CARDS)]
    a.call("Monitoring/RecordLabels", NONE, deployment=own, labels=labels)
    for name in (own, _FULL):
        for route in ("ListDrift", "ListAlerts"):
            a.call(f"Monitoring/{route}", NONE, deployment=name)
            a.call(f"Monitoring/{route}", NONE, deployment=name, segment=f"cards__email={SECRET}3")
        for quality in ({}, {"segment": "cards__email"}, ranking):
            a.call("Monitoring/GetPerformance", NONE, deployment=name, quality=quality)
        for feature in ("cards__income", "cards__email"):
            window = {"feature": feature, "window_start_micros": SERVED}
            a.call("Monitoring/GetDriftDistribution", NONE, deployment=name, **window)


def read_the_admins_objects(a: Actor) -> None:
    for index, name in enumerate((_FULL, _BOOKS)):
        a.call("Features/GetOnlineFeatures", NONE, service=name, entities=table(requests()))
        a.call("Features/VerifyDataset", NONE, name=name)
        a.call("Registry/GetReport", NONE, model=name, number=1)
        a.call("Monitoring/ExportPredictions", NONE, deployment=name)
        read_flight(a, NONE, dataset=name)
        read_flight(a, NONE, score=name, as_of="event_time")
        directory = a.directory / a.new(f"export{index}", NONE)
        a.call("Registry/ExportOutput", NONE, dataset=name, location=str(directory))
        a.read_files(directory)
        owner = replace(a.root, project=name.partition(".")[0])
        file = owner.call("Features/ListDatasets", {"name": name})["datasets"][0]["artifact"]
        a.call("Registry/DownloadArtifact", NONE, artifact=file)
        spine = {"file": {"artifact": file, "timestamp": "event_time"}}
        tasks.build(a, f"copy{index}", NONE, service=a["stored"], spine=spine)
        tasks.build(a, f"log{index}", NONE, service=name, spine={"served": {"deployment": name}}, label="y")
        tasks.build(a, f"join{index}", NONE, service=name, spine=view_spine("visits"))
    a.call("Training/GetJob", NONE, id="risk_admin_scored")
    a.call("Sources/GetSource", NONE, name="risk.cards")
    a.call("Features/ReplayDeadLetters", NONE, view="risk.cards")


def learn_from_the_admins_objects(a: Actor) -> None:
    for index, name in enumerate((_FULL, _BOOKS)):
        # The admin has published these predictions, which are the same in both clusters.
        a.call("Serving/Predict", NONE, **prediction(name, explain=name == _FULL))
        tasks.train(a, f"learned{index}", NONE, dataset=name, algorithm="linear_regression")
        a.call("Training/Evaluate", NONE, model=a.new("unbound", NONE), dataset=name)
        tasks.run_job(a, f"rescored{index}", NONE, dataset=name, batch={"deployment": name})


def rebuild_the_admins_datasets(a: Actor) -> None:
    for index, name in enumerate((_FULL, _BOOKS)):
        model = a.new(f"relearned{index}", NONE)
        tasks.run_pipeline(a, f"relearned{index}", NONE, **retraining(model, name))


def use_a_denied_spine(a: Actor) -> None:
    for key, spine in [("ledger", view_spine("vault.ledger")), ("totals", grid_spine("vault.ledger"))]:
        tasks.build(a, key, NONE, service=a["stored"], spine=spine, label="revenue")


def read_a_denied_view(a: Actor) -> None:
    for route in ("ReadRows", "SurveyExamples", "ProfileView", "ProfileEvents", "ListDeadLetters"):
        a.call(f"Features/{route}", NONE, view="vault.ledger")
    a.call("Features/FindNearest", NONE, view="vault.ledger", column="place", vector=[1, 2], count=5)
    a.call("POST get-online-features", NONE, features=["vault.ledger:revenue"], entities={"card": CARDS})
    read_flight(a, NONE, view="vault.ledger")
    name = tasks.define_service(a, "books", NONE, views=[{"view": "vault.ledger"}], request=PAGES)
    a.call("Features/GetOnlineFeatures", NONE, service=name, entities=table(requests()))
    if tasks.import_tenth(a, name, "ledger__revenue", NONE, service=_BOOKS):
        _serve(a, "books", model=name)
    _serve(a, "borrowed", model=_BOOKS)
    predict = {"deployment": a["linear"], "entities": "vault.ledger", "into": a["scores"]}
    tasks.run_pipeline(a, "ledger", NONE, predict=predict)
    predict = {"deployment": a["forecasts"], "grid": _BOOKS, "into": a["forecasts"]}
    tasks.run_pipeline(a, "totals", NONE, predict=predict)
