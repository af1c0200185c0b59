"""Erasure follows recorded lineage, can be planned, reports what remains, and can rewrite training sets."""

from __future__ import annotations

import io
import re
from collections.abc import Iterator, Sequence
from contextlib import suppress
from dataclasses import replace
from pathlib import Path

import grpc
import pandas as pd
import pyarrow as pa
import pyarrow.parquet as pq
import pytest
from sklearn.linear_model import LinearRegression
from support.callers import Caller
from support.launcher import cli, enable_auth, wait_until

import covey
from covey import Column, Selection
from covey.governance.erasure import RewrittenDataset
from covey.values import columns
from covey.wire import features_pb2 as features

DAY = pd.Timestamp("2025-01-02", tz="UTC")
NUMBERS = range(300)
CARD = covey.Entity(name="card", join_keys={"card_id": "string"})
CARDS = covey.FeatureView(
    name="cards", entity="card", columns=[Column("account_id", "string"), Column("amount", "float64", min=0)]
)
DEFINITIONS: list[covey.Definition] = [
    CARD,
    covey.Entity(name="account", join_keys={"account_id": "string"}),
    covey.Entity(name="payment", join_keys={"payment_id": "int64"}),
    CARDS,
    covey.FeatureView(name="accounts", entity="account", columns=[Column("credit", "float64")]),
    covey.FeatureView(
        name="payments", entity="payment", columns=[Column("card_id", "string"), Column("bad", "bool")]
    ),
    covey.FeatureService(name="risk", views=[Selection("cards", ["amount"])]),
    covey.FeatureService(
        name="chained",
        views=[
            Selection("cards", ["account_id"]),
            Selection("accounts", keys={"account_id": "cards__account_id"}),
        ],
    ),
]


def cards(numbers: Sequence[int]) -> list[str]:
    return [f"c{number}" for number in numbers]


def examples(numbers: Sequence[int], key: str = "card_id") -> pd.DataFrame:
    return pd.DataFrame({key: cards(numbers), "event_time": DAY, "bad": [each % 2 == 0 for each in numbers]})


def mentions(lines: list[str], text: str) -> bool:
    return any(text in line for line in lines)


def fill_cards(client: covey.Client) -> None:
    accounts = [f"a{number}" for number in NUMBERS]
    rows = {"card_id": cards(NUMBERS), "account_id": accounts, "amount": [float(each) for each in NUMBERS]}
    client.push("cards", rows, event_time="2025-01-01")


@pytest.fixture(scope="module")
def directory(tmp_path_factory: pytest.TempPathFactory) -> Path:
    return tmp_path_factory.mktemp("erasure") / "node"


@pytest.fixture(scope="module")
def node(directory: Path) -> Iterator[covey.Client]:
    """Each test uses cards of its own."""
    with covey.start(directory, timeout=60) as client:
        client.apply(*DEFINITIONS)
        fill_cards(client)
        accounts = {"account_id": [f"a{number}" for number in NUMBERS], "credit": [1.0] * len(NUMBERS)}
        client.push("accounts", accounts, event_time="2025-01-01")
        inputs = pd.DataFrame({"accounts__credit": [0.0, 1.0, 2.0]})
        model = LinearRegression().fit(inputs, inputs["accounts__credit"])
        client.log_model(model, name="limit", service="chained", example=inputs)
        client.apply(covey.Deployment(name="live", model="limit", version=1, log_predictions=True))
        yield client


def test_a_removed_service_is_followed_and_the_key_of_another_entity_is_not(node: covey.Client) -> None:
    node.apply(
        covey.FeatureService(
            name="trades", views=[Selection("cards", ["amount"], role="buyer", keys={"card_id": "buyer_id"})]
        ),
        covey.FeatureService(name="misnamed", views=[Selection("accounts", keys={"account_id": "card_id"})]),
    )
    node.build_dataset("trades", examples([1, 2], "buyer_id"), service="trades")
    node.build_dataset("misnamed", examples([1, 2]), service="misnamed")
    node.delete("service", "trades")
    report = node.erase({"card_id": ["c1"]})
    assert report.erased == {("rows", "cards"): 1, ("training set", "trades version 1"): 2}
    assert node.dataset("misnamed")["card_id"].to_pylist() == ["c1", "c2"]
    assert mentions(report.left, "rows of view `payments` with column `card_id`")
    assert mentions(report.left, "rebuild of a training set that reads them includes them again")
    assert mentions(report.unsearched, "unreferenced uploads")
    assert mentions(report.unsearched, "model `limit`")


