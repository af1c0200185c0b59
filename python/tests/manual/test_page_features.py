"""The catalog pages: search, streams, services, features and rules. Numbers are checked with pandas."""

from __future__ import annotations

from collections.abc import Iterator
from dataclasses import replace
from pathlib import Path
from typing import Any
from urllib.parse import quote

import numpy as np
import pandas as pd
import pytest
from support.browser import Browser, assert_displays, call_api, needs_chromium
from support.launcher import Node, cli, enable_auth, running, wait_until

import covey

pytestmark = needs_chromium

# A name that is long, and special in HTML, URLs, SQL and tables.
ODD = '#1 <img src=x> "fee"/50%? ' + "very_long_" * 8
COUNT, MEAN = "cards__count_1d", "cards__amount_mean_7d"
EMAIL = covey.Column("email", "string", pii=True)
ID, AMOUNT = covey.Column("payment_id", "int64", nullable=False), covey.Column("amount", "float64")
SERVICE = covey.FeatureService(
    name="risk",
    views=[covey.Selection("cards", ["count_1d", "amount_mean_7d"])],
    request={"amount": "float64"},
    transformations={"ratio": f"amount / {MEAN}"},
)
DEPLOYMENT = covey.Deployment(
    name="checkout",
    model="fraud",
    alias="live",
    rules_service="checks",
    outputs=[
        covey.Output(
            "reasons", rules={"VELOCITY": f"{COUNT} > 5", "RECORD": "amount > cards__amount_max_7d"}
        ),
        covey.Output("decision", "case when prediction > 0.5 then 'ratio' else 'accept' end"),
    ],
)


def payments(rows: int = 300) -> pd.DataFrame:
    """Events in ascending order of time."""
    random = np.random.default_rng(7)
    cards, amounts = random.zipf(1.5, rows) % 12, random.lognormal(3, 0.7, rows).round(2)
    minutes = np.sort(random.choice(20 * 1440, rows, replace=False))
    return pd.DataFrame(
        {
            "payment_id": range(rows),
            "event_time": pd.Timestamp("2026-01-01", tz="UTC") + pd.to_timedelta(minutes, unit="min"),
            "card": [f"c{it}" for it in cards],
            "email": [f"secret{it}@example.com" for it in cards],
            "amount": amounts,
            "fraud": amounts > random.normal(60, 20, rows),
            ODD: random.integers(0, 3, rows),
        }
    )


EVENTS = payments()


def window(function: str, days: int) -> pd.Series[float]:
    """An aggregate of the card's earlier amounts, for each event."""
    values = []
    for card, time in zip(EVENTS["card"], EVENTS["event_time"], strict=True):
        start = (time - pd.Timedelta(days=days)).floor("h")
        inside = (EVENTS["card"] == card) & EVENTS["event_time"].between(start, time, inclusive="left")
        values.append(EVENTS["amount"][inside].agg(function))
    return pd.Series(values, dtype=float)


def populate(client: covey.Client) -> None:
    stream = covey.FeatureView(
        name="payments",
        entity="payment",
        stream="payments",
        event_key=["payment_id"],
        description="Authorizations from the checkout.",
        tags=["finance"],
        columns=[
            covey.Column("card", "string"),
            EMAIL,
            AMOUNT,
            covey.Column("fraud", "bool"),
            covey.Column(ODD, "int64"),
        ],
    )
    aggregates = [
        covey.Aggregate("*", "count", "1d"),
        covey.Aggregate("amount", "mean", "7d"),
        covey.Aggregate("amount", "max", "7d"),
        covey.Aggregate("amount", "quantile", "36h", quantile=0.995, offset="1d", where="amount > 5"),
        covey.Aggregate("email", "last_n", "lifetime", count=2),
    ]
    client.apply(
        covey.Entity(name="payment", join_keys={"payment_id": "int64"}),
        covey.Entity(name="card", join_keys={"card": "string"}),
        covey.Entity(name="mailbox", join_keys={"email": "string"}),
        stream,
        replace(
            stream,
            name="cards",
            entity="card",
            description="",
            tags=[],
            columns=[ID, AMOUNT, EMAIL],
            aggregates=aggregates,
        ),
        covey.FeatureView(
            name="mailboxes", entity="mailbox", stream="signups", columns=[covey.Column("age", "int64")]
        ),
        SERVICE,
        covey.FeatureService(name="checks", views=[covey.Selection("cards", ["amount_max_7d"])]),
        covey.FeatureService(
            name="contact",
            views=[covey.Selection("cards", ["email", "count_1d"]), covey.Selection("mailboxes")],
            request={"device": "string"},
            transformations={"shouted": "upper(cards__email)"},
        ),
    )
    client.push("payments", EVENTS)
    spine = covey.Spine(view="payments", since="2026-01-01", until="2026-02-01")
    client.apply(covey.Dataset(name="history", service="risk", spine=spine, label="fraud"))
    client.train(
        "history", algorithm="logistic_regression", model="fraud", alias="live", job="fit", progress=False
    )
    client.apply(DEPLOYMENT)


