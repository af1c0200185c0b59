"""Events without IDs, reloads that have other events, corrected definitions, and pandas' own types."""

import warnings
from pathlib import Path

import duckdb
import pandas as pd
import polars as pl
import pytest
from support import launcher

import covey

pytestmark = pytest.mark.filterwarnings("error::UserWarning")
PAYMENTS = Path(__file__).parents[3] / "examples/quickstart/payments.csv"


@pytest.fixture(scope="module")
def cluster(tmp_path_factory):
    with launcher.Cluster(tmp_path_factory.mktemp("reloads")) as cluster:
        yield cluster


@pytest.fixture
def client(cluster):
    return cluster.client


@pytest.fixture
def payments():
    rows = pd.read_csv(PAYMENTS, nrows=300).rename(columns={"payment_id": "id", "event_time": "ts"})
    return rows.assign(ts=pd.to_datetime(rows.ts), card=rows.card_id.str[5:].astype(int) % 7)


def store(client, name, rows, **options):
    return client.events(name, rows, **{"id": "id", "time": "ts"} | options)


def counts(events):
    report = events.report
    return report.added, report.changed, report.unchanged, report.deleted, report.left_out


def sums(events, column="amount"):
    feature = events.by("card")[column].sum("lifetime")
    return sorted(events.training_set([feature])[feature.name].to_pylist())


def expected_sums(rows, column="amount", delay="0 seconds"):
    query = f"""
        select (select coalesce(sum({column}::double), 0) from rows b
                where b.card = a.card and b.ts + interval '{delay}' < a.ts) from rows a
    """
    return pytest.approx(sorted(it for (it,) in duckdb.from_df(rows).query("rows", query).fetchall()))


def test_durations_bins_and_periods_are_stored(client, payments):
    rows = payments.assign(
        waited=(payments.ts - payments.ts.shift()),
        band=pd.cut(payments.amount, [10, 20, 50]),
        day=payments.ts.dt.tz_localize(None).dt.to_period("D"),
    )
    events = store(client, "spans", rows)
    found = events.history().to_pandas()
    pd.testing.assert_series_equal(found.waited, rows.waited.dt.total_seconds())
    labels = [None if pd.isna(it) else f"({it.left:.0f}, {it.right:.0f}]" for it in rows.band]
    assert events.history()["band"].to_pylist() == labels
    assert list(found.day) == list(rows.ts.dt.floor("D"))
    # A single row, and Polars, give the same values.
    assert counts(store(client, "spans", rows.iloc[2])) == (0, 0, 1, 0, 299)
    assert counts(store(client, "spans", pl.from_pandas(rows[["id", "ts", "waited"]])))[:3] == (0, 0, 300)


def test_keys_that_a_null_made_floats_are_integers(client, payments):
    rows = payments.assign(id=payments.id.where(payments.id != 5)).dropna()
    assert store(client, "floated", rows).history()["id"].to_pylist() == [*range(1, 5), *range(6, 301)]
    assert (
        client.table("floated_cards", {"card": [1.0, 2.0], "limit": 5}, key="card").columns["card"] == "int64"
    )
    with pytest.raises(covey.InvalidError, match="a key is a string or an integer"):
        store(client, "halved", payments.assign(id=payments.id / 2))


@pytest.mark.parametrize("form", ["frame", "arrived", "csv", "parquet"])
def test_a_column_that_a_null_made_floats_is_a_key_of_windows_and_joins(client, payments, tmp_path, form):
    rows = payments.assign(card=payments.card.where(payments.id % 50 != 5), received=payments.ts)
    given = rows
    if form in ("csv", "parquet"):
        given = tmp_path / f"rows.{form}"
        getattr(rows, f"to_{form}")(given, index=False)
    options = {"arrived": "received"} if form == "arrived" else {}
    cards = client.table("limits", {"card": range(7), "limit": range(100, 107)}, key="card")
    query = """
        select card, 100 + card,
               if(card is null, null, (select count(*) from rows b where b.card = a.card and b.ts < a.ts))
        from rows a order by ts, id
    """
    expected = duckdb.from_df(rows).query("rows", query).fetchall()
    # The first cell has run twice before the key is used, and all cells then run again.
    store(client, f"nan_{form}", given, **options)
    for _ in range(2):
        events = store(client, f"nan_{form}", given, **options)
        features = [events["card"], events.join(cards)["limit"], events.by("card").count("lifetime")]
        data = events.training_set(features)
        assert [tuple(it.values()) for it in data.arrow.select(data.features).to_pylist()] == expected
        assert data.ids.to_dict("list") == rows.sort_values(["ts", "id"])[["id", "ts"]].to_dict("list")
    assert client.events(f"nan_{form}").columns["card"] == "int64"


