"""A replay's report equals what pandas computes from the responses that the endpoint gave."""

from dataclasses import replace

import numpy as np
import pandas as pd
import pytest
from sklearn.metrics import roc_auc_score
from support import checkout, launcher
from support.checkout import by_id, lists

import covey

LIVE = checkout.live()
# The outcome of every third payment is unknown.
LABELED = LIVE[LIVE.index % 3 > 0]


@pytest.fixture(scope="module")
def endpoint(client):
    return checkout.deploy(client, "checkout")


@pytest.fixture(scope="module", autouse=True)
def served(endpoint):
    """The responses, with each payment's columns and the number of its card's payments in the hour before."""
    responses = checkout.serve(endpoint, LIVE)
    endpoint.prediction_log()
    endpoint.label(LABELED[["payment", "fraud"]])
    result = LIVE.set_index("payment").join(responses[["prediction", "reasons", "decision"]])
    result["label"] = LABELED.set_index("payment").fraud.astype(float)
    result["hourly"] = window("card", "1h", len)
    return result


def window(key, length, function):
    """Each payment's window, whose start is rounded down to its step of five minutes."""
    everything = pd.concat([checkout.history(), LIVE])
    results = []
    for row in LIVE.itertuples():
        is_recent = (everything.ts < row.ts) & (everything.ts >= row.ts.floor("5min") - pd.Timedelta(length))
        results.append(function(everything.amount[is_recent & (everything[key] == getattr(row, key))]))
    return results


def decide(served, is_flagged, decline_above=0.7):
    review = np.where(is_flagged | (served.prediction > 0.6), "review", "approve")
    return pd.Series(np.where(served.prediction > decline_above, "decline", review), served.index)


def catalog(client):
    kinds = ("entity", "view", "service", "dataset")
    listed = {kind: client.list(kind).to_pylist() for kind in kinds}
    return listed, client.endpoint("checkout").deployment().revision


def test_an_unchanged_definition_changes_nothing(endpoint, served):
    assert list(decide(served, served.hourly > 3)) == list(served.decision)
    for options in ({}, {"data": "now"}, {"rules": checkout.rules(endpoint.events)}, {"version": 1}):
        result = endpoint.replay(**options)
        assert (result.decisions, result.changed, result.skipped, result.unlogged) == (len(LIVE), 0, 0, 0)
        assert (len(result.changes), len(result.features), result.warnings) == (0, 0, [])
    rows = by_id(endpoint.replay(all_rows=True).changes)
    assert list(rows.decision_before) == list(rows.decision_after) == list(served.decision)
    assert list(rows.prediction_after) == list(served.prediction)


def test_a_changed_rule_lists_its_decisions_transitions_and_segments(endpoint, served):
    rules = {"VELOCITY": endpoint.events.by("card").count("1h") > 1}
    result = endpoint.replay(rules=rules, segments="shop")
    served = served.assign(after=decide(served, served.hourly > 1))
    changed = served[served.decision != served.after]
    rows = by_id(result.changes)
    assert list(rows.index) == list(changed.index)
    assert list(rows.event_time) == list(changed.ts)
    assert lists(rows.reasons_before) == lists(changed.reasons)
    assert lists(rows.reasons_after) == [["VELOCITY"]] * len(changed)
    assert list(rows.shop) == list(changed.shop)

    counts = served.groupby(["decision", "after"]).label.agg(["size", "count", "sum"])
    expected = {pair: (size, size - labeled, fraud) for pair, (size, labeled, fraud) in counts.iterrows()}
    found = {
        (it["before"], it["after"]): (it["decisions"], it["unlabeled"], it["positives"])
        for it in result.transitions
    }
    assert found == expected
    segments = {it["value"]: (it["decisions"], it["changed"]) for it in result.segments}
    assert segments == {
        it: ((served.shop == it).sum(), (changed.shop == it).sum()) for it in set(changed.shop)
    }
    size, unlabeled, fraud = expected["approve", "review"]
    line = f"approve -> review: {size:.0f} ({size / len(LIVE):.1%}), of which {fraud:.0f} were fraud"
    assert f"{line} and {unlabeled:.0f} have no label" in result.summary.splitlines()