class Page(Browser):
    """The web UI of one node."""

    def __init__(self, directory: Path, endpoint: str) -> None:
        super().__init__(directory)
        self.address = f"http://{endpoint}/"

    def visit(self, route: str, expected_text: str = "Used by") -> str:
        return self.open(f"{self.address}#/{route}", expected_text)

    def links(self, title: str) -> list[str]:
        """The texts of a card's links."""
        texts = "[...each.querySelectorAll('a')].map((it) => it.textContent)"
        return list(
            dict(self.map_elements(".card", f"[each.querySelector('h2').textContent, {texts}]"))[title]
        )

    def search(self, words: str) -> list[str]:
        """The kind and name of each result."""
        self.visit(f"search?q={quote(words)}", f"“{words}”")
        return self.map_elements(
            ".results li", "`${each.firstChild.textContent} ${each.querySelector('a').textContent}`"
        )


@pytest.fixture(scope="module")
def node(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Node]:
    with running(tmp_path_factory.mktemp("catalog") / "node") as node:
        yield node


@pytest.fixture(scope="module")
def client(node: Node) -> Iterator[covey.Client]:
    with node.connect() as client:
        populate(client)
        yield client


@pytest.fixture(scope="module")
def page(node: Node, client: covey.Client, tmp_path_factory: pytest.TempPathFactory) -> Iterator[Page]:  # noqa: ARG001 (it populates the node)
    page = Page(tmp_path_factory.mktemp("browser"), node.endpoint)
    yield page
    page.close()
    assert not page.errors


def summary(values: pd.Series[Any]) -> dict[str, float]:
    return {"min": values.min(), "mean": values.mean(), "max": values.max(), "missing": values.isna().mean()}


def test_a_stream_shows_its_events_and_users(page: Page) -> None:
    page.visit("streams", "signups")
    assert {name: row["views"] for name, row in page.table("Streams").items()} == {
        "payments": "cards",
        "signups": "mailboxes",
    }
    page.follow("payments")
    assert_displays(page.tiles(), {"Events": len(EVENTS), "Derived views": 1})
    assert_displays(page.table("Columns")["amount"], summary(EVENTS["amount"]))
    shown = [[row["email"], float(row["amount"]), int(row[ODD])] for row in page.rows("Preview")]
    assert shown == EVENTS[["email", "amount", ODD]][:-11:-1].to_numpy().tolist()
    assert page.links("Used by") == ["cards", "checks", "contact", "risk", "history@1", "fraud@1", "checkout"]
    page.follow(ODD)
    assert_displays(page.tiles(), {"Mean": EVENTS[ODD].mean(), "Distinct values": 3})
    assert not page.map_elements("#content img", "1")
    page.visit("streams/signups")
    assert "No events yet" in page.follow("mailboxes")


def test_distributions_cover_all_events_and_not_only_the_latest_rows(page: Page) -> None:
    page.visit("features/cards")
    assert_displays(page.tiles(), {"Events": len(EVENTS), "Entities": EVENTS["card"].nunique()})
    assert_displays(page.table("Columns")["amount"], summary(EVENTS["amount"]))
    rows = page.table("Window aggregates")
    assert_displays(rows["amount_max_7d"], summary(window("max", 7)))
    # A type is known only if the web UI and the server agree on the aggregate's name.
    assert [row["type"] for row in rows.values()] == ["int64", "float64", "float64", "float64", "list"]
    assert "count(*) over 1d by card" in page.follow("count_1d")
    counts = window("count", 1)
    assert_displays(
        page.tiles(), {"Mean": counts.mean(), "Median": counts.median(), "Distinct values": counts.nunique()}
    )
    heights = np.array(page.map_elements(".plot rect", "each.height.baseVal.value"))
    assert heights / heights.sum() * len(counts) == pytest.approx(
        list(counts.value_counts().sort_index()), abs=0.5
    )