def test_floats_become_a_key_only_if_no_value_changes(client, payments):
    rows = payments.assign(card=payments.card.where(payments.id != 5))
    for name, card in {"fraction": rows.card / 2, "rounded": rows.card + 2.0**53}.items():
        with pytest.raises(covey.InvalidError, match="a key is a string or an integer"):
            store(client, name, rows.assign(card=card)).by("card")
    whole = store(client, "others", rows)
    with pytest.raises(covey.InvalidError, match="has other values than these rows"):
        store(client, "others", rows[:100]).by("card")
    whole.update({"id": 7, "card": 2.5})
    with pytest.raises(covey.InvalidError, match="has other values than these rows"):
        whole.by("card")
    assert client.events("others").history()["card"].to_pylist()[5:7] == [rows.card[5], 2.5]


def test_equal_rows_without_an_id_are_two_events_however_often_they_are_stored(client, payments):
    rows = pd.concat([payments, payments[:10]]).drop(columns="id")
    options = {"time": "ts", "known": {"fraud": "1d"}}
    events = client.events(
        "unnamed", rows.assign(fraud=None), types={"fraud": "bool"}, generate_id=True, **options
    )
    assert counts(events) == (310, 0, 0, 0, 0)
    assert counts(client.events("unnamed", rows.sample(frac=1, random_state=0))) == (0, 310, 0, 0, 0)
    assert counts(client.events("unnamed", pl.from_pandas(rows))) == (0, 0, 310, 0, 0)
    assert counts(client.events("unnamed", events.history().arrow)) == (0, 0, 310, 0, 0)
    assert sums(events) == expected_sums(rows)

    corrected = rows.assign(amount=rows.amount.clip(upper=rows.amount.nlargest(2).min()))
    with pytest.warns(UserWarning, match="1 events were added, and the rows lack 1 stored"):
        client.events("unnamed", corrected)
    assert counts(client.events("unnamed", corrected, replace=True)) == (0, 0, 310, 1, 0)
    assert sums(events) == expected_sums(corrected)
    assert events.remove(events.history()["generated_id"].to_pylist()[:3]) == 3
    with pytest.raises(covey.Error, match="no column `amount`"):
        client.events("unnamed", rows.drop(columns="amount"))
    with pytest.raises(covey.InvalidError, match="a source cannot derive"):
        events.follow("s3://bucket/payments")


def test_a_generated_id_never_changes(client):
    rows = {"ts": "2026-01-01", "amount": [-0.0, 0.0], "shop": "é"}
    events = client.events("pinned", rows, time="ts", generate_id=True)
    # printf '%s' '[0.0, "\u00e9", 1767225600000000]' | b2sum -l 128
    assert events.history()["generated_id"].to_pylist() == [
        "c7be51b2bc1d563dd95bf0c895ceabf5-1",
        "c7be51b2bc1d563dd95bf0c895ceabf5-2",
    ]


def test_events_without_an_id_are_scored_and_labeled(client, payments):
    rows = payments.drop(columns="id").assign(fraud=payments.amount > 30)
    events = client.events("scored", rows, time="ts", known={"fraud": "1d"}, generate_id=True)
    features = [events["amount"], events.by("card").count("1d")]
    endpoint = events.training_set(features, label="fraud").train().deploy()
    event = {"card": 1, "amount": 80.0}
    assert len(endpoint.score(event)) == 1
    with pytest.raises(covey.Error, match="no column `generated_id`"):
        endpoint.score(event, record=True)
    endpoint.score(event | {"generated_id": "new"}, record=True)
    endpoint.label(["new"])
    assert events.history().to_pylist()[-1]["fraud"] is True


