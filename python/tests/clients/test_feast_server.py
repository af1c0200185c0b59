"""Feast's feature server over plain HTTP, as called by clients without the SDK."""

from __future__ import annotations

import json
import urllib.error
import urllib.request
from datetime import datetime, timedelta, timezone
from typing import Any

import pytest

import covey

EPOCH = "1970-01-01T00:00:00Z"


def post(client: covey.Client, path: str, request: object) -> Any:
    """The response body; `None` if it is empty."""
    assert client.node
    url = f"http://{client.node.endpoint}/{path}"
    query = urllib.request.Request(url, json.dumps(request).encode(), {"Content-Type": "application/json"})
    with urllib.request.urlopen(query, timeout=30) as response:  # noqa: S310 (the node is ours)
        return json.loads(response.read() or b"null")


def post_error(client: covey.Client, path: str, request: object) -> tuple[int, dict[str, str]]:
    """The status and the error that Feast's client raises."""
    with pytest.raises(urllib.error.HTTPError) as rejected:
        post(client, path, request)
    detail = json.loads(json.loads(rejected.value.read()))
    assert detail["module"] == "feast.errors"
    return rejected.value.code, detail


@pytest.fixture(scope="module")
def rides(client: covey.Client) -> covey.Client:
    client.apply(
        covey.Entity(name="rider", join_keys={"rider_id": "int64"}),
        covey.FeatureView(
            name="rides",
            entity="rider",
            columns=[
                covey.Column("fare", "float64", min=0),
                covey.Column("paid", "timestamp", nullable=True),
            ],
            aggregates=[covey.Aggregate("fare", "count", "90d")],
            ttl="36500d",
        ),
        covey.FeatureView(name="riders", entity="rider", columns=[covey.Column("fare", "string")], ttl="1d"),
        covey.FeatureService(
            name="rides", views=[covey.Selection("rides", ["fare"])], request={"hour": "int64"}
        ),
    )
    return client


def test_responses_are_columnar_with_statuses_and_timestamps(rides: covey.Client) -> None:
    frame = {
        "rider_id": [1, 2],
        "fare": [3, 4.5],
        "paid": [1_772_366_400, None],
        "event_timestamp": ["2026-03-01T12:00:00.123456", "2026-03-01T13:00:00+01:00"],
        "created": [None, None],
    }
    write_request = {
        "feature_view_name": "rides",
        "df": frame,
        "allow_registry_cache": False,
        "transform_on_write": True,
    }
    assert post(rides, "write-to-online-store", write_request) is None
    old = {"rider_id": [1], "fare": ["low"], "event_timestamp": ["2026-03-01"]}
    post(rides, "push", {"push_source_name": "riders", "df": old, "to": "online_and_offline"})
    requested = ["rides:fare", "rides:paid", "riders:fare"]
    request = {"entities": {"rider_id": [2, 1, 3], "note": ["a", "b", "c"]}, "features": requested}
    result = post(
        rides, "get-online-features", request | {"full_feature_names": True, "feature_service": None}
    )
    assert result["metadata"] == {"feature_names": ["rider_id", "rides__fare", "rides__paid", "riders__fare"]}
    key, fare, paid, old_fare = result["results"]
    assert key == {"values": [2, 1, 3], "statuses": ["PRESENT"] * 3, "event_timestamps": [EPOCH] * 3}
    assert fare == {
        "values": [4.5, 3.0, None],
        "statuses": ["PRESENT", "PRESENT", "NOT_FOUND"],
        "event_timestamps": ["2026-03-01T12:00:00Z", "2026-03-01T12:00:00.123456Z", EPOCH],
    }
    assert (paid["values"], paid["statuses"][0]) == ([None, 1_772_366_400, None], "NULL_VALUE")
    assert old_fare["statuses"] == ["NOT_FOUND", "OUTSIDE_MAX_AGE", "NOT_FOUND"]
    request = {"entities": {"rider_id": [1], "hour": [7]}, "feature_service": "rides"}
    result = post(rides, "get-online-features", request)
    assert result["metadata"]["feature_names"] == ["rider_id", "fare", "hour"]
    assert [vector["values"] for vector in result["results"]] == [[1], [3.0], [7]]


def test_a_retried_write_is_deduplicated(rides: covey.Client) -> None:
    # Two equal rides are two rides, however often a client sends them.
    recent = datetime.now(timezone.utc) - timedelta(minutes=1)
    frame = {"rider_id": [9, 9], "fare": [5, 5], "event_timestamp": [recent.isoformat()] * 2}
    for _ in range(3):
        post(rides, "push", {"push_source_name": "rides", "df": frame})
    request = {"entities": {"rider_id": [9]}, "features": ["rides:fare_count_90d"]}
    assert post(rides, "get-online-features", request)["results"][1]["values"] == [2]


def test_errors_name_the_problem_and_feasts_exception(rides: covey.Client) -> None:
    at = ["2026-03-01"]
    for path, request, code, kind, reason in [
        (
            "get-online-features",
            {"entities": {"rider_id": [1]}, "features": ["no:x"]},
            404,
            "FeatureViewNotFound",
            "`no`",
        ),
        (
            "get-online-features",
            {"entities": {}, "feature_service": "no"},
            404,
            "FeatureServiceNotFound",
            "`no`",
        ),
        (
            "get-online-features",
            {"entities": {}, "features": ["rides:fare"]},
            400,
            "FeastError",
            "`rider_id`",
        ),
        (
            "get-online-features",
            {"entities": {"rider_id": ["x"]}, "features": ["rides:fare"]},
            400,
            "FeastError",
            "`x`",
        ),
        ("get-online-features", {"entities": {"rider_id": [1]}}, 400, "FeastError", "view:feature"),
        (
            "get-online-features",
            {"entities": {"rider_id": [1]}, "features": ["rides:fare", "riders:fare"]},
            400,
            "FeastError",
            "full_feature_names",
        ),
        ("push", {"push_source_name": "no", "df": {}}, 404, "FeatureViewNotFound", "`no`"),
        ("push", {"push_source_name": "rides", "df": {}, "to": "moon"}, 400, "FeastError", "`moon`"),
        (
            "push",
            {"push_source_name": "rides", "df": {"rider_id": [1]}},
            400,
            "FeastError",
            "event_timestamp",
        ),
        (
            "push",
            {"push_source_name": "rides", "df": {"rider_id": [1], "fare": [-1], "event_timestamp": at}},
            400,
            "FeastError",
            "1 of 1 rows were rejected",
        ),
        (
            "push",
            {"push_source_name": "rides", "df": {"rider_id": [1], "fares": [1], "event_timestamp": at}},
            400,
            "FeastError",
            "`fares`",
        ),
        ("materialize", {"start_ts": None, "end_ts": None}, 501, "FeastError", "nothing to materialize"),
        (
            "materialize-incremental?async=true",
            {"end_ts": "2026-03-01"},
            501,
            "FeastError",
            "docs/integrations/feast.md",
        ),
        ("search", {"features": [], "top_k": 1}, 501, "FeastError", "vector search"),
    ]:
        status, detail = post_error(rides, path, request)
        assert (status, detail["class"].startswith(kind)) == (code, True), detail
        assert reason in detail["message"], detail


def test_the_probe_responds(rides: covey.Client) -> None:
    assert rides.node
    with urllib.request.urlopen(f"http://{rides.node.endpoint}/health", timeout=30) as response:
        assert response.status == 200