def test_a_service_is_computed_as_of_each_event(page: Page) -> None:
    ratios = EVENTS["amount"] / window("mean", 7)
    page.visit("services/risk", "over 300 events")
    assert list(page.table("Features")) == [COUNT, MEAN, "amount", "ratio"]
    assert_displays(page.table("Features")["ratio"], summary(ratios))
    page.follow("ratio")
    shown = [float(row["ratio"].replace("null", "nan")) for row in page.rows("Preview")]
    assert shown == pytest.approx(list(ratios[:-11:-1]), abs=1e-4, nan_ok=True)
    page.visit("services/contact")
    assert page.table("Features")["device"]["values"] == "inputs not in these events"
    assert "No events yet" in page.choose("events", "mailboxes")


def test_a_large_view_is_counted_exactly_and_sampled(page: Page, client: covey.Client) -> None:
    client.apply(covey.FeatureView(name="large", entity="card", columns=[AMOUNT]))
    times = pd.date_range("2026-01-01", periods=12_000, freq="s", tz="UTC")
    client.push("large", pd.DataFrame({"card": "c1", "amount": np.arange(12_000.0), "event_time": times}))
    page.visit("features/large/amount", "over a sample of 10,000 of 12,000 events")
    assert float(page.tiles()["Mean"].replace(",", "")) == pytest.approx(6000, abs=60)
    assert page.rows("Preview")[0]["amount"] == "11999"


def test_events_whose_windows_have_expired_are_left_out(page: Page, client: covey.Client) -> None:
    total = covey.Aggregate("amount", "sum", "5d")
    client.apply(
        covey.FeatureView(
            name="recent", entity="card", columns=[AMOUNT], aggregates=[total], ttl="1d", retention="10d"
        )
    )
    times = pd.Timestamp.now(tz="UTC") - pd.to_timedelta([7, 3, 1], unit="D")
    client.push("recent", pd.DataFrame({"card": "c1", "amount": [1.0, 2.0, 4.0], "event_time": times}))
    page.visit("features/recent/amount_sum_5d", "over 3 events, except 1 whose history has expired")
    assert [row["amount_sum_5d"] for row in page.rows("Preview")] == ["2", "1", "expired"]


def test_the_users_of_a_feature_include_rules_and_pinned_revisions(page: Page, client: covey.Client) -> None:
    trained = ["history@1", "fraud@1", "checkout"]
    for feature, users in {
        "amount_mean_7d": ["risk", *trained],
        "amount_max_7d": ["checks", "checkout"],
        "email_last2_lifetime": [],
    }.items():
        page.visit(f"features/cards/{feature}")
        assert page.links("Used by") == users
    client.apply(replace(SERVICE, views=[covey.Selection("cards", ["amount_mean_7d"])]))
    page.visit("features/cards/count_1d")
    assert page.links("Used by") == ["contact", *trained]
    assert "possibly, in an earlier revision\nfraud@1" in page.visit("features/cards/amount_max_7d")
    client.apply(SERVICE)


def test_a_deployment_links_its_rules_to_their_features(page: Page) -> None:
    page.visit("deployments/checkout", "Rules")
    assert [list(row.values()) for row in page.rows("Rules")] == [
        ["reasons", "VELOCITY", f"{COUNT} > 5"],
        ["reasons", "RECORD", "amount > cards__amount_max_7d"],
        ["decision", "\N{EN DASH}", DEPLOYMENT.outputs[1].expression],
    ]
    assert page.links("Rules") == [COUNT, "amount", "cards__amount_max_7d", "checks", "risk"]
    assert "A stored feature of checks" in page.follow("cards__amount_max_7d")


def test_a_deployment_shows_its_retrieval(page: Page, client: covey.Client) -> None:
    taste = covey.Column("taste", "vector(2)")
    nearest = covey.Nearest(view="tastes", column="taste", query="wish", count=30, filter="amount < 9")
    retrieval = covey.Retrieval(
        item="card", sources=[nearest, "liked"], filter=f"{COUNT} > 0", exclude=["seen"]
    )
    client.apply(
        covey.FeatureView(name="tastes", entity="card", columns=[taste, AMOUNT]),
        covey.FeatureService(
            name="wishes", request={"wish": "vector(2)", "liked": "list(string)", "seen": "list(string)"}
        ),
    )
    client.apply(replace(DEPLOYMENT, name="offers", outputs=[], rules_service="wishes", retrieval=retrieval))
    page.visit("deployments/offers", "Retrieval")
    assert [row["rule"] for row in page.rows("Retrieval")] == [
        "the 30 nearest to wish in tastes.taste where amount < 9",
        "the items in liked",
        f"{COUNT} > 0",
        "seen",
    ]
    page.follow("tastes.taste")
    assert page.links("Used by") == ["offers"]


