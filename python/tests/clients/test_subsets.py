"""Training on the events that match a condition, while windows see all events."""

import numpy as np
import pytest
from support import departures, launcher
from support.departures import WINDOWS, assert_equal, sql, windows, with_windows

import covey

pytestmark = pytest.mark.filterwarnings("error::UserWarning")
FLIGHTS = departures.departures()
TREES = {"n_estimators": 5}


@pytest.fixture(scope="module")
def cluster(tmp_path_factory):
    with launcher.Cluster(tmp_path_factory.mktemp("subsets")) as cluster:
        yield cluster


@pytest.fixture(scope="module")
def client(cluster):
    return cluster.client


@pytest.fixture(scope="module")
def events(client):
    return departures.store(client, "flights", FLIGHTS)


def matching(condition, rows=FLIGHTS):
    return sql(f"from flights where {condition} order by ts, id", flights=rows)


def ids(data):
    return data["id"].to_pylist()


@pytest.mark.parametrize(
    ("build", "condition"),
    [
        (lambda it: it["origin"] == "LGA", "origin = 'LGA'"),
        (
            lambda it: ~it["origin"].is_in(["JFK", "it's"]) | (it["distance"] / 2 > 1000),
            "origin != 'JFK' or distance > 2000",
        ),
        (
            lambda it: (it["ts"].hour("America/New_York") >= 20) & (it["id"] % 2 == 0),
            "hour(ts at time zone 'America/New_York') >= 20 and id % 2 = 0",
        ),
        (lambda it: 1 / (it["distance"] - 187) != 0, "distance != 187"),
    ],
)
def test_examples_match_the_condition_and_windows_see_all_events(events, build, condition):
    data = events.where(build(events)).training_set(windows(events), label="late")
    assert data.columns == ["id", "ts", *WINDOWS, "late"]
    assert_equal(data.to_pandas(), with_windows(matching(condition), FLIGHTS), data.columns)


def test_conditions_are_combined_and_each_subset_has_its_own_name(events):
    long = events.where(events["distance"] > 1000)
    subsets = [events, long, long.where(events["origin"] == "EWR")]
    sets = [it.training_set([events["distance"]], label="late", since="2013-02-01") for it in subsets]
    assert ids(sets[2]) == list(matching("distance > 1000 and origin = 'EWR' and ts >= '2013-02-01'").id)
    assert len({it.name for it in sets}) == 3


def test_a_set_in_parts_has_the_same_rows_and_can_be_verified(client, events):
    data = events.where(events["origin"] == "JFK").training_set(windows(events), label="late", name="parts")
    assert client.wait_for_job(client.submit_dataset("parts", part_rows=500))["version"] == 2
    assert client.dataset("parts", 2).arrow.equals(client.dataset("parts", 1).arrow)
    assert client.dataset("parts", 2).sha256 != data.sha256
    assert client.verify_dataset("parts", 2)["identical"]


@pytest.mark.usefixtures("events")
def test_the_command_line_filters_a_spine(cluster, client):
    client.apply(covey.FeatureService("plain", request={"origin": "string"}))
    spine = ["--spine-view=flights", "--from=2013-01-01", "--until=2014-01-01"]
    cluster.cli("dataset", "build", "night", "--service=plain", *spine, "--filter=hour(now()) < 4")
    assert ids(client.dataset("night")) == list(matching("hour(ts) < 4").id)


def test_retraining_keeps_the_condition(client, tmp_path):
    events = departures.store(client, "growing", FLIGHTS[:2500])
    data = events.where(events["origin"] == "JFK").training_set(windows(events), label="late", name="jfk")
    data.train(parameters=TREES).deploy(retrain=covey.Retrain(lookback="0s", schedule=None))
    departures.store(client, "growing", FLIGHTS)
    endpoint = client.endpoint("jfk")
    expected = list(matching("origin = 'JFK'").id)
    (tmp_path / "jfk.yaml").write_text(endpoint.to_yaml())
    assert {it.kind for it in client.plan(tmp_path / "jfk.yaml") if it.action != "unchanged"} == {"Training"}

    def last_run():
        return ids(client.dataset("jfk")) + ids(client.dataset("jfk-holdout"))

    # The newest version of the dataset does not decide the condition.
    events.training_set(windows(events), label="late", name="jfk")
    client.wait_for_pipeline("jfk_auto", client.start_pipeline("jfk_auto", as_of="2013-02-06")["number"])
    assert last_run() == expected
    endpoint.retrain(windows(events)[:2])
    assert last_run() == expected


