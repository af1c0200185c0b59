"""Updates of stored events, on current nodes and on those of release 0.4, against a list of the calls."""

import random
from pathlib import Path

import pandas as pd
import pytest
from support import launcher
from support.callers import Caller
from support.releases import unpack_binary

PAYMENTS = Path(__file__).parents[3] / "examples/quickstart/payments.csv"
DAY = pd.Timedelta("1D")


@pytest.fixture(scope="module", params=["current", pytest.param("764dcd1", marks=pytest.mark.full)])
def cluster(tmp_path_factory, request):
    directory = tmp_path_factory.mktemp("updates")
    binary = None if request.param == "current" else str(unpack_binary(request.param, directory))
    with launcher.Cluster(directory, binary=binary) as cluster:
        cluster.is_released = binary is not None
        yield cluster


@pytest.fixture
def payments():
    rows = pd.read_csv(PAYMENTS, nrows=20)[["payment_id", "event_time", "card_id", "amount"]]
    rows.columns = ["id", "ts", "card", "amount"]
    return rows.assign(ts=pd.to_datetime(rows.ts, utc=True))


def amounts(client, name, ids, time):
    read = client.features(name, {"id": list(ids)}, time=time, consistency="linearizable")
    return read[f"{name}__amount"].to_pylist()


@pytest.mark.filterwarnings("ignore:.*keep a value that became known later")
def test_reads_see_the_last_update_that_was_known_by_their_time(cluster, payments):
    events = cluster.client.events("changing", payments, id="id", time="ts")
    start = payments.ts.max() + DAY
    choices = random.Random(0)  # noqa: S311 (test data)
    # By event and day, the amount of the last update that became known on that day.
    known = {(row.id, -1): row.amount for row in payments.itertuples()}
    for _ in range(25):
        day = choices.randrange(3)
        values = {it: float(choices.randrange(3)) for it in choices.sample(list(payments.id), 8)}
        for event, value in values.items():
            visible = known[max(key for key in known if key[0] == event and key[1] <= day)]
            # An update to the value that reads already see is not stored.
            if value != visible:
                known[event, day] = value
        events.update({"id": list(values), "amount": list(values.values())}, time=start + day * DAY)
    for day in range(-1, 3):
        expected = [known[max(key for key in known if key[0] == it and key[1] <= day)] for it in payments.id]
        assert amounts(cluster.client, "changing", payments.id, start + (day + 0.5) * DAY) == expected


@pytest.mark.filterwarnings("error::UserWarning")
def test_an_update_names_the_events_that_it_does_not_change(cluster, payments):
    events = cluster.client.events("warned", payments, id="id", time="ts")
    events.update({"id": 2, "amount": 7.0})
    with pytest.warns(UserWarning, match="1 events, such as `id` 99, are not in `warned`"):
        events.update({"id": [1, 99], "amount": 5.0})
    with pytest.warns(UserWarning, match="1 events, such as `id` 2, keep a value that became known later"):
        events.update({"id": [3, 2], "amount": 6.0}, time=payments.ts.max())
    history = events.history()
    assert history["id"].to_pylist() == list(payments.id)
    assert history["amount"].to_pylist() == [5.0, 7.0, 6.0, *payments.amount[3:]]


def test_a_file_is_stored_and_trained_on(cluster):
    events = cluster.client.events("read", PAYMENTS, id="payment_id", time="event_time")
    data = events.training_set([events["amount"]], label="fraud")
    expected = pd.read_csv(PAYMENTS).set_index("payment_id").amount
    assert list(data.X.amount) == list(expected[data.ids.payment_id])
    assert len(data) == len(expected)


def test_any_client_updates_by_id_and_a_bad_row_changes_nothing(cluster, payments):
    if cluster.is_released:
        pytest.skip("release 0.4 has no `UpdateEvents`")
    events = cluster.client.events("wire", payments, id="id", time="ts")
    caller = Caller(cluster.nodes[0].endpoint, "")

    def request(ids, name="amount", value=None):
        values = [value or {"float64Value": 1.5}] * len(ids)
        columns = [
            {"name": "id", "values": [{"int64Value": it} for it in ids]},
            {"name": name, "values": values},
        ]
        return {"view": "wire", "rows": {"columns": columns}}

    for arguments, message in [
        (([1, 2, 1],), "rows 0 and 2 have the same ID"),
        (([1], "amuont"), "`amuont` is not a column"),
        (([1], "ts", {"timestampMicros": 0}), "cannot change `ts`"),
    ]:
        assert message in caller.fails(400, "Features/UpdateEvents", **request(*arguments))
    assert events.history()["amount"].to_pylist() == list(payments.amount)
    assert int(caller.call("Features/UpdateEvents", **request([1, 2]))["accepted"]) == 2
    assert int(caller.call("Features/UpdateEvents", **request([2, 3]))["accepted"]) == 1
    assert events.history()["amount"].to_pylist() == [1.5, 1.5, 1.5, *payments.amount[3:]]
    cluster.client.table("plain", {"id": [1], "amount": 1.0}, key="id")
    assert "not a stored stream" in caller.fails(400, "Features/UpdateEvents", view="plain")
