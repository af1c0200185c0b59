"""Permitted predictions, explanations, recommendations, rollouts, logs and monitoring."""

from __future__ import annotations

from .. import tasks
from ..actor import Actor, wait_for
from ..data import CARDS, HOUR, day, requests
from ..messages import SERVED, monitor, parquet, prediction, table
from ..roles import APPLICATIONS, ENGINEERS, MANAGERS, NONE, SCIENTISTS, VIEWERS


def predict(a: Actor) -> None:
    outputs = [
        {"name": "pay", "expression": "monthly + 1"},
        {"name": "flags", "rules": [{"code": "rich", "when": "cards__salary > 35000"}]},
        {"name": "percent", "expression": "prediction * 100"},
    ]
    tasks.deploy(a, "live", ENGINEERS, model=a["boosted"], version=1, log_predictions=True, outputs=outputs)
    a.call("Monitoring/ApplyMonitor", ENGINEERS, monitor=monitor(a["live"], "cards__city"))
    ids = [f"{a.member.name}_{card}" for card in CARDS]
    a.call("Serving/Predict", APPLICATIONS, **prediction(a["live"], ids=ids, explain=True))
    event = table([{"card": "c1", "pages": 2.0, "event_time": day(20.5)}])
    recorded = {"rows": event, "record": a["events"], "request_id": a.member.name, "return_features": True}
    # The second call returns the stored receipt.
    for _ in range(2):
        a.call("Serving/Predict", ENGINEERS, deployment=a["live"], **recorded)
    a.call("Monitoring/FlushDrift", ENGINEERS, deployment=a["live"])
    labels = [{"id": each, "label": number % 3 % 2} for number, each in enumerate(ids)]
    a.call("Monitoring/RecordLabels", ENGINEERS, deployment=a["live"], labels=labels)

    member = {"model": a["imported"], "version": 2}
    switch = {"feature": "cards__city", "cases": [{"value": {"string_value": "city0"}, "member": member}]}
    ensemble = {"steps": [{"input": "first", "member": member}], "switch": switch}
    copy = [{"name": "copy", "expression": "first"}]
    tasks.deploy(a, "ensemble", ENGINEERS, model=a["imported"], version=1, ensemble=ensemble, outputs=copy)
    a.call("Serving/Predict", APPLICATIONS, **prediction(a["ensemble"]))
    raw = table([{"cards__age": 3.0}])
    a.call("Serving/Predict", APPLICATIONS, deployment=a["protected"], rows=raw, raw=True)


def predict_in_batches(a: Actor) -> None:
    tasks.run_job(a, "scored", SCIENTISTS, dataset=a["purchases"], batch={"deployment": a["live"]})
    file = a.upload("rows.parquet", parquet(requests()), SCIENTISTS)
    batch = {"deployment": a["live"], "file": [file], "as_of_micros": SERVED}
    tasks.run_job(a, "uploaded", SCIENTISTS, batch=batch)
    tasks.run_job(a, "written", ENGINEERS, batch=batch | {"to_view": a["scores"]})
    a.call("Features/ReadRows", SCIENTISTS, view=a["scores"])


def recommend(a: Actor) -> None:
    retrieval = {"item": "card", "filter": "cards__age > 0"}
    tasks.deploy(a, "ranker", ENGINEERS, model=a["boosted"], version=1, retrieval=retrieval)
    request = {"context": table([{"pages": 1.0}]), "candidates": {"string_list": {"values": CARDS}}}
    a.call("Serving/Recommend", APPLICATIONS, deployment=a["ranker"], return_features=True, **request)


