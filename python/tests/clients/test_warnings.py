"""Valid input that is probably a mistake raises a warning."""

from __future__ import annotations

import pytest

import covey


def test_padded_keys_are_stored_as_given_with_a_warning(client: covey.Client) -> None:
    client.apply(
        covey.Entity(name="padded", join_keys={"code": "string"}),
        covey.FeatureView(name="padded", entity="padded", columns=[covey.Column("balance", "int64")]),
        covey.FeatureService(name="padded", views=[covey.Selection("padded")]),
    )
    rows = {"code": ["EF6789", "AB12  ", "CD345 "], "balance": [1, 2, 3]}
    with pytest.warns(UserWarning, match=r"`code` has leading or trailing .*rows: 2, the first is row 1"):
        assert client.push("padded", rows, event_time="2024-03-01").accepted == 3
    result = client.features("padded", {"code": ["AB12  ", "AB12"]})
    assert result["padded__balance"].to_pylist() == [2, None]


def test_each_all_null_feature_is_reported_with_its_cause(client: covey.Client) -> None:
    types = {"debt": "float64", "failed": "bool", "months": "int64", "fee": "float64"}
    columns = [covey.Column(name, kind, nullable=True) for name, kind in types.items()]
    lists = [covey.Column(name, "list(string)", nullable=True) for name in ("empty", "absent")]
    client.apply(
        covey.Entity(name="credit", join_keys={"credit": "int64"}),
        covey.FeatureView(name="credits", entity="credit", columns=columns),
        covey.FeatureView(name="flags", entity="credit", columns=lists),
        covey.FeatureService(
            name="credits",
            views=[covey.Selection("credits", features=["debt"]), covey.Selection("flags")],
            request={"months": "int64", "fee": "float64"},
            transformations={"doubled": "fee * 2"},
        ),
    )
    rows = [{"credit": each, "debt": each, "failed": each > 70, "months": each % 3} for each in range(100)]
    client.push("credits", rows, event_time="2024-01-10")
    client.push("flags", [{"credit": 1, "empty": []}], event_time="2024-01-01")
    spine = covey.Spine(view="credits", since="2024-01-01", until="2024-02-01")
    with pytest.warns(UserWarning, match="null in every example") as caught:
        client.apply(covey.Dataset(name="credits", service="credits", spine=spine, label="failed"))
    causes = {
        "credits__debt": "view `credits` is also the spine",
        "flags__absent": "view `flags` has no value",
        "fee": "request features come from the spine",
        "doubled": "the transformation returned only nulls",
    }
    messages = [str(each.message) for each in caught]
    assert len(messages) == len(causes), messages
    for feature, cause in causes.items():
        assert any(f"feature `{feature}` is null" in each and cause in each for each in messages), messages

    exclude = ["flags__empty", "flags__absent", "fee", "doubled"]
    with pytest.warns(UserWarning, match="`credits__debt` is null .* also the spine"):
        client.train("credits", algorithm="logistic_regression", model="credits", exclude=exclude)


def test_a_repeated_tied_row_is_not_advised_to_be_pushed_again(client: covey.Client) -> None:
    client.apply(
        covey.Entity(name="tied", join_keys={"till": "string"}),
        covey.FeatureView(name="tied", entity="tied", columns=[covey.Column("amount", "int64")]),
    )
    client.push("tied", {"till": ["a", "a"], "amount": [1, 2]}, event_time="2024-03-01")
    # A large push can split tied rows in the same way.
    with pytest.warns(UserWarning, match="harmless for distinct events") as caught:
        client.push("tied", {"till": ["a"], "amount": [1]}, event_time="2024-03-01")
    assert "push them" not in str(caught[0].message)
