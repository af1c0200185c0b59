"""Permitted work with definitions, rows, searches and training sets."""

from __future__ import annotations

import json

from support.markers.wire import Fields

from .. import tasks
from ..actor import Actor, wait_for
from ..data import HOUR, ZONES, day, requests, visits
from ..messages import FLOAT, INTEGER, PAGES, SERVED, grid_spine, parquet, table, view_spine
from ..roles import ALL, APPLICATIONS, ENGINEERS, NONE, SCIENTISTS, VIEWERS


def define(a: Actor) -> None:
    zone = {"name": a.new("zone", ENGINEERS), "join_keys": [{"name": "zone", "data_type": INTEGER}]}
    views = [
        {"name": a.new(key, ENGINEERS), "entity": entity, "columns": [{"name": column, "data_type": FLOAT}]}
        for key, entity, column in [
            ("events", "card", "pages"),
            ("scores", "card", "prediction"),
            ("zones", zone["name"], "number"),
        ]
    ]
    selected = [{"view": "risk.cards", "features": ["age", "city", "salary", "email", "top", "rich"]}]
    services: list[Fields] = [
        {"name": a.new("spend", ENGINEERS), "views": selected, "request": PAGES},
        {"name": a.new("stored", ENGINEERS), "views": selected},
        {"name": a.new("whole", ENGINEERS), "views": [{"view": "risk.cards"}], "request": PAGES},
    ]
    for route in ("Definitions/CheckDefinitions", "Definitions/PlanDefinitions", "Features/ApplyCatalog"):
        a.call(route, ENGINEERS, entities=[zone], views=views, services=services)
    # Only a reader of a masked column may define a transformation of it.
    derived = services[0] | {"transformations": [{"name": "monthly", "expression": "cards__salary / 12"}]}
    a.call("Features/ApplyCatalog", NONE, services=[derived])
    if a.member.role in ENGINEERS:
        a.root.call("Features/ApplyCatalog", {"services": [derived]})
    a.call("Definitions/CheckSettings", ALL, objects=[{"kind": "FeatureService", "name": a["spend"]}])
    a.call("Projects/ShareView", ENGINEERS, share={"view": a["events"]})


def apply_documents(a: Actor) -> None:
    name = a.new("declared", ENGINEERS)
    text = f"{{kind: FeatureService, name: {name}, views: [{{view: risk.cards}}]}}"
    parsed = a.call("Definitions/ParseDocuments", ENGINEERS, documents=[{"text": text}]) or {}
    request = {"definitions": parsed.get("definitions", []), "project": a.member.project}
    a.call("Definitions/PlanApply", ENGINEERS, **request)
    reply = a.call("Definitions/Apply", ENGINEERS, **request) or {}
    a.require(ENGINEERS, succeeded=bool(reply.get("applied")), outcome=reply)


def ingest(a: Actor) -> None:
    zones = table([{"zone": zone, "number": float(zone), "event_time": day(0)} for zone in ZONES])
    load = (a.call("Features/BeginLoad", ENGINEERS, view=a["zones"]) or {}).get("load", 1)
    a.call("Features/Push", ENGINEERS, view=a["zones"], rows=zones, load=load)
    a.call("Features/EndLoad", ENGINEERS, view=a["zones"], load=load)
    events = [row | {"event_time": day(1)} for row in requests()]
    a.call("Features/PushStream", ENGINEERS, view=a["events"], rows=table(events))

    name = a.new("source", ENGINEERS)
    (a.directory / name).mkdir()
    (a.directory / name / "a.jsonl").write_text(json.dumps(events[0] | {"pages": "x"}, default=str) + "\n")
    source = {"name": name, "view": a["events"], "from": str(a.directory / name), "every_micros": HOUR}
    if a.call("Sources/ApplySource", ENGINEERS, source=source):
        wait_for(
            lambda: a.root.call("Sources/GetSource", {"name": name}), lambda it: "refused" in it["source"]
        )
    a.call("Features/ReplayDeadLetters", ENGINEERS, view=a["events"])
    a.call("Features/DiscardDeadLetters", ENGINEERS, view=a["events"])
    # It is not a stored stream, so no role succeeds.
    a.call("Features/RepairEventOrder", (), view=a["events"])


def read(a: Actor) -> None:
    for service in ("spend", "whole"):
        online = {"service": a[service], "entities": table(requests()), "as_of_micros": [SERVED]}
        a.call("Features/GetOnlineFeatures", APPLICATIONS, **online)
        a.call("Features/StreamOnlineFeatures", APPLICATIONS, **online)
    card = {"columns": [{"name": "card", "values": [{"string_value": "c1"}]}]}
    for packed in (False, True):
        a.call("Features/GetOnlineFeatures", APPLICATIONS, service=a["stored"], entities=card, packed=packed)
    for history in (False, True):
        a.call("Features/ReadRows", SCIENTISTS, view="risk.cards", history=history)
    a.call("Features/ProfileView", SCIENTISTS, view="risk.cards")
    a.call("Features/ProfileEvents", SCIENTISTS, view="risk.cards")
    for label in ("age", "salary"):
        a.call("Features/SurveyExamples", SCIENTISTS, view="risk.cards", label=label)
    a.call("Features/ListDeadLetters", SCIENTISTS, view="risk.cards")
    a.call("Definitions/GetLineage", VIEWERS, object=f"service/{a['spend']}")
    search = {"view": "risk.cards", "column": "taste", "count": 5}
    a.call("Features/FindNearest", SCIENTISTS, **search, vector=[1, 2], filter="age > 0")
    a.call("Features/FindNearest", SCIENTISTS, **search, entity=card, exact=True)


def build_datasets(a: Actor) -> None:
    spend = {"service": a["spend"], "spine": view_spine("visits")}
    tasks.build(a, "amounts", SCIENTISTS, **spend, label="spent")
    tasks.build(a, "sampled", SCIENTISTS, **spend, label="bought", negative_sampling={"fraction": 0.5})
    file = {"artifact": a.upload("spine.parquet", parquet(visits()), SCIENTISTS), "timestamp": "event_time"}
    tasks.build(a, "purchases", SCIENTISTS, service=a["spend"], spine={"file": file}, label="bought")
    tasks.build(a, "grid", SCIENTISTS, service=a["stored"], spine=grid_spine("visits"), label="spent")
    tasks.build(a, "shared", SCIENTISTS, service=a["stored"], spine=view_spine("risk.cards"), label="age")
    directory = a.directory / a.new("export", SCIENTISTS)
    a.call("Registry/ExportOutput", SCIENTISTS, dataset=a["amounts"], location=str(directory))
    a.read_files(directory)