def test_new_features_are_computed_as_of_each_decision_and_leave_nothing_behind(client, endpoint, served):
    events = endpoint.events
    before, logged = catalog(client), endpoint.prediction_log().to_pylist()
    rules = {
        "VELOCITY": None,
        "SPENDING": events.by("card")["amount"].sum("3h") > 1400,
        "BUSY_SHOP": events.by("shop").count("30m") > 4,
    }
    rows = by_id(endpoint.replay(rules=rules, all_rows=True).changes)
    spending, busy = np.array(window("card", "3h", sum)) > 1400, np.array(window("shop", "30min", len)) > 4
    assert min(spending.sum(), busy.sum()) > 10
    assert ["SPENDING" in it for it in rows.reasons_after] == list(spending)
    assert ["BUSY_SHOP" in it for it in rows.reasons_after] == list(busy)
    assert list(rows.decision_after) == list(decide(served, spending | busy))
    assert catalog(client) == before
    assert endpoint.prediction_log().to_pylist() == logged


def test_a_sweep_has_the_cost_of_each_threshold_and_never_counts_a_missing_label(endpoint, served):
    events = endpoint.events
    missed = covey.when(events["fraud"] & (covey.decision == "approve"), events["amount"], 0.0)
    cost = missed + covey.when(covey.decision == "review", 5.0, 0.0)
    rules = {"RISK": covey.prediction > covey.threshold}
    result = endpoint.replay(rules=rules, thresholds=[0.2, 0.4, 0.6], cost=cost)

    def costs(decisions, label):
        return label * (decisions == "approve") * served.amount + 5.0 * (decisions == "review")

    for row in result.sweep:
        after = decide(served, (served.hourly > 3) | (served.prediction > row["threshold"]))
        assert row["changed"] == (after != served.decision).sum()
        assert row["cost"] == pytest.approx(costs(after, served.label).sum())
        assert dict(row["decisions"]) == after.value_counts().to_dict()
    after = decide(served, (served.hourly > 3) | (served.prediction > 0.2))
    possible = pd.DataFrame({it: costs(after, it) - costs(served.decision, it) for it in (0, 1)})
    possible = possible[served.label.isna()]
    assert result.cost == {
        "before": pytest.approx(costs(served.decision, served.label).sum()),
        "after": pytest.approx(costs(after, served.label).sum()),
        "known": len(LABELED),
        "unknown": len(LIVE) - len(LABELED),
        "unlabeled_lower": pytest.approx(possible.min(axis=1).sum()),
        "unlabeled_upper": pytest.approx(possible.max(axis=1).sum()),
    }
    plotted = [list(axes.lines[0].get_ydata()) for axes in result.plot().axes]
    assert plotted == [result.sweep["changed"].to_pylist(), result.sweep["cost"].to_pylist()]


def test_another_version_gets_its_own_scores_and_a_paired_comparison(endpoint):
    events = endpoint.events
    features = [events.by("shop")["amount"].mean("2h"), events.by("card").count("1h")]
    blind = events.training_set(features, label="fraud", until=checkout.LIVE).train(
        parameters={"num_leaves": 4}
    )
    result = endpoint.replay(version=blind, all_rows=True)
    rows = by_id(result.changes)
    other = blind.deploy("blind", log_predictions=False)
    assert list(rows.prediction_after) == other.score(LIVE.drop(columns="fraud"))["prediction"].to_pylist()
    other.delete()
    known = rows[rows.label.notna()]
    auc = next(it for it in result.quality if it["metric"] == "auc")
    assert auc["labels"] == len(LABELED)
    assert auc["before"] == pytest.approx(roc_auc_score(known.label, known.prediction_before))
    assert auc["after"] == pytest.approx(roc_auc_score(known.label, known.prediction_after))
    assert auc["lower"] < auc["after"] - auc["before"] < auc["upper"] < 0


