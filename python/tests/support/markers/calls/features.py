"""Requests about definitions, rows, sources and training sets."""

from __future__ import annotations

from ..marker import LABEL, OBJECT, PII, ROWS, SCHEMA
from ..project import HOUR_MICROS, LOADED, PEOPLE, SERVED, micros
from ..request import SENT, Request, Target, arrow_table, payment, table
from ..wire import Fields, encoded

_IN_USE = "it has dependents, which the error names"
_SLOW = "no entity has this key, because an erasure rewrites all groups; the erasure test makes a valid one"
_UNUSED_KEY = {"entities": table(card="unused")}
EVENT: Fields = {"card": "pushed", **SENT, "event_time": micros(SERVED)}


def _service(t: Target, name: str) -> Fields:
    return {"services": [{"name": name, "views": [{"view": t["profiles"], "features": ["email", "memo"]}]}]}


def _source(t: Target, name: str) -> Fields:
    location = str(t.project.directory / "empty")
    return {"source": {"name": name, "view": t["events"], "from": location, "every_micros": HOUR_MICROS}}


def _view_spine(t: Target) -> Fields:
    spine = {"view": t["payments"], "from_micros": micros(LOADED), "until_micros": micros(SERVED)}
    return {"service": t["service"], "spine": {"view": spine}, "label": "bad"}


def _log_spine(t: Target) -> Fields:
    return {"service": t["service"], "spine": {"served": {"deployment": t["live"]}}}


def _narrowed_view(t: Target) -> Fields:
    """A change that is rejected, with the names of the objects that it would break."""
    columns = [{"name": "city", "data_type": "DATA_TYPE_STRING"}]
    return {"views": [{"name": t["profiles"], "entity": t["entity"], "columns": columns}]}


def _apply_request(t: Target, **definition: Fields) -> Fields:
    """A request that selects the project in its body, unless names are qualified."""
    return {"definitions": [definition], "project": "*" if t.qualifier else t.project_name()}


def _apply_narrowed_view(t: Target) -> Fields:
    return _apply_request(t, feature_view=_narrowed_view(t)["views"][0])


def _prune(t: Target) -> Fields:
    entity = {"name": "kept", "join_keys": [{"name": "id", "data_type": "DATA_TYPE_STRING"}]}
    return {
        "definitions": [{"entity": entity}],
        "project": t.project_name(),
        "prune": ["Deployment", "Source"],
    }


def _online(t: Target) -> Fields:
    return {"service": t["service"], "entities": table(**payment(t))}


def _nearest(t: Target) -> Fields:
    return {"view": t["profiles"], "column": "taste", "vector": [1, 1], "count": 4}


def _stored_event(t: Target, **columns: int) -> Fields:
    """Another amount for a planted event."""
    payee = t.project.text(PII, f"{PEOPLE[1]}payee")
    return {"view": t["stream"], "rows": table(payee=payee, shop="shop", amount=99.0, **columns)}


def _open_load(t: Target) -> int:
    return int(t.root.call("Features/BeginLoad", {"view": t["loaded"]})["load"])


def _suppression_list(t: Target) -> str:
    return str(t.root.call("Features/ExportSuppressionList")["content"])


