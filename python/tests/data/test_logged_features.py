"""A training set from the prediction log identifies features by definition, so no column mixes two."""

from __future__ import annotations

import random
import warnings
from dataclasses import dataclass, replace
from datetime import datetime, timedelta, timezone
from typing import Any, Literal

import pytest
from support.launcher import cli, run

import covey

START = datetime.now(timezone.utc).replace(hour=0, minute=0, second=0, microsecond=0) - timedelta(days=60)
CARD = covey.Entity(name="card", join_keys={"card_id": "string"})
# One row per day and card, as (card, day, amount).
ROWS = [(card, day, float((day * 7 + len(card) * 3) % 11)) for card in ("a", "bb") for day in range(40)]


def noon(day: int) -> datetime:
    return START + timedelta(days=day, hours=12)


@dataclass(frozen=True)
class Definitions:
    """The definitions at one point of a history, with a reference for their values."""

    name: str
    service: str
    column: str = "amount"
    renamed_from: str | None = None
    function: Literal["sum", "max"] = "sum"
    factor: int = 1

    def apply(self, client: covey.Client) -> None:
        view = covey.FeatureView(
            name=self.name,
            entity="card",
            columns=[covey.Column(self.column, "float64", renamed_from=self.renamed_from)],
            aggregates=[covey.Aggregate(self.column, self.function, "lifetime", name="spend")],
        )
        service = covey.FeatureService(
            name=self.service,
            views=[covey.Selection(self.name)],
            request={"price": "float64"},
            transformations={"size": f"price * {self.factor} + {self.name}__spend"},
        )
        client.apply(CARD, view, service, atomic=True)

    def features(self, card: str, day: int) -> dict[str, tuple[object, float]]:
        """For each feature, what identifies its definition and its value after the row of this day."""
        amounts = [amount for key, number, amount in ROWS if key == card and number <= day]
        spend = sum(amounts) if self.function == "sum" else max(amounts)
        return {
            f"{self.name}__{self.column}": ("column", amounts[-1]),
            f"{self.name}__spend": (self.function, spend),
            "size": ((self.function, self.factor), day * self.factor + spend),
        }


def request(card: str, day: int) -> dict[str, Any]:
    return {"card_id": card, "price": float(day), "event_time": noon(day) + timedelta(hours=1)}


def serve(client: covey.Client, definitions: Definitions, days: range) -> None:
    """Deploys a version with these definitions, which predicts once for each card and day."""
    name, rows = definitions.name, [request(card, day) for day in days for card in ("a", "bb")]
    client.build_dataset(
        name, [row | {"y": row["price"]} for row in rows], service=definitions.service, label="y"
    )
    client.train(name, algorithm="linear_regression", model=name, alias="live")
    client.apply(covey.Deployment(name=name, model=name, alias="live", log_predictions=True))
    client.predict(name, rows, ids=[f"{row['card_id']}{row['price']}" for row in rows])


def examples(
    client: covey.Client, name: str, service: str, *, recompute: bool = False
) -> tuple[list[dict[str, Any]], str]:
    """The examples from a deployment's log, and the warnings of their build."""
    flags = ["--recompute"] if recompute else []
    built = run(
        "dataset", "build", f"{name}_log", "--service", service, "--spine-deployment", name, *flags, on=client
    )
    return client.dataset(f"{name}_log").to_pylist(), built.stderr