def test_a_period_includes_its_start_and_not_its_end(endpoint):
    result = endpoint.replay(since=LIVE.ts[100], until=LIVE.ts[150], all_rows=True)
    assert list(by_id(result.changes).index) == list(LIVE.payment[100:150])


def test_the_cli_and_the_client_give_the_same_result(client, endpoint, served, tmp_path):
    expected = decide(served, (served.hourly > 3) | (served.prediction > 0.3)) != served.decision
    printed = launcher.output(
        "replay", "checkout", "--rule", "RISK=prediction > 0.3", "--examples", 1000, on=client
    )
    assert sorted(it["id"] for it in printed["rows"]) == list(served.index[expected])
    for result in (
        client.replay_result(printed["job"]),
        client.replay("checkout", rules={"RISK": "prediction > 0.3"}),
    ):
        assert list(by_id(result.changes).index) == list(served.index[expected])

    file = tmp_path / "checkout.yaml"
    file.write_text(endpoint.to_yaml().replace("0.6", "0.3"))
    assert client.replay("checkout", definitions=file).changed == expected.sum()
    plan = launcher.run("plan", "-f", file, "--replay", "30d", on=client, code=None)
    assert f"{expected.sum()} of {len(LIVE)} decisions change" in plan.stdout


@pytest.mark.parametrize(
    ("options", "message"),
    [
        ({"rules": {"NEW": None}}, "the rules are `RISK`, `VELOCITY`"),
        ({"rules": {"RISK": "score > 1"}}, "score"),
        ({"thresholds": [0.5]}, "no rule or output reads `threshold`"),
        ({"decision": "verdict"}, "`verdict` is not an output"),
        ({"cost": "decision"}, "must be a number"),
        ({"segments": "country"}, "`country` is not a feature"),
        ({"version": 99}, "99"),
        ({"last": "1d", "since": "2026-01-01"}, "last"),
        ({"data": "later"}, "later"),
    ],
)
def test_a_mistake_is_reported_before_a_job_starts(client, options, message):
    jobs = len(client.list("job"))
    with pytest.raises(covey.Error, match=message):
        client.replay("checkout", **options)
    assert len(client.list("job")) == jobs


def test_a_missing_or_expired_log_says_what_to_turn_on(endpoint):
    model = checkout.train(endpoint.events)
    with pytest.raises(covey.Error, match="log_predictions"):
        model.deploy("unlogged", log_predictions=False).replay()
    with pytest.raises(covey.Error, match="log_retention"):
        model.deploy("brief", log_retention="2d").replay(last="30d")


def test_the_traffic_that_a_sampled_log_lacks_is_counted(endpoint):
    sampled = checkout.train(endpoint.events).deploy("sampled", log_sample=0.25)
    sampled.score(LIVE.drop(columns="fraud"))
    logged = len(sampled.prediction_log())
    result = sampled.replay()
    assert 0 < logged < len(LIVE) / 2
    assert (result.decisions, result.unlogged) == (logged, len(LIVE) - logged)


def test_only_observed_decisions_get_the_default_label(endpoint):
    events = endpoint.events
    policy = covey.LabelPolicy(maturity="1d", default=False)
    decisions = {"rules": checkout.rules(events), "outputs": checkout.outputs()}
    defaulting = checkout.train(events).deploy("defaulting", labels=policy, **decisions)
    responses = defaulting.score(LIVE.drop(columns="fraud")).to_pandas()
    assert defaulting.replay().labeled == 0
    result = defaulting.replay(observed="approve")
    assert (result.labeled, result.warnings) == ((responses.decision == "approve").sum(), [])
    assert "`aprove`, which no replayed decision was" in defaulting.replay(observed="aprove").summary


