"""Every command that moves an alias warns if a deployment does not follow it."""

from __future__ import annotations

import warnings
from collections.abc import Iterator
from pathlib import Path

import lightgbm
import numpy as np
import pandas as pd
import pytest
from support.launcher import cli
from support.scenarios.deployments import messages

import covey

ROWS = pd.DataFrame({"id": range(200), "a": np.arange(200.0) % 50, "b": np.arange(200.0) % 7})
ROWS["y"] = ROWS.a + 100 * ROWS.b
ROWS["event_time"] = pd.date_range("2026-01-01", periods=200, freq="h", tz="UTC")
TRAIN = "train --dataset ab --algorithm linear_regression --model {0} --alias live"
DEFINITIONS = {
    "model": "{kind: Model, name: model, file: model.txt, service: ab, alias: live}",
    "training": "{kind: Training, id: t, dataset: ab, algorithm: linear_regression, model: training, "
    "alias: live}",
}


def define(client: covey.Client) -> None:
    """Defines the services and datasets `a` and `ab`, which are named for their request features."""
    columns = [covey.Column(name, "float64") for name in "aby"]
    client.apply(
        covey.Entity(name="sale", join_keys={"id": "int64"}),
        covey.FeatureView(name="sales", entity="sale", columns=columns),
    )
    client.push("sales", ROWS)
    spine = covey.Spine(view="sales", since="2026-01-01", until="2026-01-04")
    for name in ("a", "ab"):
        client.apply(
            covey.FeatureService(name=name, request=dict.fromkeys(name, "float64")),
            covey.Dataset(name=name, service=name, spine=spine, label="y"),
        )


def train(client: covey.Client, model: str, dataset: str, alias: str | None = None) -> None:
    client.train(dataset, algorithm="linear_regression", model=model, alias=alias)


def serve(client: covey.Client, name: str, rollout: covey.Rollout | None = None) -> None:
    """Deploys version 1, and sends a request without the feature `b`."""
    train(client, name, "a", "live")
    client.apply(covey.Deployment(name=name, model=name, alias="live", rollout=rollout))
    assert client.predict(name, {"a": 5.0}).version == 1


def assert_warns(client: covey.Client, name: str, command: str) -> None:
    warning = messages(client, command)
    assert f"WARNING: deployment `{name}` has not switched to version 2" in warning
    assert "needs the column `b`" in warning


@pytest.fixture(scope="module")
def node(tmp_path_factory: pytest.TempPathFactory) -> Iterator[covey.Client]:
    with covey.start(tmp_path_factory.mktemp("aliases") / "node", timeout=60) as client:
        define(client)
        yield client


def test_the_warning_names_the_command_that_overrides_the_rollback(node: covey.Client) -> None:
    serve(node, "price")
    train(node, "price", "ab")
    assert_warns(node, "price", "model alias set price live 2")
    assert "WARNING" not in messages(node, "model alias set price live 1")
    assert "`covey rollout retry price`" in messages(node, "model alias set price live 2")
    assert "does not serve version 2" in messages(node, "deploy price --model price --alias live")
    messages(node, "rollout retry price")
    assert "WARNING" not in messages(node, "deploy price --model price --alias live")
    assert round(cli(node, "predict", "price", "--row", "a=5", "b=2")[0]["prediction"]) == 205


def test_a_compatible_version_serves_when_the_command_returns(node: covey.Client) -> None:
    serve(node, "same")
    train(node, "same", "a")
    for version in (2, 1, 2):
        assert "WARNING" not in messages(node, f"model alias set same live {version}")
        assert node.predict("same", {"a": 5.0}).version == version


@pytest.mark.parametrize(
    ("name", "command"),
    [
        ("trained", f"{TRAIN} --wait"),
        ("imported", "model import {0} --file {1}/model.txt --service ab --alias live"),
        ("model", "apply -f {1}/definition.yaml"),
        ("training", "apply -f {1}/definition.yaml"),
    ],
)
def test_a_command_that_creates_a_version_warns(
    node: covey.Client, tmp_path: Path, name: str, command: str
) -> None:
    booster = lightgbm.train({"verbose": -1}, lightgbm.Dataset(ROWS[["a", "b"]], ROWS.y), 1)
    booster.save_model(tmp_path / "model.txt")
    (tmp_path / "definition.yaml").write_text(DEFINITIONS.get(name, ""))
    serve(node, name)
    assert_warns(node, name, command.format(name, tmp_path))


def test_watching_a_job_warns_until_the_alias_moves_again(node: covey.Client) -> None:
    serve(node, "watched")
    messages(node, TRAIN.format("watched") + " --id watched")
    assert_warns(node, "watched", "job watch watched")
    node.set_alias("watched", "live", 1)
    assert "has not switched" not in messages(node, "job watch watched")


def test_a_pipeline_run_warns(node: covey.Client) -> None:
    serve(node, "retrained")
    pipeline = covey.Pipeline(
        name="again",
        model="retrained",
        alias="live",
        dataset="ab",
        algorithm="linear_regression",
        holdout="2d",
        gate=covey.Gate("mae"),
        cooldown="1h",
    )
    node.apply(pipeline)
    assert_warns(node, "retrained", "pipeline start again --as-of 2026-01-09 --wait 100s")


def test_a_copy_warns_about_the_target_cluster(
    node: covey.Client, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setenv("COVEY_CONTEXTS", str(tmp_path / "contexts.json"))
    serve(node, "copied")
    with covey.start(tmp_path / "staging", timeout=60) as staging:
        define(staging)
        train(staging, "copied", "ab")
        messages(node, "login prod")
        assert_warns(staging, "copied", "model copy copied@1 --to prod --set-alias live")


def test_a_rollout_warns_only_if_it_rejects_the_candidate(node: covey.Client) -> None:
    serve(node, "staged", covey.Rollout([(0, None)]))
    for dataset in ("ab", "ab", "a", "a"):
        train(node, "staged", dataset)
    assert_warns(node, "staged", "model alias set staged live 2")
    with pytest.warns(UserWarning, match="has not switched to version 3.*needs the column `b`"):
        node.set_alias("staged", "live", 3)
    notice = messages(node, "model alias set staged live 4")
    assert "is rolling out version 4" in notice
    assert "WARNING" not in notice
    with warnings.catch_warnings():
        warnings.simplefilter("error", UserWarning)
        node.set_alias("staged", "live", 5)
    assert "WARNING" not in messages(node, "model alias set staged live 1")


def test_an_ensemble_member_is_checked(node: covey.Client) -> None:
    train(node, "member", "a", "live")
    train(node, "member", "a")
    train(node, "member", "ab")
    train(node, "mean", "a")
    messages(node, "deploy mean --model mean --version 1 --average member@live")
    assert "WARNING" not in messages(node, "model alias set member live 2")
    warning = messages(node, "model alias set member live 3")
    assert "WARNING: deployment `mean` has not switched to version 3 of model `member`" in warning
    assert "`b`" in warning


def test_a_model_of_another_project_is_checked(node: covey.Client) -> None:
    assert node.node
    node.apply(covey.Project(name="shop"))
    with covey.connect(node.node.endpoint, project="shop", timeout=60) as shop:
        define(shop)
        serve(shop, "sold")
        for dataset in ("ab", "ab", "a"):
            train(shop, "sold", dataset)
        assert_warns(node, "shop.sold", "model alias set shop.sold live 2")
        with pytest.warns(UserWarning, match="has not switched to version 3.*needs the column `b`"):
            node.set_alias("shop.sold", "live", 3)
        node.set_alias("shop.sold", "live", 4)
        assert shop.predict("sold", {"a": 5.0}).version == 4
