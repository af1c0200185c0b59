"""Reads and writes of the objects that the expression API generates; see `generated`."""

from __future__ import annotations

from collections.abc import Collection
from dataclasses import replace

from .. import data, tasks
from ..actor import Actor
from ..data import CARDS, SECRET, Rows, day, micros
from ..generated import CLAIMS, CLICKS, HOLDERS, ORDERS, PAYMENTS, TICKETS, TRANSFER, TRANSFERS
from ..messages import SERVED, table, view_spine
from ..roles import APPLICATIONS, ENGINEERS, NONE, SCIENTISTS, VIEWERS
from .protocols import read_flight

# They are right in the first cluster, and mostly wrong in the second.
_GUESSES = data.purchases(0)


def within(a: Actor, project: str, roles: Collection[str]) -> Collection[str]:
    """The roles, if the member works in this project."""
    return roles if a.member.project == project else NONE


def guesses(*columns: str, **fixed: object) -> Rows:
    return [{name: row[name] for name in columns} | fixed for row in _GUESSES]


def read_view(a: Actor, view: str, by: Collection[str]) -> None:
    for history in (False, True):
        a.call("Features/ReadRows", by, view=view, history=history)
    for route in ("ProfileView", "ProfileEvents", "ListDeadLetters"):
        a.call(f"Features/{route}", by, view=view)
    read_flight(a, by, view=view)


def _read_stream(a: Actor, stream: str, by: Collection[str]) -> None:
    for view in (stream, f"{stream}_by_card"):
        read_view(a, view, by)
    a.call("Features/ReadRows", by, view=stream, history=True, versions=True, arrow=True)
    for label in ("fraud", "phone"):
        checks = {"checks_leaks": True, "inputs": ["amount", "debt"]}
        a.call("Features/SurveyExamples", by, view=stream, label=label, **checks)


def read_streams(a: Actor) -> None:
    for name in (ORDERS, CLAIMS):
        _read_stream(a, f"risk.{name}", SCIENTISTS)
    for name in (HOLDERS, f"{CLICKS}_by_card"):
        read_view(a, f"risk.{name}", SCIENTISTS)
    # This is one event. `disclosures.scan_by_a_masked_id` reads all.
    first = {"from_micros": micros(2), "until_micros": micros(2) + 1}
    a.call("Features/ReadRows", SCIENTISTS, view=f"risk.{CLICKS}", history=True, **first)
    for route in ("ProfileView", "ProfileEvents"):
        a.call(f"Features/{route}", SCIENTISTS, view=f"risk.{CLICKS}")
    a.call("Sources/GetSource", within(a, "risk", VIEWERS), name=f"risk.{ORDERS}")


def read_services(a: Actor) -> None:
    by = within(a, "risk", APPLICATIONS)
    rows = table([{"card": card, "amount": 1.0, "debt": 1.0, "email": "", "number": 0} for card in CARDS[:5]])
    for name in (ORDERS, CLAIMS):
        service = f"risk.{name}_full"
        a.call("Features/GetOnlineFeatures", by, service=service, entities=rows, as_of_micros=[SERVED])
        a.call("Features/ProfileEvents", within(a, "risk", SCIENTISTS), view=f"risk.{name}", service=service)
    a.call("Features/GetOnlineFeatures", by, service=f"risk.{HOLDERS}", entities=table([{"card": "c1"}]))
    a.call("Features/GetOnlineFeatures", by, service=f"risk.{PAYMENTS}", entities=table(guesses("number")))


def build_from_streams(a: Actor) -> None:
    by = within(a, "risk", SCIENTISTS)
    for name in (ORDERS, CLAIMS, CLICKS):
        spine = view_spine(f"risk.{name}", keep_ties=True, filter="amount > 2")
        spec = {"service": f"risk.{name}_fraud", "spine": spine, "label": "fraud"}
        tasks.build(a, name, by, **spec, keep=["phone"])
    directory = a.directory / a.new("orders_export", by)
    a.call("Registry/ExportOutput", by, dataset=a.new(ORDERS, by), location=str(directory))
    a.read_files(directory)
    spine = view_spine(f"risk.{ORDERS}", keep_ties=True)
    tasks.build(a, "orders_full", by, service=f"risk.{ORDERS}_full", spine=spine, label="fraud")


