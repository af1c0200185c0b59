"""Warnings about settings that are accepted but have no effect."""

from __future__ import annotations

import json
import re
import subprocess
import warnings
from collections.abc import Iterator
from dataclasses import replace
from pathlib import Path

import lightgbm
import pandas as pd
import pytest
from support import launcher
from support.launcher import cli, enable_auth, free_address
from support.scenarios.deployments import messages, register
from support.scenarios.risk_model import DATASET, LIVE, deploy_first_version

import covey

CORRECT = """
{kind: Deployment, name: good, model: risk, alias: live, log_predictions: true, log_retention: 30d,
 rollout: {steps: [{share: 0.1, for: 1h}], by: [id], limits: {auc_loss: 0.01, labels_min: 50}}}
---
{kind: Pipeline, name: good, model: risk, alias: live, dataset: risk, algorithm: gradient_boosting,
 exclude: [cards__age], lookback: 9d, holdout: 2d, gate: {metric: auc}, cooldown: 1d}
---
{kind: Monitor, name: good, deployment: good, window: 1d, watch: [used, prediction], ks_threshold: 0.2,
 pipeline: good}
---
{kind: AlertRule, name: good, watch: drift, of: good, send_to: [on-call]}
---
{kind: Role, name: good, grants: [{actions: [read, predict], kinds: [column, deployment], names: ["r*"]}]}
"""
MISTAKEN = """
{kind: Deployment, name: bad, model: risk, alias: live, log_retention: 30d,
 replicas: {min: 1, max: 1, target: {queue_ms: 5}},
 rollout: {steps: [{share: 0.1, for: 1h}], by: [idd], limits: {labels_min: 50}}}
---
{kind: Deployment, name: shadow, model: risk, alias: live, log_predictions: true,
 rollout: {steps: [{share: 0, for: 1h}], by: [id], limits: {auc_loss: 0}}}
---
{kind: Deployment, name: unlabeled, model: risk, alias: live,
 rollout: {steps: [{share: 0, for: 1h}], by: [id], limits: {days_min: 7}}}
---
{kind: Deployment, name: expiring, model: risk, alias: live, log_predictions: true, log_retention: 3d,
 rollout: {steps: [{share: 0, for: 1h}], limits: {auc_loss: 0.01, days_min: 7}}}
---
{kind: Pipeline, name: bad, model: other, alias: live, dataset: risk, algorithm: gradient_boosting,
 parameters: {n_jobs: 2, validation_fraction: 0.2}, exclude: [cards__ag], lookback: 1d, holdout: 2d,
 gate: {metric: rmse}, cooldown: 1d}
---
{kind: Pipeline, name: typos, model: risk, alias: live, dataset: rsik, algorithm: naive_bayes,
 parameters: {trees: 2}, holdout: 2d, gate: {metric: auc}, cooldown: 1d}
---
{kind: Monitor, name: bad, deployment: bad, window: 1d, watch: [cap], segments: [country],
 js_threshold: 0.9, ks_threshold: 3, new_category_share: 0.1, quality: {metrics: [auc]}, pipeline: bad}
---
{kind: Monitor, name: second, deployment: bad, window: 1d}
---
{kind: AlertRule, name: bad, watch: freshness, of: paymnts, above: 1h, send_to: [oncall]}
---
{kind: Role, name: bad, grants: [{actions: [predict], kinds: [model, cluster], names: [risk]}]}
"""
EXPECTED = {
    "Deployment/bad": "log_retention replicas.target rollout.by rollout.limits.labels_min",
    "Deployment/shadow": "rollout.limits",
    "Deployment/unlabeled": "rollout.by rollout.limits.days_min",
    "Deployment/expiring": "rollout.limits",
    "Pipeline/bad": "exclude gate.metric lookback parameters.n_jobs parameters.validation_fraction",
    "Pipeline/typos": "dataset parameters.trees",
    "Monitor/bad": "js_threshold ks_threshold new_category_share pipeline quality segments watch",
    "Monitor/second": "deployment",
    "AlertRule/bad": "of send_to",
    "Role/bad": "grants[0].actions grants[0].names",
}