@pytest.mark.filterwarnings("ignore::UserWarning")
@pytest.mark.parametrize("seed", range(3))
def test_a_column_has_the_values_of_one_definition_whatever_has_changed(
    client: covey.Client, seed: int
) -> None:
    draw, current = random.Random(seed), Definitions(f"v{seed}", f"v{seed}_0")  # noqa: S311
    current.apply(client)
    client.push(
        current.name, [{"card_id": card, "amount": it, "event_time": noon(day)} for card, day, it in ROWS]
    )
    changes, history = ["rename", "function", "factor", "service", "factor", "function"], []
    draw.shuffle(changes)
    for step, change in enumerate(changes):
        serve(client, current, range(3 * step, 3 * step + 3))
        history.append(current)
        current = {
            "rename": replace(current, column="paid", renamed_from="amount"),
            "function": replace(current, function="max" if current.function == "sum" else "sum"),
            "factor": replace(current, factor=101 - current.factor),
            "service": replace(current, service=f"{current.name}_{step + 1}", factor=101 - current.factor),
        }[change]
        current.apply(client)
        for recompute in (False, True):
            rows, warned = examples(client, current.name, current.service, recompute=recompute)
            assert len(rows) == 6 * len(history)
            nulls = set()
            for row in rows:
                card, day = row["card_id"], int(row["price"])
                served = [identity for identity, _ in history[day // 3].features(card, day).values()]
                for name, (identity, value) in current.features(card, day).items():
                    assert row[name] == (value if recompute or identity in served else None), (
                        changes,
                        step,
                        row,
                    )
                    nulls |= {name} if row[name] is None else set()
            assert {
                name
                for name in current.features("a", 0)
                if f"`{name}`" in warned and "another definition" in warned
            } == nulls
    cli(client, "dataset", "verify", f"{current.name}_log")


@pytest.mark.filterwarnings("ignore::UserWarning")
def test_logged_values_win_over_later_rows_and_unknown_inputs_give_null(client: covey.Client) -> None:
    first = Definitions("kept", "kept")
    first.apply(client)
    client.push("kept", [{"card_id": card, "amount": it, "event_time": noon(day)} for card, day, it in ROWS])
    serve(client, first, range(5, 8))
    client.push("kept", [{"card_id": "a", "amount": 1000.0, "event_time": START}])
    shop = covey.Entity(name="shop", join_keys={"shop_id": "string"})
    homes = covey.FeatureView(name="homes", entity="card", columns=[covey.Column("shop", "string")])
    shops = covey.FeatureView(name="shops", entity="shop", columns=[covey.Column("rating", "float64")])
    selections = [
        covey.Selection("kept", ["spend"]),
        covey.Selection("homes"),
        covey.Selection("shops", role="home", keys={"shop_id": "homes__shop"}),
        covey.Selection("shops"),
    ]
    transformations = {
        "double": "kept__spend * 2",
        "tipped": "price + coalesce(tip, 0)",
        "rated": "coalesce(shops__rating, 0)",
    }
    request_features = {"price": "float64", "tip": "float64"}
    client.apply(
        shop,
        homes,
        shops,
        covey.FeatureService(
            name="wider", views=selections, request=request_features, transformations=transformations
        ),
    )
    client.push("homes", [{"card_id": "a", "shop": "s"}], event_time=START)
    client.push(
        "shops",
        [
            {"shop_id": "s", "rating": 1.0, "event_time": START},
            {"shop_id": "s", "rating": 2.0, "event_time": noon(7)},
        ],
    )

    rows, warned = examples(client, "kept", "wider", recompute=True)
    assert len(rows) == 6
    for row in rows:
        card, day = row["card_id"], int(row["price"])
        _, spend = first.features(card, day)["kept__spend"]
        assert (row["kept__spend"], row["double"]) == (spend, 2 * spend)
        assert row["home__shops__rating"] == (None if card == "bb" else 2 if day == 7 else 1)
        assert [row[name] for name in ("shops__rating", "tip", "tipped", "rated")] == [None] * 4
    assert "`shops__rating`, `tip`, `tipped`, `rated` are null in examples whose request lacked" in warned
    assert "`homes__shop`" in examples(client, "kept", "wider")[1].partition("did not log a value")[0]
    assert not [name for name in client.prediction_log("kept").columns if "fingerprint" in name]


@pytest.mark.filterwarnings("ignore::UserWarning")
def test_a_recreated_view_is_another_definition(client: covey.Client) -> None:
    definitions = Definitions("again", "again")
    definitions.apply(client)
    client.push("again", [{"card_id": card, "amount": it, "event_time": noon(day)} for card, day, it in ROWS])
    serve(client, definitions, range(3))
    client.apply(covey.FeatureService(name="plain", request={"price": "float64"}))
    client.build_dataset(
        "plain", {"price": [1.0, 2.0], "y": [1.0, 2.0], "event_time": START}, service="plain", label="y"
    )
    client.train("plain", algorithm="linear_regression", model="plain", alias="live")
    client.prediction_log("again", flush=True)
    client.apply(covey.Deployment(name="again", model="plain", alias="live", log_predictions=True))
    # A deployment keeps its previous version for a rollback.
    client.train("plain", algorithm="linear_regression", model="plain", alias="live")
    client.apply(covey.Deployment(name="again", model="plain", version=1, log_predictions=True))
    cli(client, "feature", "service", "remove", "again")
    for kind in ("model", "dataset", "view"):
        cli(client, "delete", kind, "again")
    definitions.apply(client)
    client.push("again", [{"card_id": "a", "amount": 500.0, "event_time": START}])
    assert {row["again__spend"] for row in examples(client, "again", "again")[0]} == {None}
    assert {
        row["again__spend"]
        for row in examples(client, "again", "again", recompute=True)[0]
        if row["card_id"] == "a"
    } == {500}


def test_a_rule_that_keeps_an_earlier_definition_is_reported(client: covey.Client) -> None:
    first = Definitions("ruled", "ruled")
    first.apply(client)
    client.push("ruled", [{"card_id": card, "amount": it, "event_time": noon(day)} for card, day, it in ROWS])
    serve(client, first, range(3))

    def deployment(condition: str) -> covey.Deployment:
        return covey.Deployment(
            name="ruled", model="ruled", alias="live", outputs=[covey.Output("flag", condition)]
        )

    with warnings.catch_warnings(record=True) as caught:
        warnings.simplefilter("always")
        client.apply(deployment("ruled__spend > 10"))
        renamed = replace(first, column="paid", renamed_from="amount")
        renamed.apply(client)
        client.apply(deployment("ruled__spend > 10"))
    assert not [it for it in caught if "earlier definition, because" in str(it.message)]
    replace(renamed, function="max").apply(client)
    with pytest.warns(UserWarning, match="`ruled__spend` is read with its earlier definition"):
        client.apply(deployment("ruled__spend > 10"))
    with pytest.raises(
        covey.InvalidError, match=r"`ruled__paid` is not in the revision .* version 1 of model `ruled`"
    ):
        client.apply(deployment("ruled__paid > 10"))
