"""A model's life cycle from a notebook, without the CLI."""

from __future__ import annotations

import asyncio
import datetime as dt
from pathlib import Path
from typing import Any, get_args

import lightgbm
import numpy as np
import pandas as pd
import pytest
from sklearn.neighbors import KNeighborsClassifier

import covey
from covey.catalog.objects import Kind
from covey.registry import aliases
from covey.transport import api, effects
from covey.v1 import registry_pb2, serving_pb2

pytestmark = pytest.mark.filterwarnings("error:.*deployment")

ROWS = pd.DataFrame(
    {
        "shop_id": [f"s{row % 3}" for row in range(60)],
        "price": np.arange(60) % 7 / 3,
        "channel": ["web", "till"] * 30,
        "sold_at": pd.date_range("2026-01-01", periods=60, freq="h"),
    }
).assign(large=lambda rows: rows["price"] > 1)
ONE = {"shop_id": "s1", "price": 1.0, "channel": "web"}


@pytest.fixture(scope="module", autouse=True)
def _sales(client: covey.Client) -> None:
    shop, sales = covey.Entity(name="nb_shop", join_keys={"shop_id": "string"}), ROWS.drop(columns="large")
    client.apply(
        shop,
        covey.infer_view(
            sales,
            name="nb",
            entity=shop,
            event_time="sold_at",
            aggregates=[covey.Aggregate("price", "count", "7d")],
        ),
        covey.FeatureService(
            name="nb",
            views=[covey.Selection("nb", "price_count_7d")],
            request={"price": "float64", "channel": "string"},
        ),
    )
    client.push("nb", sales, event_time="sold_at")
    client.build_dataset("nb", ROWS, service="nb", label="large", timestamp="sold_at")


def _train(client: covey.Client, model: str, **options: Any) -> int:
    return client.train("nb", algorithm="logistic_regression", model=model, alias="live", **options).version


def _deploy(client: covey.Client, model: str, **options: Any) -> None:
    client.apply(covey.Deployment(name=model, model=model, alias="live", **options))


def _booster(*inputs: str) -> Any:
    rows = pd.DataFrame(dict.fromkeys(inputs, ROWS["price"]))
    return lightgbm.train({"verbose": -1, "num_threads": 1}, lightgbm.Dataset(rows, ROWS["price"]), 2)


def _import(client: covey.Client, file: Path, name: str, *inputs: str) -> None:
    _booster(*inputs).save_model(file)
    client.apply(covey.Model(name=name, file=file, alias="live"))


def test_both_clients_have_the_same_methods(client: covey.Client) -> None:
    blocking, awaitable = (
        {name for name in vars(each) if name[0] != "_"} for each in (covey.Client, covey.AsyncClient)
    )
    assert blocking == awaitable | {"events", "table", "endpoint"}

    async def entity() -> object:
        assert client.node
        async with await covey.connect_async(client.node.endpoint) as other:
            return await other.get("entity", "nb_shop")

    assert asyncio.run(entity()) == client.get("entity", "nb_shop")


def test_one_key_stands_for_every_row(client: covey.Client) -> None:
    found = client.features("nb", ONE | {"price": np.ones(2)}, as_of=np.datetime64("2026-01-05"))
    assert found["nb__price_count_7d"].to_pylist() == [20, 20]


def test_vectors_may_be_arrays(client: covey.Client) -> None:
    client.apply(
        covey.FeatureView(name="nb_places", entity="nb_shop", columns=[covey.Column("at", "vector(2)")])
    )
    client.push("nb_places", {"shop_id": np.array(["s0", "s1"]), "at": np.eye(2), "event_time": "2026-01-01"})
    assert client.nearest("nb_places", "at", vector=np.eye(2)[1])["shop_id"].to_pylist() == ["s1", "s0"]


