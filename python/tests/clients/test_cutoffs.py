"""Examples at chosen times: will a plane stay away from New York for the next two days?"""

import runpy

import pandas as pd
import pytest
from support import departures
from support.departures import DATA, WINDOWS, assert_equal, sql, windows, with_windows
from support.manual import ROOT, blocks

import covey

pytestmark = pytest.mark.filterwarnings("error::UserWarning")
FLIGHTS = departures.departures()
# In the evening, many flights have not been received or have not landed.
CUTOFFS = sql(
    """
    select tailnum, c.ts, not exists (
        from flights f where f.tailnum = p.tailnum and f.ts >= c.ts and f.ts < c.ts + interval 48 hours
    ) as idle
    from (select distinct tailnum from flights) p,
        range(timestamptz '2013-01-02 23:00', timestamptz '2013-02-02', interval 72 hours) c(ts)
    order by c.ts, tailnum
    """,
    flights=FLIGHTS,
)


@pytest.fixture(scope="module")
def events(client):
    return departures.store(client, "flights", FLIGHTS)


@pytest.fixture(scope="module")
def model(events):
    data = events.training_set(windows(events), label="idle", at=CUTOFFS)
    return data.train(parameters={"n_estimators": 10})


def test_features_are_those_known_at_each_cutoff(model):
    expected = with_windows(CUTOFFS, FLIGHTS)
    assert model.data.columns == ["tailnum", "ts", *WINDOWS, "idle"]
    assert_equal(model.data.to_pandas(), expected, model.data.columns)
    assert not expected.flights.equals(with_windows(CUTOFFS, FLIGHTS.assign(received=FLIGHTS.ts)).flights)
    assert not expected.late_share.equals(with_windows(CUTOFFS, FLIGHTS.assign(landed=FLIGHTS.ts)).late_share)


def test_an_endpoint_scores_keys_with_the_same_values(client, model):
    assert model.holdout_metrics["auc"] > 0.6
    model.deploy("away")
    endpoint = client.endpoint("away")
    scores = endpoint.score(CUTOFFS[["tailnum", "ts"]], features=True).to_pandas()
    assert_equal(scores, with_windows(CUTOFFS, FLIGHTS), WINDOWS)
    assert endpoint.score({"tailnum": "N804JB"}, features=True)["flights"].to_pylist() == [0]


def test_the_same_cutoffs_reuse_the_training_set(events, model):
    assert events.training_set(windows(events), label="idle", at=CUTOFFS).version == model.data.version


def test_cutoffs_supply_columns_and_keys_of_tables_in_any_order(client, events):
    planes = pd.read_parquet(DATA / "planes.parquet")[["tailnum", "seats"]]
    plane = events.join(client.table("planes", planes[planes.tailnum.isin(FLIGHTS.tailnum)], key="tailnum"))
    at = CUTOFFS.assign(distance=CUTOFFS.index, note="unused")
    features = [(events["distance"] / plane["seats"]).alias("per_seat"), events["ts"].day().alias("day")]
    found = events.training_set(features, at=at[::-1]).to_pandas()
    expected = sql(
        'select tailnum, ts, distance / seats as per_seat, day(ts) as "day" '
        "from cutoffs left join planes using (tailnum) order by ts, tailnum desc",
        cutoffs=at,
        planes=planes,
    )
    assert_equal(found, expected, ["tailnum", "ts", "per_seat", "day"])


@pytest.mark.parametrize(
    ("values", "algorithm"),
    [
        ([True, False, None], "gradient_boosting"),
        ([1.0, 0.0, float("nan")], "gradient_boosting"),
        (pd.Categorical(["stays", "leaves", None]), "gradient_boosting"),
        ([0.5, 7.0, None], "gradient_boosting_regression"),
    ],
)
def test_cutoffs_without_a_label_are_left_out(events, values, algorithm):
    at = {"tailnum": "N804JB", "ts": ["2013-01-08", "2013-01-15", "2013-01-22"], "outcome": values}
    with pytest.warns(UserWarning, match="1 rows of `at` have no `outcome`"):
        data = events.training_set(windows(events), label="outcome", at=pd.DataFrame(at))
    assert list(data.y) == list(values[:2])
    assert data.default_algorithm == algorithm


