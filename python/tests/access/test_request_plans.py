"""Cached plans never outlive a change, and direct reads return the stored values."""

from __future__ import annotations

from collections.abc import Iterator
from dataclasses import dataclass, replace
from pathlib import Path

import grpc
import pyarrow as pa
import pytest
from support.launcher import cli, enable_auth, wait_until
from support.scenarios.recommendations import (
    BUDGET,
    REPUTATION,
    RETRIEVAL,
    SELLER,
    SERVICE,
    deployment,
    load,
    ranked,
    register,
    retrieved,
    score,
)

import covey
from covey import Column, FeatureService, Grant, Role, Selection
from covey.transport import api, retry
from covey.wire import common_pb2 as common
from covey.wire import features_pb2 as features

USER, PAIR = {"user_id": 1}, {"user_id": 1, "item_id": 2}
BEST = ranked(1, retrieved(1))[:10]
GRANTS = [Grant(["read", "describe"], "service", "*"), Grant(["predict", "describe"], "deployment", "*")]
TASTE, LIMIT = Column("taste", "vector(4)"), Column("budget", "float64")
PROFILE = FeatureService(name="profile", views=[Selection("users", ["budget"])])
KEYS = common.Table(columns=[common.TableColumn(name="user_id", values=[common.Value(int64_value=1)])])


def users(taste: Column = TASTE, budget: Column = LIMIT) -> covey.FeatureView:
    lists = [Column(name, "list(int64)") for name in ("seen", "saved")]
    return covey.FeatureView(name="users", entity="user", columns=[taste, budget, *lists])


@dataclass(frozen=True)
class Shop:
    endpoint: str
    tokens: dict[str, str]
    root: covey.Client
    reader: covey.Client
    channel: grpc.Channel

    def read(self, keys: common.Table, *, packed: bool = False) -> features.GetOnlineFeaturesReply:
        request = features.GetOnlineFeaturesRequest(service="profile", entities=keys, packed=packed)
        call: grpc.UnaryUnaryMultiCallable[bytes, bytes] = self.channel.unary_unary(
            api.GET_ONLINE_FEATURES.path
        )
        metadata = (("authorization", f"Bearer {self.tokens['reader']}"),)
        return api.GET_ONLINE_FEATURES.decode(
            call(request.SerializeToString(), timeout=60, metadata=metadata)
        )

    def budgets(self) -> set[float | None]:
        """The first feature of `profile`, from each response format."""
        table, sink = pa.table({"user_id": [1]}), pa.BufferOutputStream()
        with pa.ipc.new_stream(sink, table.schema) as writer:
            writer.write_table(table)
        arrow = self.read(common.Table(arrow=sink.getvalue().to_pybytes())).features.arrow
        value = self.read(KEYS).features.columns[0].values[0]
        return {
            pa.ipc.open_stream(arrow).read_all().column(0)[0].as_py(),
            value.float64_value if value.HasField("float64_value") else None,
            next(iter(self.read(KEYS, packed=True).packed[0].list.float64_list.values), None),
        }

    def check_served(self) -> None:
        """The second round uses the plans of the first."""
        for _ in range(2):
            assert self.budgets() == {BUDGET[1]}
            assert self.reader.predict("plain", PAIR)["prediction"].to_pylist() == [
                pytest.approx(score(1, 2))
            ]
            assert self.reader.recommend("home", USER).items == BEST

    def check_rejected(self, message: str) -> None:
        with pytest.raises(grpc.RpcError, match=message):
            self.budgets()
        with pytest.raises(covey.Error, match=message):
            self.reader.predict("plain", PAIR)
        with pytest.raises(covey.Error, match=message):
            self.reader.recommend("home", USER)


@pytest.fixture
def shop(tmp_path: Path) -> Iterator[Shop]:
    with covey.start(tmp_path / "node", timeout=60) as client:
        assert client.node
        endpoint = client.node.endpoint
        load(client)
        client.apply(PROFILE, deployment("plain", retrieval=None), Role(name="app", grants=GRANTS))
        tokens = enable_auth(client, reader="app")
        with (
            covey.connect(endpoint, token=tokens["root"]) as root,
            covey.connect(endpoint, token=tokens["reader"]) as reader,
            grpc.insecure_channel(endpoint, retry.options()) as channel,
        ):
            started = Shop(endpoint, tokens, root, reader, channel)
            started.check_served()
            yield started