def test_a_dry_run_lists_what_the_erasure_then_changes(node: covey.Client) -> None:
    person, rows = {"card_id": ["c10"]}, examples([10, 11])
    node.build_dataset("planned", rows, service="risk")
    node.predict("live", rows[["card_id"]], ids=["p10", "p11"])
    node.prediction_log("live", flush=True)
    node.label("live", ["p10", "p11"], 1)
    node.predict_all("live", rows[["card_id"]], job="scores")

    planned = node.erase(person, dry_run=True)
    assert planned.erased == {
        ("batch prediction", "scores"): 2,
        ("labels", "live"): 1,
        ("predictions", "live"): 1,
        ("rows", "cards"): 1,
        ("training set", "planned version 1"): 2,
    }
    printed = cli(node, "feature", "erase", "--entity", "card_id=c10", "--dry-run")
    assert (printed["dry_run"], len(printed["erased"]), printed["nodes"]) == (True, 5, [])
    assert node.dataset("planned")["cards__amount"].to_pylist() == [10, 11]
    assert node.features("risk", person)["cards__amount"].to_pylist() == [10]

    assert node.erase(person) == replace(planned, dry_run=False)
    assert mentions(planned.unsearched, "drift distributions, reports and alerts of deployment `live`")
    assert node.erase(person, dry_run=True).erased == {}


def test_a_chained_lookup_leads_to_predictions_receipts_and_batch_results(node: covey.Client) -> None:
    def record(number: int) -> bool:
        event = examples([number]).assign(payment_id=number)
        return node.predict("live", event, record="payments", request_id=f"r{number}").replayed

    assert not record(20)
    assert not record(21)
    node.predict_all("live", {"card_id": ["c20"]}, job="looked-up")
    node.predict_all("live", {"card_id": ["c21"]}, job="unrelated")
    report = node.erase({"account_id": ["a20"]})
    assert report.erased == {
        ("batch prediction", "looked-up"): 1,
        ("predictions", "live"): 1,
        ("receipts", "live"): 1,
        ("rows", "accounts"): 1,
    }
    # A row that once led to the account may be gone.
    assert mentions(report.left, "`unrelated`, which may hold them: it reads them through a chained lookup")
    assert mentions(report.left, "rows of view `cards` with column `account_id`")
    with pytest.raises(covey.StateError, match="erased"):
        record(20)
    assert record(21)


def test_a_composite_key_and_an_unattributed_alias_are_erased(node: covey.Client) -> None:
    node.apply(
        covey.Entity(name="visit", join_keys={"card_id": "string", "shop": "string"}),
        covey.FeatureView(name="visits", entity="visit", columns=[Column("total", "float64")]),
        covey.FeatureService(name="shops", views=[Selection("visits")]),
        covey.FeatureService(
            name="payers", views=[Selection("cards", ["amount"], keys={"card_id": "payer"})]
        ),
    )
    node.build_dataset("shops", examples([30, 31]).assign(shop="s"), service="shops")
    accounts = examples([30, 32], "payer").assign(account_id="a299").drop(columns="bad")
    node.apply(covey.FeatureService(name="credit", views=[Selection("accounts")]))
    node.build_dataset("payers", accounts, service="credit", label="payer")
    assert node.erase({"card_id": ["c30"]}).erased == {
        ("rows", "cards"): 1,
        ("training set", "payers version 1"): 2,
        ("training set", "shops version 1"): 2,
    }


def stored_cards(directory: Path) -> set[str]:
    """The cards in all stored files that consist of one chunk."""
    found: set[str] = set()
    for path in directory.rglob("*"):
        if re.fullmatch("[0-9a-f]{60,64}", path.name) and path.is_file():
            data = b""
            # The node may have deleted the file meanwhile.
            with suppress(FileNotFoundError):
                data = path.read_bytes()
            if data.startswith(b"PAR1") and data.endswith(b"PAR1"):
                table = pq.read_table(io.BytesIO(data))
                found.update(table["card_id"].to_pylist() if "card_id" in table.column_names else [])
    return found


def test_rewritten_versions_keep_their_order_and_lose_only_the_person(
    node: covey.Client, directory: Path
) -> None:
    sampling = covey.NegativeSampling(fraction=0.5)
    node.wait_for_job(
        node.submit_dataset("kept", examples(range(100, 160)), service="risk", label="bad", part_rows=20)
    )
    node.build_dataset(
        "kept", examples(range(100, 180)), service="risk", label="bad", negative_sampling=sampling
    )
    node.build_dataset("kept", examples(range(160, 200)), service="risk", label="bad")
    before = [pa.table(node.dataset("kept", version)).to_pylist() for version in (1, 2, 3)]
    node.train("kept", algorithm="logistic_regression", model="old", dataset_version=1)
    person = {"card_id": ["c102"]}
    assert "c102" in stored_cards(directory)

    planned = node.erase(person, dry_run=True, rewrite_datasets=True)
    report = node.erase(person, rewrite_datasets=True)
    expected = [RewrittenDataset("kept", version, version + 3, int(version < 3)) for version in (1, 2, 3)]
    assert report.rewritten == expected
    assert planned.rewritten == [replace(each, version=None) for each in expected]
    assert planned.erased == report.erased
    assert report.erased["uploaded spine rows", "kept version 1"] == 1
    assert mentions(report.left, "model `old@1`, trained on `kept version 1`, which held these entities")

    for version, rows in zip((4, 5, 6), before, strict=True):
        remaining = [row for row in rows if row["card_id"] != "c102"]
        assert pa.table(node.dataset("kept", version)).to_pylist() == remaining
        verified = cli(node, "dataset", "verify", f"kept@{version}")
        assert (verified["identical"], verified["compared"]) == (True, "rows")
    assert node.dataset("kept").version == 6
    assert cli(node, "dataset", "show", "kept@4")["rewritten_from"] == 1
    with pytest.raises(covey.StateError, match="erased"):
        node.dataset("kept", 1)
    wait_until(lambda: "c102" not in stored_cards(directory))
    node.train("kept", algorithm="logistic_regression", model="new", dataset_version=4)

    repeated = node.erase(person, rewrite_datasets=True)
    assert (repeated.erased, repeated.rewritten) == ({}, [])
    assert mentions(repeated.left, "model `old@1`, trained on `kept version 1`, which was erased earlier")
    assert not mentions(repeated.left, "model `new@1`")