def test_a_suppressed_event_is_not_logged(cluster, payments):
    cluster.client.apply(covey.Project("suppressing"))
    with covey.connect(cluster.nodes[0].endpoint, project="suppressing") as client:
        events = store(client, "paid", payments.assign(fraud=payments.amount > 30))
        endpoint = events.training_set([events.by("card").count("1d")], label="fraud").train().deploy()
        client.erase({"card": [3]}, suppress_pushes=True)
        simultaneous = payments[100:140].assign(id=range(9000, 9040), ts=payments.ts[100])
        for rows in (payments[:40], simultaneous):
            assert 0 < (rows.card == 3).sum() < len(rows)
            with pytest.warns(UserWarning, match="suppressed") as caught:
                assert len(endpoint.score(rows.drop(columns="fraud"), record=True)) == len(rows)
            assert len(caught) == 1
        scored = pd.concat([payments[:40], simultaneous])
        logged = client.prediction_log(endpoint.name, flush=True)["id"].to_pylist()
        assert sorted(map(int, logged)) == sorted(scored.id[scored.card != 3])


def test_a_source_reports_a_file_that_repeats_a_corrected_version(cluster, client, payments):
    directory = cluster.files / "undone"
    directory.mkdir()
    events = store(client, "undone", payments[:1], known={"fraud": "1d"})
    events.follow(str(directory), every="1s")

    def deliver(number, **values):
        payments[:1].assign(**values).to_csv(cluster.files / "partial", index=False)
        (cluster.files / "partial").rename(directory / f"{number}.csv")
        status = launcher.wait_for(lambda: client.source_status("undone"), lambda it: it["rows"] == number)
        return events.history()["amount"].to_pylist(), status["warnings"]

    assert deliver(1, amount=1.0) == ([1.0], [])
    assert deliver(2, amount=2.0) == ([2.0], [])
    amounts, (warning,) = deliver(3, amount=1.0)
    assert amounts == [2.0]
    assert "3.csv` has rows that repeat an earlier version" in warning
    assert deliver(4, amount=1.0, created_time=pd.Timestamp.now("UTC"))[0] == [1.0]
    events.unfollow()


def test_a_followed_table_reports_a_file_that_repeats_a_corrected_row(cluster, client):
    directory = cluster.files / "fleets"
    directory.mkdir()
    table = client.table(
        "fleets",
        {"carrier": ["UA"], "valid": "2026-01-01", "size": 0},
        key="carrier",
        time="valid",
        types={"valid": "timestamp"},
    )
    for number, size in enumerate([1, 2, 1]):
        (directory / f"{number}.csv").write_text(f"carrier,valid,size\nUA,2026-02-01,{size}\n")
    with pytest.warns(UserWarning, match="is the time of the followed rows"):
        table.follow(str(directory), every="1s")
    status = launcher.wait_for(lambda: client.source_status("fleets"), lambda it: it["rows"] == 3)
    (warning,) = status["warnings"]
    assert "2.csv` has rows that repeat an earlier version" in warning
    table.unfollow()


def test_recording_a_removed_event_again_warns_that_it_stays_removed(client, payments):
    rows = payments.assign(fraud=payments.amount > 30)
    events = store(client, "recorded_again", rows, known={"fraud": "1d"})
    endpoint = events.training_set([events["amount"]], label="fraud").train().deploy()
    events.remove(payments[4:5])
    with pytest.warns(UserWarning, match=r"not recorded again.*\(rows: 1, for example row 0\)"):
        assert len(endpoint.score(payments[4:5].drop(columns="fraud"), record=True)) == 1
    assert set(payments.id) - set(events.history()["id"].to_pylist()) == {payments.id[4]}


def test_a_reload_counts_the_events_that_it_leaves_out(client, payments):
    store(client, "partial", payments[:200])
    assert counts(store(client, "partial", payments[50:250])) == (50, 0, 150, 0, 50)
    assert counts(store(client, "partial", payments[250:])) == (50, 0, 0, 0, None)


def test_renumbered_rows_are_rejected_whole_but_single_corrections_are_not(client, payments):
    events = store(client, "numbered", payments[:200])
    before = events.history().to_pylist()
    renumbered = payments.drop(index=150).assign(id=range(1, 300), extra=1)
    with pytest.raises(covey.InvalidError, match=r"50 of 200 stored IDs.*name other events"):
        store(client, "numbered", renumbered)
    assert client.events("numbered").history().to_pylist() == before

    single = payments.copy()
    single.loc[3, ["ts", "amount"]] = [single.ts[0], 1.0]
    with pytest.warns(UserWarning, match="1 events, such as `id` 4, are stored with another `ts`"):
        assert store(client, "numbered", single).report.added == 100
    with pytest.warns(UserWarning, match=r"300 events.*another `ts`"):
        store(client, "numbered", payments.assign(ts=payments.ts - pd.Timedelta("1h")))


