"""Storing a corrected table of events again: its report, replacement, deletion and changed types."""

import pandas as pd
import pytest

import covey

pytestmark = pytest.mark.filterwarnings("error::UserWarning")


def orders():
    """One order at noon of each day, whose label is known a day and a half later."""
    times = pd.date_range("2026-01-01 12:00", periods=4, tz="UTC")
    return pd.DataFrame({"id": [1, 2, 3, 4], "ts": times, "shop": "a", "amount": [1, 2, 4, 8], "bad": True})


def store(client, name, rows, **options):
    return client.events(name, rows, id="id", time="ts", known={"bad": "36h"}, **options)


def windows(events):
    """For each order, its shop's earlier amounts and known bad orders."""
    shop = events.by("shop")
    features = [shop["amount"].sum("30d"), shop.where(events["bad"] == True).count("30d")]  # noqa: E712
    found = events.training_set(features).arrow.select(["id", *(it.name for it in features)])
    return [tuple(row.values()) for row in found.to_pylist()]


def counts(events):
    report = events.report
    return report.added, report.changed, report.unchanged, report.deleted


ALL = [(1, 0, 0), (2, 1, 0), (3, 3, 1), (4, 7, 2)]


def test_the_report_counts_added_changed_and_unchanged_events(client):
    assert counts(store(client, "counted", orders()[:3])) == (3, 0, 0, 0)
    assert counts(store(client, "counted", orders().assign(amount=[1, 2, 5, 8]))) == (1, 1, 2, 0)
    assert client.events("counted").report is None


def test_a_replacement_removes_events_from_all_windows_and_can_be_undone(client):
    events = store(client, "replaced", orders())
    assert windows(events) == ALL
    for deleted in (1, 0):
        assert counts(store(client, "replaced", orders()[1:], replace=True)) == (0, 0, 3, deleted)
        assert windows(events) == [(2, 0, 0), (3, 2, 0), (4, 6, 1)]
    with pytest.warns(UserWarning, match="1 events, such as `id` 1, were deleted"):
        store(client, "replaced", orders())
    store(client, "replaced", orders(), replace=True)
    assert windows(events) == ALL
    store(client, "replaced", orders().assign(amount=[10, 2, 4, 8]))
    assert windows(events) == [(1, 0, 0), (2, 10, 0), (3, 12, 1), (4, 16, 2)]
    with pytest.raises(covey.InvalidError, match="no rows"):
        store(client, "replaced", orders()[:0], replace=True)


def test_a_replacement_corrects_times(client):
    events = store(client, "moved", orders())
    moved = orders()
    moved.loc[0, "ts"] = pd.Timestamp("2026-01-03 18:00", tz="UTC")
    assert counts(store(client, "moved", moved, replace=True)) == (0, 1, 3, 0)
    assert windows(events) == [(2, 0, 0), (3, 2, 0), (1, 6, 0), (4, 7, 1)]
    store(client, "moved", orders(), replace=True)
    assert windows(events) == ALL


def test_removed_events_leave_windows_and_training_sets(client):
    events = store(client, "removed", orders())
    assert events.remove([1, 99]) == 1
    assert events.remove(orders()[:2]) == 1
    assert events.remove([]) == 0
    assert windows(events) == [(3, 0, 0), (4, 4, 0)]


@pytest.mark.parametrize(("first", "second"), [("str", "int64"), ("int64", "str"), ("int64", "category")])
def test_a_changed_type_causes_a_warning_until_it_is_confirmed(client, first, second):
    name = f"{first}_{second}"
    kind = store(client, name, orders().astype({"amount": first})).columns["amount"]
    with pytest.warns(UserWarning, match=f"column `amount` is now .*, but stays {kind}"):
        store(client, name, orders().astype({"amount": second}))
    store(client, name, orders().astype({"amount": second}), types={"amount": kind})


def test_a_label_that_bypassed_its_delay_is_reported_and_can_be_corrected(client):
    events = store(client, "early", orders()[1:])
    client.push("early", orders()[:1].assign(created_time=orders().ts[0]), time="ts")
    with pytest.warns(covey.LeakWarning, match="`bad` of 1 events, such as `id` 1, too early"):
        assert windows(events)[1] == (2, 1, 1)
    events.remove([1])
    store(client, "early", orders(), replace=True)
    assert windows(events) == ALL


def test_a_large_training_set_is_downloaded_when_its_rows_are_used(client, monkeypatch):
    monkeypatch.setattr("covey.expressions.training_data._EAGER_ROWS_MAX", 3)
    events = store(client, "lazy", orders().assign(bad=[0, 1, 0, 1]))
    with monkeypatch.context() as patch:
        for download in ("dataset", "history"):
            patch.setattr(client, download, None)
        data = events.training_set([events["amount"]], label="bad")
        assert (len(data), data.columns) == (4, ["id", "ts", "amount", "bad"])
        assert "4 rows" in repr(data)
        assert data.default_algorithm == "gradient_boosting"
    assert list(data.X.amount) == [1, 2, 4, 8]


def test_a_spreadsheet_keeps_its_phone_numbers_and_amounts(client, tmp_path):
    path = tmp_path / "calls.csv"
    path.write_text(
        "id;ts;phone;amount\n1;2026-01-01;+4915112345678;1.250,50\n2;2026-01-02;+14155550100;2,5\n"
    )
    with pytest.warns(UserWarning, match="`amount` has numbers with commas"):
        client.events("texts", path, id="id", time="ts")
    rows = client.events("calls", path, id="id", time="ts", types={"amount": "float64"}).history()
    assert rows["phone"].to_pylist() == ["+4915112345678", "+14155550100"]
    assert rows["amount"].to_pylist() == [1250.5, 2.5]