@pytest.mark.parametrize(
    ("change", "message"),
    [
        ({"at": CUTOFFS.drop(columns="ts")}, "`at` has no column `ts`"),
        ({"at": CUTOFFS.drop(columns="tailnum")}, "`at` has no column `tailnum`"),
        ({"at": CUTOFFS.drop(columns="idle")}, "label: there is no column `idle`"),
        ({"at": CUTOFFS[:0]}, "`at` has no rows"),
        ({"at": CUTOFFS.assign(ts=CUTOFFS.ts.shift())}, "`ts` is empty in row 0"),
        ({"at": CUTOFFS.assign(ts="2200-01-01")}, "in the future"),
        ({"at": CUTOFFS.assign(idle=None)}, "no row with a value of `idle`"),
        ({"at": CUTOFFS.assign(idle=CUTOFFS.ts)}, "`idle` of `at` is of type timestamp"),
        ({"label": "tailnum"}, "`tailnum` is a key"),
        ({"since": "2013-01-10"}, "do not apply to `at`"),
    ],
)
def test_invalid_cutoffs_are_rejected_before_anything_is_declared(client, events, change, message):
    with pytest.raises(covey.InvalidError, match=message):
        events.training_set(windows(events), **{"label": "idle", "at": CUTOFFS, "name": "invalid", **change})
    assert "invalid" not in client.list("service")["name"].to_pylist()


def test_features_that_a_cutoff_lacks_or_that_leak_are_rejected(events):
    def build(feature, label="idle", **columns):
        events.training_set([*windows(events), feature], label=label, at=CUTOFFS.assign(**columns))

    with pytest.raises(covey.InvalidError, match=r"no column `distance`.*no event to read it from"):
        build(events["distance"])
    with pytest.raises(covey.InvalidError, match="would leak the label"):
        build(events["late"], late=True)
    with pytest.raises(covey.InvalidError, match="would leak the label"):
        build(events["origin"], label="origin", origin="JFK")
    with pytest.raises(covey.InvalidError, match="reads the labels of earlier events"):
        build(events["ts"].hour(), label="distance", distance=1)
    with pytest.raises(covey.InvalidError, match="no feature has a key"):
        events.training_set([events["ts"].hour()], at=CUTOFFS)


def test_a_label_that_bypassed_its_delay_is_reported(client):
    events = departures.store(client, "early", FLIGHTS[1:9])
    client.push("early", FLIGHTS[:1].assign(created_time=FLIGHTS.ts[0]), time="ts")
    with pytest.warns(covey.LeakWarning, match="`late` of 1 events, such as `id` 1, too early"):
        events.training_set(windows(events), label="idle", at=FLIGHTS[:9].assign(ts="2013-01-03", idle=True))


def test_calls_that_need_events_as_examples_are_rejected(client, model):
    with pytest.raises(covey.InvalidError, match="`retrain` needs new examples"):
        model.deploy("automatic", retrain=True)
    assert "automatic" not in client.list("deployment")["name"].to_pylist()
    model.deploy("away")
    with pytest.raises(covey.StateError, match="call `training_set` with newer cutoffs"):
        client.endpoint("away").retrain()
    with pytest.raises(covey.InvalidError, match="`idle` is a label of the cutoffs"):
        client.endpoint("away").label(CUTOFFS[:1])
    with pytest.raises(covey.StateError, match="YAML cannot hold"):
        model.to_yaml()


def test_the_guide_runs(client, monkeypatch, tmp_path):
    code = blocks("docs/guides/expressions.md#choosing-the-examples", "python")
    (tmp_path / "guide.py").write_text("\n".join(text for _, text in code))
    monkeypatch.chdir(ROOT)
    monkeypatch.setenv("COVEY_ENDPOINT", client.node.endpoint)
    results = runpy.run_path(str(tmp_path / "guide.py"))
    assert len(results["large"]) == (results["history"].amount > 50).sum()
    assert len(results["data"]) == len(results["cutoffs"])