def test_renumbered_rows_are_recognized_where_their_times_are_equal(client, payments):
    daily = payments.assign(ts=payments.ts.min())
    store(client, "daily", daily)
    with pytest.raises(covey.InvalidError, match="name other events"):
        store(client, "daily", daily.drop(index=3).assign(id=range(1, 300)))
    assert (
        store(client, "daily", daily.assign(amount=daily.amount + 1, card=daily.card + 1)).report.changed
        == 300
    )


def assert_windows_see_labels_from(events, rows, known):
    """`known` is SQL for the time at which the label of the earlier event `e` is visible."""
    seen = events.by("card")["fraud"].count("lifetime").alias("seen")
    frauds = events.by("card").where(events["fraud"] == True).count("lifetime").alias("frauds")  # noqa: E712
    found = events.training_set([seen, frauds], label="fraud").arrow.select(["seen", "frauds", "fraud"])
    query = f"""
        select count(e.fraud), count(e.fraud) filter (e.fraud), p.fraud
        from given p left join given e on e.card = p.card and e.ts < p.ts and {known} < p.ts
        where p.fraud is not null group by p.id, p.ts, p.fraud order by p.ts, p.id
    """
    expected = duckdb.connect().register("given", rows).sql(query).fetchall()
    assert [tuple(it.values()) for it in found.to_pylist()] == expected


@pytest.mark.parametrize("known", ["reported", "3h"])
def test_a_replacement_equals_a_first_load_of_its_labels_and_their_times(client, payments, known):
    hours = pd.Timedelta("1h")
    rows = payments.assign(fraud=(payments.amount > 30).astype("boolean"))
    rows = rows.assign(reported=rows.ts + hours * (rows.id % 9) + pd.Timedelta("1ms"))
    if known == "3h":
        rows.loc[rows.id % 10 == 0, "fraud"] = None
    renumbered = rows[rows.card != 2].assign(id=lambda it: range(1, len(it) + 1))
    later, earlier = (rows.assign(reported=rows.ts + it * hours + pd.Timedelta("1ms")) for it in (12, 1))
    sql = "e.reported" if known == "reported" else "e.ts + interval 3 hour"
    for step in [rows, renumbered, rows, later, earlier, rows.assign(fraud=~rows.fraud)]:
        with warnings.catch_warnings():
            warnings.filterwarnings("ignore", ".*(name other events|events have no `fraud`)")
            events = store(client, f"relabeled_{known}", step, known={"fraud": known}, replace=True)
            assert_windows_see_labels_from(events, step, sql)
        assert events.history().to_pandas().reported.tolist() == step.reported.tolist()
        assert store(client, events.name, step, replace=True).report.unchanged == len(step)


@pytest.mark.parametrize("known", ["reported", "3h"])
def test_a_replacement_moves_the_labels_that_its_rows_omit(client, payments, known):
    rows = payments.assign(fraud=payments.amount > 30, reported=payments.ts + pd.Timedelta("2h 1ms"))
    name = f"omitted_{known}"
    store(client, name, rows, known={"fraud": known})
    sql = "e.reported" if known == "reported" else "e.ts + interval 3 hour"
    for moved in (["ts", "reported"], ["reported"]):
        rows = rows.assign(**{it: rows[it] + pd.Timedelta("5h") for it in moved})
        events = store(client, name, rows.drop(columns="fraud"), replace=True)
        assert_windows_see_labels_from(events, rows, sql)


def test_a_replacement_keeps_a_report_that_precedes_its_estimated_time(client, payments):
    rows = payments.assign(fraud=payments.amount > 30)
    events = store(client, "overtaken", rows, known={"fraud": "3h"})
    reports = rows.assign(fraud=~rows.fraud, reported=rows.ts + pd.Timedelta("4h 1ms"))
    events.update(reports[["id", "fraud", "reported"]], time="reported")
    later = rows.ts + pd.Timedelta("2h")
    for _ in range(2):
        with pytest.warns(UserWarning, match="300 events.*keep a value that was reported"):
            events = store(client, "overtaken", rows.assign(ts=later), replace=True)
        assert_windows_see_labels_from(events, reports.assign(ts=later), "e.reported")