def test_one_search_finds_all_kinds_of_objects(page: Page) -> None:
    call_api(page.address, "Tracking/CreateRun", {"name": "Ann's baseline"})
    page.visit("services", "contact")
    for key in "/velocity":
        page.call("Input.dispatchKeyEvent", type="keyDown", key=key, text=key)
    page.wait_for("1 result for “velocity”")
    for _ in range(2):
        page.call("Input.dispatchKeyEvent", type="keyDown", key="Enter", text="\r", windowsVirtualKeyCode=13)
    page.wait_for("Replicas")
    found = page.search("FRAUD")
    assert found[:2] == ["model fraud", "feature fraud"]
    assert {"deployment checkout", "dataset history", "job fit"} < set(found)
    assert page.search("finance authorizations") == ["stream payments"]
    assert page.search("max(amount) checks") == ["feature cards__amount_max_7d"]
    assert page.search("ann's") == ["run Ann's baseline"]
    assert page.search("<img") == [f"feature {ODD}"]
    assert page.search("[\\") == []
    assert not page.map_elements(".failure", "each.textContent")


def test_long_names_fit_a_phone(page: Page) -> None:
    page.call("Emulation.setDeviceMetricsOverride", width=375, height=700, deviceScaleFactor=1, mobile=False)
    for route in ("streams/payments", f"streams/payments/{quote(ODD, safe='')}", f"search?q={quote(ODD)}"):
        page.visit(route, "very_long")
        assert page.run("document.documentElement.scrollWidth") <= 375, route
    page.call("Emulation.clearDeviceMetricsOverride")


def test_traffic_survives_restarts_but_not_the_deployment(page: Page, node: Node) -> None:
    def predict(requests: int) -> None:
        with node.connect() as client:
            for _ in range(requests):
                client.predict("checkout", {"card": ["c1", "c2"], "amount": [5.0, 9.0]})

    def check(requests: int) -> None:
        page.open("about:blank", "")
        page.visit("deployments/checkout", "Traffic by version")
        assert_displays(page.tiles(), {"Requests": requests})
        assert_displays(page.legend("Requests per hour"), {"requests": requests})
        assert page.map_elements(".shares small", "each.textContent") == [str(2 * requests)]

    predict(5)
    node.restart()
    saved = node.directory / "traffic"
    predict(2)
    check(7)
    # The protobuf encoding of 14 rows for version 1.
    wait_until(lambda: b"\x08\x01\x10\x0e" in saved.read_bytes())
    node.kill()
    node.restart()
    check(7)
    assert b"checkout" not in saved.read_bytes()
    with node.connect() as client:
        size = saved.stat().st_size
        call_api(page.address, "Serving/RemoveDeployment", {"name": "checkout"})
        wait_until(lambda: saved.stat().st_size < size)
        client.apply(DEPLOYMENT)
    predict(1)
    check(1)


def test_previews_and_search_honor_masking_permissions_and_projects(page: Page, node: Node) -> None:
    with node.connect() as client, covey.connect(node.endpoint, project="shop") as shop:
        client.apply(covey.Project(name="shop"))
        shop.apply(
            covey.Entity(name="card", join_keys={"card": "string"}),
            covey.FeatureView(name="cards", entity="card", columns=[AMOUNT]),
            covey.FeatureService(name="basket", views=[covey.Selection("cards")]),
        )
        shop.push("cards", EVENTS[["amount", "event_time"]][:2].assign(card="own"))
    member = cli(node.endpoint, "token", "create", "member", "--role=scientist", "--project=shop")["token"]
    tokens = enable_auth(node.endpoint, scientist="scientist", viewer="viewer")
    page.sign_in(tokens["root"], "Replicas")
    assert "SECRET" in page.visit("services/contact")
    page.visit("services/shop.basket/cards__amount")
    assert_displays(page.tiles(), {"Mean": EVENTS["amount"][0], "Missing": 0.5})

    page.sign_in(tokens["scientist"], "Used by")
    for route, masked in {
        "streams/payments": {"email"},
        "features/cards": {"email", "email_last2_lifetime"},
        "services/contact": {"email", "cards__email", "mailboxes__age", "shouted"},
    }.items():
        page.visit(route)
        assert "secret" not in page.run("document.body.innerHTML").lower()
        assert {name for name, value in page.rows("Preview")[0].items() if value == "masked"} == masked

    assert "upper(cards__email)" in page.sign_in(tokens["viewer"], "Preview\nYour role does not allow")
    assert page.search("basket service") == ["service shop.basket", "feature cards__amount"]

    page.sign_in(member, "Results")
    assert page.search("payments") == []
    page.visit("features/cards")
    assert [row["card"] for row in page.rows("Preview")] == ["own", "own"]
    assert page.links("Used by") == ["basket"]