def test_a_first_rule_changes_only_the_decisions_in_which_it_fires(endpoint):
    bare = checkout.train(endpoint.events).deploy("bare")
    bare.score(LIVE.drop(columns="fraud"))
    large = {"LARGE": endpoint.events["amount"] > 350}
    for outputs in ({}, {"note": endpoint.events["shop"]}):
        result = bare.replay(rules=large, outputs=outputs)
        rows = by_id(result.changes)
        assert list(rows.index) == list(LIVE.payment[LIVE.amount > 350])
        assert lists(rows.reasons_before) == [[]] * len(rows)
        assert result.summary.splitlines()[0].endswith("comparing `reasons`")
    assert result.warnings == ["output `reasons` is added", "output `note` is added"]
    assert list(rows.note_after) == list(LIVE.shop[LIVE.amount > 350])


def test_a_removed_decision_and_another_changed_output_are_reported(endpoint, served):
    removed = endpoint.replay(outputs={"decision": None})
    assert (removed.changed, removed.warnings) == (len(LIVE), ["output `decision` is removed"])
    other = endpoint.replay(outputs=checkout.outputs(decline_above=0.5), decision="reasons")
    declined = served.prediction.between(0.5, 0.7, inclusive="right").sum()
    assert other.changed == 0
    assert f"output `decision` differs in {declined} of the unchanged decisions" in other.summary


def test_the_classes_of_a_multi_class_model_are_named(client):
    events = client.events("visits", checkout.history(), id="payment", time="ts")
    first, second = (
        events.training_set([events[it]], label="shop").train(parameters=checkout.PARAMETERS)
        for it in ("amount", "card")
    )
    requests = LIVE.drop(columns="shop")
    endpoint = first.deploy("shops")
    before = endpoint.score(requests, record=True).to_pandas().label
    rows = by_id(endpoint.replay(version=second).changes)
    after = second.deploy("other_shops").score(requests).to_pandas().label
    assert list(rows.index) == list(LIVE.payment[before != after]) != []
    assert list(rows.predicted_class_before) == list(before[before != after])
    assert list(rows.predicted_class_after) == list(after[before != after])


def test_a_plan_shows_the_other_replays_before_it_fails_for_a_missing_log(client, endpoint, tmp_path):
    quiet = checkout.train(endpoint.events).deploy("quiet", log_predictions=False).deployment().spec
    changed = f"kind: Deployment\nname: quiet\nmodel: {quiet.model}\nalias: quiet\nqueue_limit: 7\n---\n"
    (tmp_path / "plan.yaml").write_text(changed + endpoint.to_yaml().replace("0.6", "0.3"))
    plan = launcher.run("plan", "-f", tmp_path / "plan.yaml", "--replay", "30d", on=client, code=1)
    assert "Replay of checkout" in plan.stdout
    assert "`quiet` has no prediction log" in plan.stderr


def test_an_endpoint_that_a_pipeline_replays_is_deleted_whole_or_not_at_all(client, endpoint):
    watched = checkout.train(endpoint.events).deploy("watched")
    client.apply(covey.Pipeline("recheck", replay=covey.Replay(watched, last="2d")))
    with pytest.raises(covey.StateError, match="pipeline `recheck`"):
        watched.delete()
    assert "watched" in client.list("monitor")["name"].to_pylist()
    client.delete("pipeline", "recheck")
    watched.delete()
    assert "watched" not in client.list("deployment")["name"].to_pylist()