def test_a_corrected_time_corrects_the_arrival(client, payments):
    rows = payments.assign(fraud=payments.amount > 30, received=payments.ts + pd.Timedelta("90min 1ms"))
    store(client, "shifted", rows, arrived="received", known={"fraud": "0s"})
    for shift in map(pd.Timedelta, ["-5h", "5h"]):
        shifted = rows.assign(ts=rows.ts + shift, received=rows.received + shift)
        events = store(client, "shifted", shifted, replace=True)
        assert events.history().to_pandas().received.tolist() == shifted.received.tolist()
        assert_windows_see_labels_from(events, shifted, "e.received")


def test_an_update_warns_of_times_that_it_ignores_or_that_precede_the_event(client, payments):
    rows = payments[:3].assign(fraud=False, reported=payments.ts + pd.Timedelta("1h"))
    events = store(client, "doubtful", rows, known={"fraud": "reported"})
    with pytest.warns(UserWarning, match="pass time='reported'"):
        events.update(rows[["id", "fraud", "reported"]])
    with pytest.warns(UserWarning, match="3 events.*a `time` before their `ts`"):
        events.update(rows[["id", "fraud"]], time="2001-01-01")
    with pytest.warns(UserWarning, match="no column to set"):
        events.update(rows[["id", "ts"]])


def test_a_source_fills_the_columns_whose_stored_names_differ(cluster, client, payments):
    rows = payments.rename(columns={"amount": "prediction", "card": "a__b"})
    events = store(client, "encoded", rows[:10])
    (cluster.files / "encoded").mkdir()
    rows.to_parquet(cluster.files / "encoded/all.parquet")
    events.follow(str(cluster.files / "encoded"), every="1s")
    history = launcher.wait_for(lambda: events.history().to_pandas(), lambda it: len(it) == len(rows))
    for name in ("prediction", "a__b"):
        assert history[name].tolist() == rows[name].tolist()
    events.unfollow()


def test_a_replacement_corrects_a_type_and_keeps_models_and_marks(client, payments):
    payments = payments.assign(fraud=payments.amount > 30)
    floated = payments.assign(card=payments.card.where(payments.id != 5), amount=payments.amount.astype(str))
    events = store(client, "retyped", floated, pii=["card_id"])
    model = events.training_set([events["amount"]], label="fraud").train()
    with pytest.raises(covey.InvalidError, match=r"types=\{'card': 'int64'\}.*replace=True"):
        client.events("retyped").by("card")
    endpoint = model.deploy()
    rows = floated.assign(amount=payments.amount, card_id=payments.card)
    types = {"card": "int64", "amount": "float64", "card_id": "int64"}
    with pytest.raises(covey.StateError, match="endpoint `retyped_fraud` reads `amount`"):
        store(client, "retyped", rows, types=types, replace=True)
    endpoint.delete()

    events = store(client, "retyped", rows, types=types, replace=True)
    assert {it: events.columns[it] for it in types} == types
    assert events.history()["amount"].to_pylist() == list(payments.amount)
    assert [it["name"] for it in client.get("view", "retyped")["columns"] if it["pii"]] == ["card_id"]
    assert len(client.list("model", "retyped_fraud")) == 1
    assert events.training_set([events["amount"]], label="fraud").X.amount.dtype == "float64"
    complete = store(client, "retyped", rows.dropna(), replace=True)
    assert sums(complete) == expected_sums(rows.dropna())
    with pytest.raises(covey.StateError, match=r"windows of view .* read `amount`"):
        store(client, "retyped", rows, types={"amount": "string"}, replace=True)


def test_a_replacement_corrects_known_and_the_time_column(client, payments):
    rows = payments.assign(fraud=payments.amount > 30, settled=payments.ts[::-1].array)
    events = store(client, "retimed", rows)
    assert sums(events, "fraud") == expected_sums(rows, "fraud")
    for delay, interval in (("36h", "36 hours"), ("6h", "6 hours")):
        events = store(client, "retimed", rows, known={"fraud": delay}, replace=True)
        assert sums(events, "fraud") == expected_sums(rows, "fraud", interval)
        assert sums(events) == expected_sums(rows)
    events = store(client, "retimed", rows, time="settled", replace=True)
    assert client.events("retimed").time == "settled"
    assert sums(events, "fraud") == expected_sums(rows.assign(ts=rows.settled), "fraud", "6 hours")
    assert events.history().to_pandas().sort_values("id").ts.tolist() == list(rows.ts)