def test_a_default_label_applies_only_to_the_subset(client):
    rows = FLIGHTS[:1500]
    reported = rows.assign(late=rows.late.astype("boolean").where(rows.late | (rows.id <= 500)))
    events = departures.store(client, "reported", reported)
    subset = events.where(events["origin"] == "JFK")
    unlabeled = "events, counted before `where`, have no `late`"
    with pytest.warns(UserWarning, match=unlabeled):
        data = subset.training_set([events["distance"]], label="late", name="default")
    endpoint = data.train(parameters=TREES).deploy(labels=covey.LabelPolicy(maturity="1d", default=False))
    with pytest.warns(UserWarning, match=unlabeled):
        endpoint.retrain()
    assert events.history()["late"].null_count == reported.late.isna().sum()
    holdout = client.dataset("default-holdout").to_pandas()
    period = f"ts between '{holdout.event_time.min()}' and '{holdout.event_time.max()}'"
    assert_equal(holdout, matching(f"origin = 'JFK' and {period}", rows), ["id", "late"])
    assert not holdout.late.all()


@pytest.mark.parametrize(
    ("column", "label"), [("late", "late"), ("landed", "late"), ("distance", "distance")]
)
def test_a_condition_on_the_label_or_a_late_column_is_rejected_on_every_route(client, events, column, label):
    with pytest.raises(covey.InvalidError, match=f"where: `{column}` is not known.*leak"):
        events.where(~events[column].is_null()).training_set([events["origin"]], label=label, name="leak")
    assert "leak" not in client.list("service")["name"].to_pylist()
    client.apply(covey.FeatureService("plain", request={"origin": "string"}))
    spine = covey.Spine("flights", since="2013-01-01", until="2014-01-01", filter=f"{column} is not null")
    with pytest.raises(covey.InvalidError, match=f"`{column}` is not known.*leak"):
        client.apply(covey.Dataset("plain", "plain", spine, label=label))


def test_a_condition_on_a_column_that_changed_after_the_event_is_rejected(client):
    events = departures.store(client, "diverted", FLIGHTS[:50])
    # This event would leave the subset.
    events.update({"id": int(matching("origin = 'JFK'").id[0]), "origin": "BOS"})
    with pytest.raises(covey.InvalidError, match=r"`origin` of 1 events.*changed after the event"):
        events.where(events["origin"] == "JFK").training_set([events["distance"]], label="late")
    assert len(events.where(events["tailnum"] != '"origin"').training_set([events["distance"]])) == 50


def test_invalid_conditions_are_rejected(client, events):
    other = departures.store(client, "other", FLIGHTS[:1])
    for condition in (events.by("tailnum").count("1d") > 0, other["distance"] > 0):
        with pytest.raises(covey.InvalidError, match="only the columns of `flights`"):
            events.where(condition)
    for condition in (events["distance"], "distance > 1", True, np.array([True])):
        with pytest.raises(covey.InvalidError):
            events.where(condition)
    with pytest.raises(AttributeError, match=r"by\(KEY\).where"):
        events.where(events["distance"] > 0).by("tailnum")
    with pytest.raises(covey.InvalidError, match=r"no example matches.*distance"):
        events.where(events["distance"] < 0).training_set([events["distance"]], label="late")
    client.apply(covey.FeatureService("plain", request={"origin": "string"}))
    for text, message in {
        "miles > 1": "no column `miles`",
        "distance": "must be bool",
        "(": "filter",
    }.items():
        spine = covey.Spine("flights", since="2013-01-01", until="2014-01-01", filter=text)
        with pytest.raises(covey.InvalidError, match=message):
            client.apply(covey.Dataset("plain", "plain", spine, label="late"))