READS = [
    Request("Definitions/ParseDocuments", {"documents": [{"text": "{kind: Project, name: parsed}"}]}),
    # These report a denial in their reply.
    Request("Definitions/PlanApply", _apply_narrowed_view, filters=True),
    Request("Definitions/PlanApply", _prune, filters=True),
    Request("Definitions/Apply", _apply_narrowed_view, filters=True),
    Request("Definitions/CheckDefinitions", _narrowed_view),
    Request("Definitions/PlanDefinitions", _narrowed_view),
    Request("Definitions/PlanDefinitions", lambda t: _service(t, t.home.name("planned"))),
    Request(
        "Definitions/CheckSettings",
        lambda t: {"objects": [{"kind": "Monitor", "name": t["monitor"]}]},
        filters=True,
    ),
    Request("Definitions/GetLineage", shows=[SCHEMA, OBJECT]),
    Request("Definitions/GetLineage", lambda t: {"object": f"view/{t['profiles']}"}, shows=[SCHEMA, OBJECT]),
    Request("Features/GetCatalog", shows=[SCHEMA]),
    Request("Features/GetOnlineFeatures", _online, shows=[ROWS, PII]),
    Request("Features/GetOnlineFeatures", lambda t: _online(t) | {"packed": True}, shows=[ROWS, PII]),
    Request(
        "Features/GetOnlineFeatures",
        lambda t: _online(t) | {"entities": arrow_table(**payment(t))},
        shows=[ROWS, PII],
    ),
    Request("Features/StreamOnlineFeatures", _online, shows=[ROWS, PII]),
    Request("Features/ListDeadLetters", lambda t: {"view": t["profiles"]}, shows=[ROWS, PII]),
    Request("Features/ProfileView", lambda t: {"view": t["profiles"]}, shows=[ROWS, PII]),
    Request("Features/ProfileView", lambda t: {"view": t["payments"]}, shows=[LABEL]),
    Request("Features/ProfileEvents", lambda t: {"view": t["profiles"]}, shows=[ROWS, PII]),
    Request(
        "Features/ProfileEvents",
        lambda t: {"view": t["payments"], "service": t["service"]},
        shows=[ROWS, PII],
    ),
    Request("Features/SurveyExamples", lambda t: {"view": t["payments"], "label": "grade"}, reveals=ROWS),
    Request("Features/FindNearest", _nearest, shows=[ROWS]),
    Request("Features/FindNearest", lambda t: _nearest(t) | {"filter": "salary > 0"}, reveals=PII),
    Request("Features/ReadRows", lambda t: {"view": t["profiles"]}, shows=[ROWS, PII]),
    Request("Features/ReadRows", lambda t: {"view": t["payments"], "history": True}, shows=[PII, LABEL]),
    Request("Features/ReadRows", lambda t: {"view": t["scores"], "history": True}, shows=[ROWS]),
    Request("Features/ReadRows", lambda t: {"view": t["stream"], "versions": True}, shows=[ROWS, PII]),
    Request("Features/CompareEvents", lambda t: _stored_event(t, at=micros(SERVED))),
    Request("Features/VerifyDataset", lambda t: {"name": t["dataset"]}),
    Request("Features/CheckDataset", lambda t: {"spec": {"name": t["dataset"], **_view_spine(t)}}),
    Request("Features/ListDatasets", shows=[OBJECT, ROWS, PII, LABEL]),
    Request("Features/ListDatasets", lambda t: {"name": t["logset"], "chunks_of": 0}, shows=[ROWS, PII]),
    Request("Features/ListErasures"),
    Request("Features/PlanErasure", lambda t: {"entities": table(card=t.project.card())}, shows=[OBJECT]),
    Request("Features/ExportSuppressionList", reveals=PII),
    Request("Sources/ListSources", shows=[OBJECT]),
    Request("Sources/GetSource", lambda t: {"name": t["source"]}, shows=[SCHEMA]),
]

WRITES = [
    Request(
        "Definitions/Apply",
        lambda t: _apply_request(t, feature_service=_service(t, t.home.name("delegated"))["services"][0]),
        filters=True,
    ),
    Request("Features/BuildDataset", lambda t: {"spec": {"name": t.home.name("joined"), **_view_spine(t)}}),
    Request("Features/BuildDataset", lambda t: {"spec": {"name": t.home.name("logged"), **_log_spine(t)}}),
    Request("Features/ApplyCatalog", lambda t: _service(t, t.home.name("applied"))),
    Request("Features/RemoveService", lambda t: {"name": t.spare("Features/ApplyCatalog", _service)}),
    Request("Features/Push", lambda t: {"view": t["events"], "rows": table(**EVENT)}),
    Request("Features/PushStream", lambda t: {"view": t["events"], "rows": table(**EVENT)}),
    Request("Features/UpdateEvents", _stored_event),
    Request("Features/ConvertRows"),
    Request("Features/ReadFiles", {"path": "own.csv", "data": encoded(b"card\nown\n")}),
    Request("Features/BeginLoad", lambda t: {"view": t["loading"]}),
    Request(
        "Features/EndLoad", lambda t: {"view": t["loaded"], "load": t.prepared(_open_load), "abandon": True}
    ),
    Request("Features/ReplayDeadLetters", lambda t: {"view": t["profiles"]}),
    Request("Features/DiscardDeadLetters", lambda t: {"view": t["events"]}),
    Request("Features/RepairEventOrder", lambda t: {"view": t["events"]}, fails="it is not a stored stream"),
    Request("Features/EraseEntities", {"entities": table(unknown="key")}, fails=_SLOW),
    Request("Features/EraseAndRewrite", {"entities": table(unknown="key")}, fails=_SLOW),
    Request("Features/SuppressPushes", _UNUSED_KEY),
    Request("Features/RemoveSuppressions", _UNUSED_KEY),
    Request("Features/ImportSuppressionList", lambda t: {"content": t.prepared(_suppression_list)}),
    Request("Definitions/DeleteEntity", lambda t: {"name": t["entity"]}, fails=_IN_USE),
    Request("Definitions/DeleteView", lambda t: {"name": t["profiles"]}, fails=_IN_USE),
    Request("Definitions/DeleteDataset", lambda t: {"name": t["dataset"]}, fails=_IN_USE),
    Request("Definitions/DeleteModel", lambda t: {"name": t["live"]}, fails=_IN_USE),
    Request("Sources/ApplySource", lambda t: _source(t, t.home.name("applied"))),
    Request(
        "Sources/ReviewSource",
        lambda t: {"name": t["source"], "decision": "DECISION_REREAD"},
        fails="the source only appends files",
    ),
    Request("Sources/RemoveSource", lambda t: {"name": t.spare("Sources/ApplySource", _source)}),
]