def roll_out(a: Actor) -> None:
    alias = {"model": a["imported"], "alias": "champion"}
    tasks.deploy(a, "canary", ENGINEERS, **alias, rollout={"steps": [{"share": 0.5}]})
    name = a["canary"]

    def wait_for_rollout(field: str, value: str) -> None:
        wait_for(
            lambda: tasks.deployment_status(a, name), lambda it: it.get("rollout", {}).get(field) == value
        )

    wait_for_rollout("stable", "1")
    if a.call("Registry/SetAlias", ENGINEERS, **alias, version=2) is not None:
        wait_for_rollout("stage", "step")
    if a.call("Serving/SteerRollout", ENGINEERS, name=name, order="ORDER_PROMOTE_FULLY"):
        wait_for_rollout("stable", "2")
        tasks.wait_for_replica(a, name)
    if a.call("Serving/RollBack", ENGINEERS, name=name):
        wait_for(lambda: tasks.deployment_status(a, name), lambda it: it["replicas"][0].get("version") == "1")


def read_logs(a: Actor) -> None:
    live = a["live"]
    a.root.call("Monitoring/FlushDrift", {"deployment": live})
    a.call("Monitoring/ExportPredictions", SCIENTISTS, deployment=live)
    tasks.build(
        a, "logged", SCIENTISTS, service=a["spend"], spine={"served": {"deployment": live}}, label="y"
    )
    for route in ("ListDrift", "ListAlerts", "GetPerformance"):
        a.call(f"Monitoring/{route}", VIEWERS, deployment=live)
    a.call("Monitoring/GetPerformance", SCIENTISTS, deployment=live, quality={"segment": "cards__city"})
    a.call("Monitoring/GetPerformance", VIEWERS, deployment=live, quality={"estimate": True})
    for feature in ("pages", "prediction", "cards__salary", "cards__email"):
        window = {"feature": feature, "window_start_micros": SERVED}
        a.call("Monitoring/GetDriftDistribution", SCIENTISTS, deployment=live, **window)
    a.call("Monitoring/ReplayDrift", NONE, monitor=monitor(live))
    a.call("Monitoring/ReplayDrift", SCIENTISTS, monitor=monitor(live), until_micros=1)
    rule = {"name": a.new("rule", MANAGERS), "watch": "drift", "of": a["ranker"], "repeat_micros": HOUR}
    a.call("Alerting/ApplyAlertRule", MANAGERS, rule=rule)
    a.call("Alerting/SilenceAlertRule", MANAGERS, name=a["rule"], until_micros=1)


def replay(a: Actor) -> None:
    def flags(condition: str) -> list[dict[str, object]]:
        return [{"name": "flags", "rules": [{"code": "high", "when": condition}]}]

    settings = {"version": 1, "log_predictions": True, "outputs": flags("pages > 1")}
    tasks.deploy(a, "replayed", ENGINEERS, model=a["boosted"], **settings)
    name = a["replayed"]
    ids = [f"{a.member.name}_{card}" for card in CARDS]
    a.call("Serving/Predict", APPLICATIONS, **prediction(name, ids=ids))
    tasks.replay(a, "aged", SCIENTISTS, deployment=name, outputs=flags("cards__age > 2"), cost="pages")
    tasks.replay(a, "today", SCIENTISTS, deployment=name, current_data=True)
    secret = {
        "rule": {"deployment": name, "outputs": flags("cards__salary > 35000")},
        "cost": {"deployment": name, "cost": "cards__salary"},
        "segment": {"deployment": name, "outputs": flags("pages > 0"), "segments": ["cards__email"]},
        "output": {"deployment": a["live"], "current_data": True},
    }
    for key, request in secret.items():
        tasks.replay(a, f"masked_{key}", NONE, **request)
        admins = f"{a.member.name}_admins_{key}"
        a.root.call("Training/SubmitReplay", {"id": admins, "all_rows": True, **request})
        job = a.root.call("Training/WatchJob", {"id": admins})
        a.call("Training/GetJob", VIEWERS, id=admins)
        a.call("Training/GetReplay", NONE, id=admins, limit=100)
        a.call("Registry/DownloadArtifact", NONE, artifact=job["output"][0])