def test_examples_are_found_through_a_column_of_the_spine_view(node: covey.Client) -> None:
    later = DAY + pd.Timedelta("10D")
    node.push("payments", examples([200, 201, 200, 202]).assign(payment_id=range(4), event_time=later))
    spine = covey.Spine(view="payments", since=later, until=later + pd.Timedelta("1D"))
    node.apply(covey.Dataset(name="paid", service="risk", label="bad", spine=spine))
    printed = cli(node, "feature", "erase", "--entity", "card_id=c200", "--rewrite-datasets")
    assert printed["rewritten"] == [{"dataset": "paid", "from_version": 1, "version": 2, "removed_rows": 2}]
    rows = node.dataset("paid")
    assert (rows["payment_id"].to_pylist(), rows["cards__amount"].to_pylist()) == ([1, 3], [201, 202])
    assert cli(node, "dataset", "verify", "paid")["identical"]
    # Nothing remains to be kept.
    report = node.erase({"card_id": ["c201", "c202"]}, rewrite_datasets=True)
    assert (report.erased["training set", "paid version 2"], report.rewritten) == (2, [])


def call_everywhere(caller: Caller, method: str, card: str) -> bytes:
    """Calls a method whose request has only the entities, for all projects."""
    request = features.EraseEntitiesRequest(entities=columns.encode(pa.table({"card_id": [card]})))
    metadata = (("authorization", f"Bearer {caller.token}"), ("covey-project", "*"))
    with grpc.insecure_channel(caller.endpoint) as channel:
        call: grpc.UnaryUnaryMultiCallable[bytes, bytes] = channel.unary_unary(f"/covey.v1.Features/{method}")
        return call(request.SerializeToString(), metadata=metadata)


def erase_everywhere(caller: Caller, card: str) -> set[tuple[str, str]]:
    reply = features.EraseEntitiesReply.FromString(call_everywhere(caller, "EraseEntities", card))
    return {(each.kind, each.name) for each in reply.erased}


def test_an_erasure_stays_in_its_project_and_follows_shared_views(tmp_path: Path) -> None:
    with covey.start(tmp_path / "node", timeout=60) as client:
        assert client.node
        root = Caller(client.node.endpoint, enable_auth(client)["root"])
        for name in ("risk", "ads"):
            root.call("Projects/ApplyProject", project={"name": name})
        owner, reader = (root.create_token(name, "admin", name) for name in ("risk", "ads"))
        with owner.connect() as risk, reader.connect() as ads:
            for team in (risk, ads):
                team.apply(CARD, CARDS, covey.FeatureService(name="own", views=[Selection("cards")]))
                fill_cards(team)
                team.build_dataset("own", examples([1, 2]), service="own")
            owner.call("Projects/ShareView", share={"view": "cards", "projects": ["ads"]})
            ads.apply(covey.FeatureService(name="borrowed", views=[Selection("risk.cards")]))
            ads.build_dataset("borrowed", examples([1, 3]), service="borrowed")

            assert ads.erase({"card_id": ["c3"]}).erased == {("rows", "cards"): 1}
            report = risk.erase({"card_id": ["c1"]})
            assert report.erased == {
                ("rows", "cards"): 1,
                ("training set", "(other projects)"): 2,
                ("training set", "own version 1"): 2,
            }
            assert "borrowed" not in repr(report)
            assert ads.dataset("own")["cards__amount"].to_pylist() == [1, 2]
            assert ads.features("own", {"card_id": ["c1"]})["cards__amount"].to_pylist() == [1]
            with pytest.raises(covey.StateError, match="erased"):
                ads.dataset("borrowed")

        home = replace(root.create_token("home", "admin", "default"), project="*")
        for method in ("PlanErasure", "SuppressPushes", "RemoveSuppressions"):
            home.fails(403, f"Features/{method}")
        call_everywhere(root, "SuppressPushes", "c5")
        with reader.connect() as ads, pytest.warns(Warning, match="suppressed"):
            ads.push(
                "cards", {"card_id": ["c5"], "account_id": ["a5"], "amount": [1.0]}, event_time="2025-01-01"
            )
        removed = call_everywhere(root, "RemoveSuppressions", "c5")
        # One entry for each of `risk`, `ads` and `default`.
        assert features.RemoveSuppressionsReply.FromString(removed).removed == 3
        assert erase_everywhere(root, "c2") == {
            ("rows", "ads.cards"),
            ("rows", "risk.cards"),
            ("training set", "ads.own version 1"),
        }