def test_a_revoked_role_or_token_stops_the_next_request(shop: Shop) -> None:
    shop.root.apply(Role(name="app", grants=[Grant("describe", "deployment", "*")]))
    shop.check_rejected("may not")
    shop.root.apply(Role(name="app", grants=GRANTS))
    shop.check_served()
    cli(shop.endpoint, "token", "revoke", "reader", "--token", shop.tokens["root"])
    shop.check_rejected("revoked")


@pytest.mark.filterwarnings("ignore::UserWarning")
def test_a_pii_mark_and_its_permission_apply_to_the_next_request(shop: Shop) -> None:
    shop.root.apply(users(budget=replace(LIMIT, pii=True, model_readers=["default"])))
    assert shop.root.features("profile", USER)["users__budget"].to_pylist() == [BUDGET[1]]
    assert shop.budgets() == {None}
    assert shop.reader.recommend("home", USER, features=True)["users__budget"].to_pylist() == [None] * 10
    shop.root.apply(Role(name="app", grants=[*GRANTS, Grant("read", "column", "users__budget")]))
    shop.check_served()
    shop.root.apply(Role(name="app", grants=GRANTS))
    assert shop.budgets() == {None}
    shop.root.apply(users(taste=replace(TASTE, pii=True, model_readers=["default"])))
    assert shop.budgets() == {BUDGET[1]}
    with pytest.raises(covey.PermissionDeniedError, match="personal data"):
        shop.reader.recommend("home", USER)


@pytest.mark.filterwarnings("ignore::UserWarning")
def test_new_settings_revisions_and_names_apply_to_the_next_request(shop: Shop) -> None:
    shop.root.apply(
        deployment("home", retrieval=replace(RETRIEVAL, filter="items__stock > 0 and items__seller_id = 0"))
    )
    expected = ranked(1, [item for item in range(100) if SELLER[item] == 0])[:10]
    assert shop.reader.recommend("home", USER, candidates=list(range(100))).items == expected

    # The inverse model with the inverse affinity prefers the same items of one seller.
    shop.root.apply(
        replace(SERVICE, transformations={"affinity": "0 - dot_product(users__taste, items__embedding)"})
    )
    register(shop.root, -2)
    shop.root.apply(deployment("home", version=3))
    wait_until(lambda: shop.reader.recommend("home", USER).version == 3)
    scores = shop.reader.recommend("home", USER, candidates=expected[::-1])["score"].to_pylist()
    assert scores == pytest.approx([2 * score(1, it) - 2 * BUDGET[1] - 12 * REPUTATION[0] for it in expected])

    renamed = Column("allowance", "float64", renamed_from="budget")
    shop.root.apply(
        users(budget=renamed), replace(PROFILE, views=[Selection("users", ["allowance"])]), atomic=True
    )
    assert [it.name for it in shop.read(KEYS, packed=True).packed] == ["users__allowance"]
    assert shop.budgets() == {BUDGET[1]}


def test_reads_of_any_size_see_each_write_whether_their_rows_are_cached_or_not(client: covey.Client) -> None:
    columns = [Column("count", "int64"), Column("half", "float32"), Column("text", "string")]
    client.apply(
        covey.Entity(name="direct", join_keys={"id": "int64"}),
        covey.FeatureView(name="direct", entity="direct", columns=columns),
        FeatureService(name="direct", views=[Selection("direct")]),
    )
    stored: dict[int | None, tuple[int, float, str]] = {}
    # A write evicts its rows, so the next read misses all, a few, or too many of them.
    for day, written in enumerate([range(500), range(0, 500, 100), range(0, 500, 10)], start=1):
        stored |= {key: (-key * day, key + day / 2, f"{key}/{day}") for key in written}
        rows = {it.name: [stored[key][at] for key in written] for at, it in enumerate(columns)}
        client.push("direct", {"id": list(written), **rows}, event_time=f"2025-01-0{day}")
        requests: list[list[int | None]] = [
            [0],
            [7, 900, 7, 7, 100],
            [3, None],
            [5, 5, *range(505)],
            [*range(600)],
        ]
        for keys in 2 * requests:
            found = client.features("direct", {"id": keys})
            values = zip(*(found[f"direct__{it.name}"].to_pylist() for it in columns), strict=True)
            assert list(values) == [stored.get(key, (None, None, None)) for key in keys]
