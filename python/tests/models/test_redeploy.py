"""`covey deploy --model` serves that model alone, and reports the settings that it keeps."""

from __future__ import annotations

from collections.abc import Iterator

import pandas as pd
import pytest
from support.launcher import cli, wait_until
from support.scenarios.deployments import define, messages, register, served

import covey


def predict(client: covey.Client, name: str) -> float:
    return float(round(client.predict(name, {"x": 10.0})["prediction"][0].as_py()))


@pytest.fixture(scope="module")
def node(tmp_path_factory: pytest.TempPathFactory) -> Iterator[covey.Client]:
    """`old/1` multiplies by 10, `new/1` by 2 and `new/2` by 3."""
    with covey.start(tmp_path_factory.mktemp("redeploy") / "node", timeout=60) as client:
        client.apply(covey.FeatureService(name="plain", request={"x": "float64"}))
        rows = pd.DataFrame({"x": map(float, range(50)), "event_time": pd.Timestamp("2026-01-01", tz="UTC")})
        for model, factor in (("old", 10), ("new", 2), ("new", 3)):
            client.build_dataset(model, rows.assign(y=rows.x * factor), service="plain", label="y")
            client.train(model, algorithm="linear_regression", model=model)
        yield client


@pytest.mark.parametrize(
    ("name", "options", "before"),
    [
        ("average", "--average old/1", 60),
        ("switch", "--switch x --case 10=old/1", 100),
    ],
)
def test_only_naming_the_model_removes_the_others(
    node: covey.Client, name: str, options: str, before: int
) -> None:
    assert "settings" not in messages(node, f"deploy {name} --model new --version 1 {options}")
    assert f"`{name}`: {name} (--replace" in messages(node, f"deploy {name} --log-predictions")
    assert predict(node, name) == before
    notices = messages(node, f"deploy {name} --model new --version 1")
    assert f"keeping these settings of deployment `{name}`: log_predictions (" in notices
    assert f"removing these settings of deployment `{name}`: {name} (" in notices
    assert predict(node, name) == 20
    assert "old" not in str(cli(node, "deploy", "show", name))


def test_operational_settings_are_kept_until_they_are_replaced(node: covey.Client) -> None:
    options = "--replicas 2 --queue-limit 7 --log-predictions --log-sample 0.5 --rollout 0"
    messages(node, f"deploy kept --model old --version 1 {options}")
    notices = messages(node, "deploy kept --model new --version 1")
    assert ": replicas, queue_limit, log_predictions, log_sample, rollout (" in notices
    shown = cli(node, "deploy", "show", "kept")
    assert (shown["queue_limit"], shown["log_predictions"], predict(node, "kept")) == (7, True, 20)
    assert "version 1 serves until version 2" in messages(node, "deploy kept --model new --version 2")
    assert "keeping" not in messages(node, "deploy kept --model new --version 2 --replace")
    shown = cli(node, "deploy", "show", "kept")
    assert (shown["queue_limit"], shown["log_predictions"], predict(node, "kept")) == (1024, False, 30)


def test_the_last_model_of_a_chain_takes_its_input_from_the_request(node: covey.Client) -> None:
    register(node, "last")
    messages(node, "deploy chain --model last --version 1 --service plain --step size=new/1")
    assert cli(node, "predict", "chain", "--row", "x=2")[0]["prediction"] == pytest.approx(4)
    assert "service, steps (to keep" in messages(node, "deploy chain --model last --version 1")
    assert cli(node, "predict", "chain", "--raw", "--row", "size=7")[0]["prediction"] == pytest.approx(7)


@pytest.mark.parametrize(("name", "fallback"), [("constant", "4"), ("standby", "old/1")])
def test_a_fallback_stays_with_its_model(node: covey.Client, name: str, fallback: str) -> None:
    messages(node, f"deploy {name} --model new --version 1 --fallback {fallback}")
    before = cli(node, "deploy", "show", name)["fallback"]
    assert "fallback (--replace" in messages(node, f"deploy {name} --model new --version 2")
    assert cli(node, "deploy", "show", name)["fallback"] == before
    assert "fallback (to keep" in messages(node, f"deploy {name} --model old --version 1")


def test_a_fallback_that_does_not_fit_the_new_version_is_removed(node):
    rows = pd.DataFrame({"x": map(float, range(50)), "event_time": pd.Timestamp("2026-01-01", tz="UTC")})
    node.build_dataset("classes", rows.assign(y=rows.x > 25), service="plain", label="y")
    node.train("new", algorithm="linear_regression", model="changing")
    node.train("classes", algorithm="logistic_regression", model="changing")
    messages(node, "deploy unfit --model changing --version 1 --fallback old/1")
    assert "the fallback is removed" in messages(node, "deploy unfit --model changing --version 2")
    assert predict(node, "unfit") == 0


def test_the_service_is_kept_for_a_version_without_its_own(node: covey.Client) -> None:
    define(node, "sizes", "amount * 2")
    for model in ("first", "second"):
        register(node, model)
    messages(node, "deploy fed --model first --version 1 --service sizes")
    assert "service (--replace" in messages(node, "deploy fed --model second --version 1")
    assert served(node, "fed") == (1, 6)
    assert "service (to keep" in messages(node, "deploy fed --model new --version 1")
    assert cli(node, "predict", "fed", "--row", "x=10")[0]["prediction"] == pytest.approx(20, abs=0.1)


def test_a_python_definition_is_the_whole_declaration(node: covey.Client) -> None:
    messages(node, "deploy whole --model new --version 1 --average old/1 --log-predictions")
    node.apply(covey.Deployment(name="whole", model="new", version=1))
    wait_until(lambda: predict(node, "whole") == 20)
    assert cli(node, "deploy", "show", "whole")["log_predictions"] is False