@pytest.mark.parametrize("step", ["withdraw", "replace"])
def test_repeating_an_interrupted_correction_completes_it(client, payments, monkeypatch, step):
    rows = payments[:60].assign(fraud=payments.amount > 30)
    store(client, f"before_{step}", rows, known={"fraud": "1h"})
    with monkeypatch.context() as patch:
        patch.setattr(f"covey.expressions.merging.{step}", None)
        with pytest.raises(TypeError):
            store(client, f"before_{step}", rows, known={"fraud": "6h"}, replace=True)
    events = store(client, f"before_{step}", rows, known={"fraud": "6h"}, replace=True)
    assert sums(events, "fraud") == expected_sums(rows, "fraud", "6 hours")


@pytest.mark.parametrize(
    ("update", "options", "message"),
    [
        ({"amount": 1.0}, {"types": {"amount": "string"}}, "`amount` of 1 events was updated later"),
        ({"amount": 1.0}, {"known": {"fraud": "2d"}}, "`amount` of 1 events was updated later"),
        ({"fraud": True}, {"known": {"fraud": "2d"}}, "stored `fraud` of `id` 1 differs"),
        ({"fraud": True}, {"known": {"amount": "2d"}}, "`fraud` were reported would be lost"),
        ({"fraud": True}, {"types": {"id": "string"}}, "`id` identifies its events"),
    ],
)
def test_a_correction_that_would_lose_values_changes_nothing(client, payments, update, options, message):
    events = store(client, "exact", payments[:20], known={"fraud": "1d"})
    events.update({"id": 1} | update)
    events.refresh()
    before = events.history().to_pylist(), events.settings
    with pytest.raises(covey.StateError, match=message):
        store(client, "exact", payments[:20], replace=True, **options)
    events = client.events("exact")
    assert (events.history().to_pylist(), events.settings) == before
    events.delete()


def test_too_many_columns_are_rejected_before_any_request(client, payments, monkeypatch):
    wide = payments[:5].join(pd.DataFrame(0.5, index=range(5), columns=range(10_000)))
    monkeypatch.setattr("covey.expressions.reading.converted", None)
    with pytest.raises(covey.InvalidError, match="10005 columns apart from the key, and the limit is 1000"):
        store(client, "wide", wide)


def test_a_shared_stream_opens_by_name(cluster, client, payments):
    endpoint = cluster.nodes[0].endpoint
    client.apply(covey.Project("risk"), covey.Project("ads"))
    with covey.connect(endpoint, project="risk") as risk, covey.connect(endpoint, project="ads") as ads:
        own = store(risk, "orders", payments)
        with pytest.raises(covey.NotFoundError, match="shares this view"):
            ads.events("risk.orders")
        risk.apply(covey.Share("orders", ["ads"]))
        shared = ads.events("risk.orders")
        assert shared.history().to_pylist() == own.history().to_pylist()
        with pytest.raises(covey.InvalidError, match="cannot be changed from another project"):
            ads.events("risk.orders", payments)
        with pytest.raises(covey.InvalidError, match="cannot be changed from another project"):
            shared.update({"id": 1, "fraud": True})
        assert list(shared.training_set([shared["amount"]], label="fraud").X.amount) == list(payments.amount)
        assert risk.events("risk.orders").name == "orders"


def test_a_table_follows_a_directory(cluster, client, payments):
    cards = client.table("cards", {"card": range(7), "limit": 100}, key="card")
    with pytest.raises(covey.InvalidError, match="`time` is missing"):
        cards.follow(str(cluster.files))
    (cluster.files / "cards").mkdir()
    (cluster.files / "cards/limits.csv").write_text(f"card,limit,changed\n3,500,{payments.ts[150]}\n")
    cards.follow(str(cluster.files / "cards"), time="changed", every="1s")
    launcher.wait_for(lambda: len(client.history("cards")), (8).__eq__)
    events = store(client, "payments", payments)
    found = events.training_set([events.join(cards)["limit"]]).X.iloc[:, 0]
    is_raised = (payments.card == 3) & (payments.ts > payments.ts[150])
    assert list(found) == [500 if it else 100 for it in is_raised]
    cards.unfollow()
    assert not len(client.list("source"))
