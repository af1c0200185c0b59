"""A replay equals a second deployment that got the same traffic, and finds what an outage has changed."""

import duckdb
import pandas as pd
import pytest
from support import checkout, launcher
from support.checkout import by_id, lists
from support.launcher import wait_until

import covey

HOUR = pd.Timedelta(hours=1)


def proposed_rules(events):
    """A changed threshold, a new window, a new key, and a column that the current deployment lacks."""
    card = events.by("card")
    return {
        "VELOCITY": card.count("1h") > 2,
        "SPENDING": card["amount"].sum("3h") > 1300,
        "SHOP": events.by("shop")["amount"].mean("2h") > 260,
        "TRAVEL": (events["shop"] == "travel") & (events["amount"] > 300),
    }


def run_traffic(cluster, change):
    """Serves 16 hours with late events, corrections, a rollout and a restart. Returns the responses."""
    stored = checkout.history().assign(received=lambda it: it.ts)
    events = cluster.client.events("payments", stored, id="payment", time="ts", arrived="received")
    rules = checkout.rules(events) | change(events)
    rollout = covey.Rollout([(0.5, None)])
    checkout.train(events).deploy("checkout", rules=rules, outputs=checkout.outputs(), rollout=rollout)
    live = checkout.live(480, 16).assign(received=lambda it: it.ts).drop(columns="fraud")
    is_late = live.index % 6 == 0
    responses = []
    for hour in range(16):
        start = checkout.LIVE + hour * HOUR
        if hour == 4:
            checkout.train(cluster.client.events("payments"), n_estimators=30).deploy("checkout")
        if hour == 8:
            cluster.client.endpoint("checkout").prediction_log()
            cluster.restart()
        if hour == 12:
            cluster.client.rollout("checkout", "promote")
        previous = live.ts.between(start - HOUR, start, inclusive="left")
        corrected = live[previous & (live.index % 6 == 1)].assign(amount=lambda it: it.amount + 150)
        if hour:
            cluster.client.events(
                "payments", pd.concat([live[previous & is_late], corrected]).assign(received=start)
            )
        scored = live[live.ts.between(start, start + HOUR, inclusive="left") & ~is_late]
        response = cluster.client.endpoint("checkout").score(scored, record=True).to_pandas()
        responses.append(response.set_index(scored.payment.to_numpy()))
    return pd.concat(responses)


def test_a_replay_equals_a_deployment_of_the_change(tmp_path_factory):
    with launcher.Cluster(tmp_path_factory.mktemp("proposed")) as cluster:
        after = run_traffic(cluster, proposed_rules)
    with launcher.Cluster(tmp_path_factory.mktemp("current")) as cluster:
        before = run_traffic(cluster, lambda _: {})
        endpoint = cluster.client.endpoint("checkout")
        assert endpoint.replay().changed == 0
        result = endpoint.replay(rules=proposed_rules(endpoint.events), all_rows=True)
    rows = by_id(result.changes)
    assert list(rows.index) == list(after.index)
    assert set(rows.version_after[150:280]) == {1, 2}
    for side, responses in (("before", before), ("after", after)):
        assert list(rows[f"prediction_{side}"]) == list(responses.prediction)
        assert lists(rows[f"reasons_{side}"]) == lists(responses.reasons)
        assert list(rows[f"decision_{side}"]) == list(responses.decision)
    assert {code for it in after.reasons for code in it} == {"RISK", "VELOCITY", "SPENDING", "SHOP", "TRAVEL"}
    assert result.changed == (before.decision != after.decision).sum() > 50


# Each payment's hourly count from the events that had been delivered at its decision, and from all.
COUNTS = """
    select scored.payment,
        count(*) filter (earlier.delivered <= scored.hour) as known, count(earlier.payment) as actual
    from live scored left join everything earlier
        on earlier.card = scored.card and earlier.ts < scored.ts
        and earlier.ts >= time_bucket(interval 5 minute, scored.ts) - interval 1 hour
    group by all order by 1
"""