def filter_by_a_masked_column(a: Actor) -> None:
    for name, key in [(ORDERS, "number/email"), (CLAIMS, "number/email"), (CLICKS, "generated_id")]:
        view = f"risk.{name}"
        for index, condition in enumerate([f"email = '{SECRET}1'", f"\"{key}\" < '1/{SECRET}3'"]):
            spine = view_spine(view, filter=condition)
            tasks.build(a, f"{name}_filtered{index}", NONE, service=a["stored"], spine=spine)
        tasks.build(a, f"{name}_keys", NONE, service=a["stored"], spine=view_spine(view), label=key)
        tasks.build(a, f"{name}_own", NONE, service=view, spine=view_spine(view))


def _read_results(a: Actor, project: str, name: str, by: Collection[str]) -> None:
    """Reads the training sets, the model and the endpoint of a stream."""
    served = f"{project}.{name}_fraud"
    for kind in ("fraud", "full"):
        dataset = f"{project}.{name}_{kind}"
        a.call("Features/VerifyDataset", NONE, name=dataset)
        read_flight(a, NONE, dataset=dataset)
        listed = replace(a.root, project=project).call("Features/ListDatasets", {"name": dataset})
        a.call("Registry/DownloadArtifact", NONE, artifact=listed["datasets"][0]["artifact"])
        directory = a.directory / a.new(f"{name}_{kind}_export", NONE)
        a.call("Registry/ExportOutput", NONE, dataset=dataset, location=str(directory))
        a.read_files(directory)
    a.call("Registry/GetVersion", by, model=served, number=1)
    a.call("Registry/GetReport", by, model=served, number=1)
    a.call("Monitoring/ExportPredictions", by, deployment=served)
    read_flight(a, by, predictions=served)
    for route in ("ListDrift", "GetPerformance"):
        a.call(f"Monitoring/{route}", by, deployment=served)
    tasks.build(a, f"{name}_log", by, service=served, spine={"served": {"deployment": served}}, label="y")
    tasks.run_job(a, f"{name}_scored", NONE, dataset=served, batch={"deployment": served})


def read_the_admins_results(a: Actor) -> None:
    for name in (ORDERS, CLAIMS):
        _read_results(a, "risk", name, within(a, "risk", SCIENTISTS))
        for kind in ("fraud", "full"):
            a.call("Features/ListDatasets", within(a, "risk", VIEWERS), name=f"risk.{name}_{kind}")


def read_a_denied_stream(a: Actor) -> None:
    stream = f"vault.{TRANSFERS}"
    _read_stream(a, stream, NONE)
    _read_results(a, "vault", TRANSFERS, NONE)
    a.call("Features/GetOnlineFeatures", NONE, service=stream, entities=table(guesses("number")))
    tasks.build(a, TRANSFERS, NONE, service=a["stored"], spine=view_spine(stream), label="debt")


def compare_events(a: Actor) -> None:
    """A row with another time counts as another event if a compared value differs too."""
    a.call(
        "Features/CompareEvents", ENGINEERS, view=TICKETS, rows=table(guesses("number", "card", at=day(1)))
    )
    for project, name in [("risk", PAYMENTS), ("vault", TRANSFERS)]:
        for column in ("email", "phone", "debt"):
            rows = table(guesses("number", column, at=day(1)))
            a.call(
                "Features/CompareEvents", within(a, project, ENGINEERS), view=f"{project}.{name}", rows=rows
            )


def compare_a_denied_event(a: Actor) -> None:
    """A writer who may not read the events gets no count of the stored IDs."""
    rows = table([{"number": TRANSFER, "at": day(1)}])
    a.call("Features/CompareEvents", within(a, "vault", ENGINEERS), view=f"vault.{TRANSFERS}", rows=rows)


def update_events(a: Actor) -> None:
    amounts = guesses("number", amount=float(len(a.member.name)), created_time=day(19))[:5]
    a.call("Features/UpdateEvents", ENGINEERS, view=TICKETS, rows=table(amounts))
    # A null keeps a masked value, which only the first cluster has in some of these events.
    view, rows = f"risk.{PAYMENTS}", table([row | {"phone": None} for row in amounts])
    for _ in range(2):
        a.call("Features/UpdateEvents", within(a, "risk", ENGINEERS), view=view, rows=rows)
    a.call("Features/ReadRows", SCIENTISTS, view=view, history=True, versions=True)