@pytest.fixture(scope="module")
def served(tmp_path_factory: pytest.TempPathFactory) -> Iterator[covey.Client]:
    """A client for a node that serves a model and has the receiver `on-call`."""
    directory = tmp_path_factory.mktemp("settings")
    receivers = directory / "receivers.yaml"
    receivers.write_text(f"on-call: {{url: 'http://{free_address()}/'}}")
    options = ["--alert-receivers", str(receivers)]
    with covey.start(directory / "node", options=options, timeout=60) as client:
        deploy_first_version(client)
        yield client


def run(client: covey.Client, file: Path, text: str, *words: str) -> subprocess.CompletedProcess[str]:
    file.write_text(text)
    return launcher.run(*words, "-f", file, on=client, code=None)


def warned(result: subprocess.CompletedProcess[str]) -> set[tuple[str, str]]:
    """The object and field of each warning of a successful command."""
    assert result.returncode == 0, result.stderr
    found = re.findall(r"WARNING: (\w+) `(\S+)`: (\S+): ", result.stderr)
    return {(f"{kind}/{name}", field) for kind, name, field in found}


def diagnosed(client: covey.Client, *words: str) -> set[tuple[str, str]]:
    findings = [each for each in cli(client, "doctor", *words) if each["topic"] == "definitions"]
    return {(each["subject"], each["what"].split(": ")[0]) for each in findings}


def test_plan_apply_and_doctor_report_the_same_mistakes_and_nothing_else(
    served: covey.Client, tmp_path: Path
) -> None:
    file = tmp_path / "definitions.yaml"
    expected = {(subject, field) for subject, fields in EXPECTED.items() for field in fields.split()}
    # The files add deployments, which `of` may refer to.
    assert warned(run(served, file, MISTAKEN, "plan")) == expected - {("AlertRule/bad", "of")}
    applied = run(served, file, MISTAKEN, "apply")
    assert warned(applied) == expected
    for name in ("id", "cards__age", "cards__cap", "on-call", "payments"):
        assert f"did you mean `{name}`?" in applied.stderr
    assert warned(run(served, file, MISTAKEN, "plan")) == expected
    for command in ("plan", "apply"):
        assert warned(run(served, file, CORRECT, command)) == set()
    assert {each for each in diagnosed(served) if each[0] != "Monitor/moved"} == expected


def problems(client: covey.Client, command: str) -> list[str]:
    """The topics for which a `doctor` command fails, other than the state of the host that runs the test."""
    topics = [each["topic"] for each in cli(client, *command.split()) if each["severity"] != "notice"]
    report = messages(client, command, code=1 if topics else 0)
    assert not topics or f"findings that need attention: {len(topics)}\n" in report
    return [topic for topic in topics if topic not in ("disk", "limits", "memory")]


def test_advice_fails_doctor_only_in_strict_mode(tmp_path: Path) -> None:
    with covey.start(tmp_path / "node", timeout=60) as client:
        register(client, "fixed")
        messages(client, "deploy fixed --model fixed --version 1")
        assert problems(client, "doctor --strict") == []
        messages(client, "deploy fixed --scale 1..1:queue_ms=5")
        assert (problems(client, "doctor"), problems(client, "doctor --strict")) == ([], ["definitions"])
        for command, severity in (("doctor", "notice"), ("doctor --strict", "warning")):
            findings = cli(client, *command.split())
            assert [each["severity"] for each in findings if each["topic"] == "definitions"] == [severity]


def test_doctor_reports_a_setting_that_an_alias_move_disables(served: covey.Client) -> None:
    served.train("risk", algorithm="naive_bayes", model="moved", alias="live")
    monitor = covey.Monitor(name="moved", deployment="moved", window="1d", watch=["cards__age"])
    with warnings.catch_warnings():
        warnings.simplefilter("error", UserWarning)
        served.apply(replace(LIVE, name="moved", model="moved"), monitor)
    assert ("Monitor/moved", "watch") not in diagnosed(served)
    served.train("risk", algorithm="naive_bayes", model="moved", alias="live", exclude=["cards__age"])
    assert ("Monitor/moved", "watch") in diagnosed(served)
    with pytest.warns(UserWarning, match="Monitor `moved`: watch: `cards__age` is not an input of moved/2"):
        served.apply(monitor)