@pytest.mark.parametrize("arrived", [None, "received"])
def test_an_outage_changes_the_decisions_that_duckdb_finds(tmp_path, arrived):
    live = checkout.live(300, 8).drop(columns="fraud").assign(hour=lambda it: (it.ts - checkout.LIVE) // HOUR)
    live["delivered"] = live.hour.replace({4: 6, 5: 6})
    live["received"] = live.ts.where(live.delivered == live.hour, checkout.LIVE + 6 * HOUR)
    history = checkout.history().assign(received=lambda it: it.ts)
    everything = pd.concat([history.assign(delivered=-1), live])
    columns = ["payment", "ts", "card", "shop", "amount", "received"]
    with launcher.Cluster(tmp_path) as cluster:
        client = cluster.client
        events = client.events("payments", history, id="payment", time="ts", arrived=arrived)
        events.follow(str(cluster.files), every="1s")
        rules = {"VELOCITY": events.by("card").count("1h") > 3}
        decision = covey.when(covey.reasons.length() > 0, "review", "approve")
        endpoint = checkout.train(events).deploy("checkout", rules=rules, outputs={"decision": decision})
        client.apply(covey.Pipeline("recheck", replay=covey.Replay(endpoint, last="30d")))
        (tmp_path / "alert.yaml").write_text("kind: AlertRule\nname: wrong\nwatch: replay\nabove: 0\n")
        cluster.cli("apply", "-f", str(tmp_path / "alert.yaml"))

        for hour in range(8):
            if hour == 4:
                healthy = endpoint.replay(data="now")
                assert (healthy.decisions, healthy.changed) == ((live.hour < 4).sum(), 0)
                assert len(healthy.features) == 0
            if len(delivery := live[live.delivered == hour]):
                delivery[columns].assign(fraud=False).to_parquet(tmp_path / "next.parquet")
                (tmp_path / "next.parquet").rename(cluster.files / f"{hour}.parquet")
                wait_until(lambda hour=hour: len(events.history()) == (everything.delivered <= hour).sum())
            endpoint.score(live[live.hour == hour][columns[:-1]])
        result = endpoint.replay(data="now")
        by_shop = endpoint.replay(data="now", rules={"BUSY": events.by("shop").count("1h") > 9})
        client.start_pipeline("recheck")
        run = client.wait_for_pipeline("recheck")
        scheduled = client.replay_result(run["job"])
        wait_until(lambda: "wrong" in cluster.cli("alert", "list", "--output", "json"))

    counts = duckdb.sql(COUNTS).df()
    changed = counts[(counts.known > 3) != (counts.actual > 3)]
    assert len(changed) > 10
    assert list(by_id(result.changes).index) == list(by_id(scheduled.changes).index) == list(changed.payment)
    assert (run["stage"], run["rows"]) == ("replayed", len(changed))
    (feature,) = result.features
    assert feature["feature"] == "card_count_1h"
    assert (feature["decisions"], feature["changed"]) == ((counts.known != counts.actual).sum(), len(changed))
    assert (feature["views"], feature["sources"]) == (["payments by card"], ["payments"])
    if arrived:
        origins = {(*it["views"], *it["sources"]) for it in by_shop.features}
        assert origins == {("payments by card", "payments"), ("payments by shop", "payments")}


def test_a_replay_resumes_after_its_node_is_killed(tmp_path, monkeypatch):
    monkeypatch.setenv("FAILPOINTS", "replay::partition=pause")
    live = checkout.live(30_000, 200).drop(columns="fraud")
    with launcher.Cluster(tmp_path, nodes=1, groups=1) as cluster:
        events = cluster.client.events("payments", checkout.history(), id="payment", time="ts")
        endpoint = checkout.train(events).deploy("checkout", rules={"LARGE": events["amount"] > 300})
        for start in range(0, len(live), 5_000):
            endpoint.score(live[start : start + 5_000])
        words = ["replay", "checkout", "--rule", "LARGE=amount > 10", "--all-rows", "--no-wait"]
        job = launcher.output(*words, on=cluster.nodes[0].endpoint)["job"]
        wait_until(lambda: cluster.client.get("job", job)["step"])
        monkeypatch.delenv("FAILPOINTS")
        cluster.nodes[0].kill()
        cluster.start_stopped_nodes()
        rows = by_id(cluster.client.replay_result(job).changes)
    assert list(rows.index) == list(live.payment)
    assert list(rows.changed) == list(live.amount.between(10, 300, inclusive="right"))