def test_a_data_frame_becomes_a_point_in_time_training_set(client: covey.Client) -> None:
    examples = client.dataset("nb")
    assert examples["nb__price_count_7d"].to_pylist()[3:] == [row // 3 for row in range(3, 60)]
    _, later = covey.split_by_time(examples, test_fraction=0.25)
    rebuilt = client.build_dataset("nb_later", later, service="nb", label="large", timestamp="sold_at")
    assert rebuilt.to_pylist() == examples.to_pylist()[45:]
    assert client.list("dataset", "nb_later")["rows"].to_pylist() == [15]
    with pytest.raises(covey.InvalidError, match="no column `huge`"):
        client.build_dataset("nb_later", ROWS, service="nb", label="huge", timestamp="sold_at")


def test_objects_are_listed_described_and_deleted(client: covey.Client) -> None:
    name = "nb_objects"
    _train(client, name)
    _deploy(client, name)
    spine = covey.Spine(view="nb", since="2026-01-01", until="2026-02-01")
    client.apply(
        covey.FeatureService(name=name, request={"price": "float64"}),
        covey.Dataset(name=name, service=name, spine=spine, label="channel"),
        covey.Pipeline(
            name=name,
            model=name,
            alias="live",
            dataset=name,
            algorithm="logistic_regression",
            holdout="1d",
            gate=covey.Gate("auc"),
            cooldown="1d",
        ),
        covey.Monitor(name=name, deployment=name, window="1d"),
        covey.Role(name=name, grants=[covey.Grant("describe", "model", "nb*")]),
        covey.RoleBinding(name=name, role=name, subjects="user:ada"),
    )
    assert client.get("monitor", name)["window"] == dt.timedelta(days=1)
    assert client.get("view", "nb")["columns"][0]["data_type"] == "float64"
    assert client.get("dataset", name)["spine"]["view"]["from"].isoformat() == "2026-01-01T00:00:00+00:00"
    with pytest.raises(covey.NotFoundError, match="nb_absent"):
        client.list("model", "nb_absent")
    kind: Any
    for kind in get_args(Kind):
        assert client.list(kind).to_pandas().columns[0] == {"job": "id", "share": "view"}.get(kind, "name")
        with pytest.raises(covey.NotFoundError, match="nb_absent"):
            client.get(kind, "nb_absent")
    for kind in ("role_binding", "role", "monitor", "deployment", "pipeline", "model", "dataset", "service"):
        assert name in client.list(kind)["name"].to_pylist()
        assert name in client.get(kind, name)._repr_html_()
        client.delete(kind, name)
        assert name not in client.list(kind)["name"].to_pylist()


def test_logging_starts_and_stops_immediately(client: covey.Client) -> None:
    name = "nb_logging"
    _train(client, name)
    for number in range(6):
        is_logged = number % 2 == 1
        _deploy(client, name, log_predictions=is_logged)
        client.predict(name, ONE, ids=[str(number)])
        client.drift(name, flush=True)
    assert [client.label(name, str(number), True).joined for number in range(6)] == [0, 1] * 3
    client.delete("deployment", name)


def test_predictions_follow_an_alias_immediately(client: covey.Client) -> None:
    name = "nb_alias"
    _train(client, name)
    _deploy(client, name, log_predictions=True)
    assert client.predict(name, ONE, ids=["ab"]).version == 1
    labelled = client.label(name, "ab", True)
    assert labelled.joined + labelled.unmatched == 1
    assert _train(client, name, exclude="channel") == client.predict(name, ONE).version == 2
    for version in (1, 2):
        client.set_alias(name, "live", version)
        assert client.predict(name, ONE).version == version
    assert client.rollback(name) == 1
    assert _train(client, name) == client.predict(name, ONE).version == 3
    assert client.list("model", name)["aliases"].to_pylist() == [[], [], ["live"]]
    assert client.get("model", name, alias="live")["status"] == "trained"
    with pytest.raises(covey.ConflictError):
        client.set_alias(name, "live", 1, expected=2)
    with pytest.raises(covey.InvalidError, match="version 0"):
        client.set_alias(name, "live", 0)
    with pytest.raises(covey.StateError):
        client.delete_alias(name, "live")
    client.delete("deployment", name)
    client.delete_alias(name, "live")
    assert client.alias_history(name, "live")["version"].to_pylist() == [1, 2, 1, 2, 3, 0]


def test_a_rollout_governs_a_new_version(client: covey.Client) -> None:
    name = "nb_rollout"
    _train(client, name)
    _deploy(client, name, rollout=covey.Rollout([(0.0, None)]))
    assert client.predict(name, ONE).version == 1
    assert _train(client, name) == client.rollout(name)["candidate"] == 2
    assert client.predict(name, ONE).version == 1
    assert client.rollout(name, "abort")["stage"] == "rolled_back"
    assert client.rollout(name, "retry")["candidate"] == 2
    assert client.rollout(name, "promote_fully")["stable"] == client.predict(name, ONE).version == 2


def test_a_version_that_cannot_take_over_is_reported(client: covey.Client, tmp_path: Path) -> None:
    name = "nb_takeover"
    _import(client, tmp_path / "model.txt", name, "a")
    _deploy(client, name)
    assert client.predict(name, {"a": 1}).version == 1
    with pytest.warns(UserWarning, match="has not switched to version 2.*needs the column `b`"):
        client.log_model(_booster("a", "b"), name=name, alias="live")
    assert client.predict(name, {"a": 1}).version == 1
    client.rollout(name, "promote")
    assert client.predict(name, np.ones((1, 2))).version == 2
    assert len(client.predict_all(name, np.ones((3, 2)))) == 3
    assert client.list("model", name)["status"].to_pylist() == ["unverified", "verified"]
    _import(client, tmp_path / "model.txt", name, "a")
    assert client.predict(name, {"a": 1}).version == 1


@pytest.mark.parametrize(
    ("error", "target", "expected"),
    [
        ("", 3, "timed out.*still loading"),
        ("version 2 of model `m` is corrupt", 3, "timed out"),
        ("version 3 of model `m` is corrupt", 3, "`m`: version 3 of model `m` is corrupt"),
        ("", 4, "points to version 4"),
    ],
)
def test_the_wait_for_a_version_ends_with_a_reason(error: str, target: int, expected: str) -> None:
    deployment = serving_pb2.Deployment(
        spec=serving_pb2.DeploymentSpec(name="d", model="m", alias="live"),
        replicas=[serving_pb2.Replica(state="ready", model="m", version=1, error=error)],
    )
    responses: dict[object, object] = {
        effects.GetTimeout(): -1.0,
        api.LIST_DEPLOYMENTS: serving_pb2.ListDeploymentsReply(deployments=[deployment]),
        api.GET_VERSION: registry_pb2.ModelVersion(number=target),
    }

    def run(plan: effects.Plan[None]) -> None:
        effect = next(plan)
        while effect != effects.GetCache():
            effect = plan.send(responses[getattr(effect, "method", effect)])

    with pytest.warns(UserWarning, match=expected):
        run(aliases.wait_until_served("m", "live", 3))


def test_a_job_is_found_by_its_id(client: covey.Client) -> None:
    _train(client, "nb_job", job="nb-job")
    assert "nb-job" in client.list("job")["id"].to_pylist()
    assert client.wait_for_job("nb-job")["state"] == client.get("job", "nb-job")["state"] == "succeeded"
    assert "in_sample_accuracy" in client.get("job", "nb-job")["metrics"]
    assert "in_sample_accuracy" in client.list("model", "nb_job").columns
    with pytest.raises(covey.StateError):
        client.cancel_job("nb-job")


def test_a_loaded_model_predicts_as_its_deployment(client: covey.Client, tmp_path: Path) -> None:
    name, rows = "nb_local", client.dataset("nb").to_pandas()
    rows.loc[0, "price"], rows.loc[1, "channel"], rows.loc[2, "channel"] = None, None, "unseen"
    _train(client, name)
    _deploy(client, name)
    served = client.predict(name, rows, raw=True).to_pylist()
    model = client.load_model(name, alias="live", directory=tmp_path)
    assert model.predict(rows).to_pylist() == served
    assert (
        covey.local.load_directory(tmp_path)
        .predict(rows[model.inputs].fillna({"channel": "web"}).to_numpy())
        .to_pylist()[2:]
        == served[2:]
    )
    assert len(model.predict(rows[:0])) == 0
    for invalid in (rows.drop(columns="price"), rows.assign(price="1"), rows.assign(price=np.inf)):
        with pytest.raises(covey.InvalidError, match="`price`"):
            model.predict(invalid)
    with pytest.raises(covey.InvalidError, match="not empty"):
        client.load_model(name, directory=tmp_path)


@pytest.mark.parametrize("runtime", ["native", "python"])
def test_a_loaded_classifier_has_the_served_labels(client: covey.Client, runtime: Any) -> None:
    name, rows = f"nb_{runtime}", ROWS[["price"]]
    model = KNeighborsClassifier() if runtime == "python" else lightgbm.LGBMClassifier(n_estimators=2)
    client.log_model(model.fit(rows, ROWS["shop_id"]), name=name, alias="live", example=rows, runtime=runtime)
    _deploy(client, name)
    loaded = client.load_model(name)
    assert loaded.classes == ["s0", "s1", "s2"]
    assert loaded.predict(rows).to_pylist() == client.predict(name, rows).to_pylist()
    client.delete("deployment", name)