def test_python_plan_warns_except_about_a_dataset_that_it_would_build(served: covey.Client) -> None:
    unlogged = covey.Deployment(name="planned", model="risk", alias="live", log_retention="30d")
    pipeline = covey.Pipeline(
        name="planned",
        model="risk",
        alias="live",
        dataset="later",
        algorithm="naive_bayes",
        holdout="2d",
        gate=covey.Gate(metric="auc"),
        cooldown="1d",
    )
    with pytest.warns(UserWarning, match="Pipeline `planned`: dataset"):
        served.plan(pipeline)
    with pytest.warns(UserWarning, match="Deployment `planned`: log_retention") as caught:
        served.plan(unlogged, pipeline, replace(DATASET, name="later"))
    assert len(caught) == 1


def test_a_reused_version_warns_only_about_other_reference_rows(served: covey.Client, tmp_path: Path) -> None:
    rows = pd.DataFrame({"x": [float(number) for number in range(100)]})
    lightgbm.train({"verbose": -1}, lightgbm.Dataset(rows, rows["x"]), 2).save_model(tmp_path / "model.txt")
    model = covey.Model(name="reused", file=tmp_path / "model.txt", reference=tmp_path / "rows.parquet")
    text = "{kind: Model, name: reused, file: model.txt, reference: rows.parquet}"
    rows.to_parquet(tmp_path / "rows.parquet")
    with warnings.catch_warnings():
        warnings.simplefilter("error", UserWarning)
        assert served.apply(model) == served.apply(model)
    assert warned(run(served, tmp_path / "model.yaml", text, "apply")) == set()
    (rows + 50).to_parquet(tmp_path / "rows.parquet")
    with pytest.warns(UserWarning, match="reused/1 .* keeps its other reference rows"):
        served.apply(model)
    assert warned(run(served, tmp_path / "model.yaml", text, "apply")) == {("Model/reused", "reference")}


def test_a_parameter_that_the_search_replaces_is_reported(served: covey.Client, tmp_path: Path) -> None:
    text = """{kind: Training, id: searched, dataset: risk, model: searched, algorithm: decision_tree,
     parameters: {depth_max: 9}, search: {method: random, trials: 2, folds: 2, ranges: {depth_max: "2,3"}}}"""
    assert warned(run(served, tmp_path / "job.yaml", text, "apply")) == {("Training/searched", "parameters")}


def test_a_time_for_raw_batch_rows_is_reported(served: covey.Client, tmp_path: Path) -> None:
    (tmp_path / "rows.csv").write_text("amount,cards__cap,cards__age,used,at\n1,2,3,0.5,2025-01-01\n")
    text = """{kind: BatchPrediction, id: raw, deployment: risk, file: rows.csv, raw: true, as_of: at,
     to: scores.parquet}"""
    result = run(served, tmp_path / "batch.yaml", text, "apply")
    assert result.returncode == 0, result.stderr
    assert "as_of: no features are read" in result.stderr


def test_plan_lists_a_rejected_change_as_rejected(served: covey.Client, tmp_path: Path) -> None:
    changed = "{kind: Entity, name: card, join_keys: [{name: id, type: string}]}"
    result = run(served, tmp_path / "entity.yaml", changed, "plan", "--output", "json")
    assert (result.returncode, json.loads(result.stdout)[0]["change"]) == (1, "rejected")


def test_warnings_omit_objects_that_the_caller_may_not_describe(tmp_path: Path) -> None:
    with covey.start(tmp_path / "node", timeout=60) as client:
        grants = [
            covey.Grant(actions=["describe"], kinds=["cluster"]),
            covey.Grant(actions=["describe"], kinds=["deployment"], names=["ours"]),
        ]
        unlogged = covey.Deployment(name="ours", model="later", alias="live", log_retention="30d")
        with pytest.warns(UserWarning, match="log_retention"):
            client.apply(covey.Role(name="team", grants=grants), unlogged, replace(unlogged, name="theirs"))
        token = cli(client, "token", "create", "team", "--role", "team")["token"]
        enable_auth(client)
        assert diagnosed(client, "--token", token) == {("Deployment/ours", "log_retention")}