def test_removing_an_average_equals_a_deployment_without_it(client, endpoint):
    events = endpoint.events
    first, second = checkout.train(events), checkout.train(events, n_estimators=1)
    decision = covey.Output("decision", "case when prediction > 0.4 then 'review' else 'approve' end")
    alone = covey.Deployment(
        "alone", first.model, version=first.version, log_predictions=True, outputs=[decision]
    )
    average = covey.Average([(covey.Member(second.model, version=second.version), 3.0)])
    client.apply(alone, replace(alone, name="averaged", average=average))

    def decisions(name):
        request = {"ids": LIVE.payment, "time": LIVE.ts}
        served = launcher.eventually(lambda: client.predict(name, LIVE[["card", "amount"]], **request))
        return served.to_pandas().decision

    is_changed = decisions("averaged") != decisions("alone")
    result = client.replay(replace(alone, name="averaged"))
    assert list(by_id(result.changes).index) == list(LIVE.payment[is_changed]) != []
    assert (result.unlogged, client.replay("averaged").changed) == (None, 0)

    client.set_alias(first.model, "guarded", first.version)
    guarded = replace(alone, alias="guarded", version=None)
    client.apply(guarded)
    client.protect_alias(first.model, "guarded")
    proposed = replace(guarded, average=average)
    with pytest.raises(covey.InvalidError, match="other model versions"):
        client.approve_deployment(proposed, replay=client.replay("alone"))
    client.approve_deployment(proposed, replay=client.replay(proposed))


def test_a_step_that_only_an_output_reads_is_replayed(client, endpoint):
    first, second = checkout.train(endpoint.events), checkout.train(endpoint.events, n_estimators=1)
    step = covey.Step("other", covey.Member(second.model, version=second.version))
    outputs = [covey.Output("highest", "greatest(prediction, other)"), covey.Output("second", "other")]
    settings = {"version": first.version, "log_predictions": True, "steps": [step], "outputs": outputs}
    client.apply(covey.Deployment("stepped", first.model, **settings))
    request = {"ids": LIVE.payment, "time": LIVE.ts}
    responses = launcher.eventually(lambda: client.predict("stepped", LIVE[["card", "amount"]], **request))
    assert client.replay("stepped").changed == 0
    rows = by_id(
        client.replay("stepped", outputs={"highest": "least(prediction, other)"}, all_rows=True).changes
    )
    assert list(rows.highest_before) == responses["highest"].to_pylist()
    assert list(rows.highest_after) == list(responses.to_pandas()[["prediction", "second"]].min(axis=1))


def test_a_new_key_and_an_unlogged_column_are_read_within_a_project(client):
    client.apply(covey.Project("risk"))
    with covey.connect(client.node.endpoint, project="risk") as member:
        endpoint = checkout.deploy(member, "checkout")
        checkout.serve(endpoint, LIVE)
        events = endpoint.events
        rules = {"TRAVEL": events["shop"] == "travel", "BUSY": events.by("shop").count("30m") > 4}
        rows = by_id(endpoint.replay(rules=rules, all_rows=True).changes)
    assert ["TRAVEL" in it for it in rows.reasons_after] == list(LIVE.shop == "travel")
    assert ["BUSY" in it for it in rows.reasons_after] == [it > 4 for it in window("shop", "30min", len)]


def test_late_data_changes_only_its_own_decisions_after_an_average_was_removed(client):
    events = client.events("blended_payments", checkout.history(), id="payment", time="ts")
    first, second = checkout.train(events), checkout.train(events, n_estimators=1)
    alone = covey.Deployment("blended", first.model, version=first.version, log_predictions=True)
    average = covey.Average([(covey.Member(second.model, version=second.version), 3.0)])
    client.apply(replace(alone, average=average))
    request = {"ids": LIVE.payment, "time": LIVE.ts}
    launcher.eventually(lambda: client.predict("blended", LIVE[["card", "amount"]], **request))
    client.prediction_log("blended", flush=True)
    client.apply(alone)
    client.events("blended_payments", LIVE[LIVE.card == "card-03"])
    rows = by_id(client.replay("blended", data="now", all_rows=True).changes)
    assert set(rows.card[rows.features.map(len) > 0]) == {"card-03"}
    assert not rows.changed[rows.card != "card-03"].any()
