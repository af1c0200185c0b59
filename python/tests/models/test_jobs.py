"""The documented custom job runs an unmodified scikit-learn and MLflow script."""

from __future__ import annotations

import re

from support import environments
from support.launcher import start_in
from support.manual import Shell, block

LIBRARIES = ["mlflow-skinny==3.17.2", "scikit-learn==1.9.1", "skops==0.16.0", "pandas==3.1.2"]
SCRIPT = """
import mlflow
from sklearn.datasets import make_classification
from sklearn.linear_model import LogisticRegression

rows, labels = make_classification(random_state=1)
with mlflow.start_run():
    model = LogisticRegression().fit(rows, labels)
    mlflow.log_metric("accuracy", model.score(rows, labels))
    needs = ["scikit-learn"]
    mlflow.sklearn.log_model(model, name="model", registered_model_name="churn", pip_requirements=needs)
print("trained")
"""


def test_a_script_logs_its_run_and_its_model_with_the_token_of_its_job(shell: Shell) -> None:
    shell.environment["PATH"] = f"{environments.cached('job', LIBRARIES).parent}:{shell.environment['PATH']}"
    start_in(shell, 1, "--init jobs --allow-job-commands")
    output = shell.run("covey token create root --role admin --expires 1d")
    shell.environment["COVEY_TOKEN"] = re.findall(r"covey_\S+", output)[0]
    shell.run("covey auth enable")
    shell.write("train.py", SCRIPT)
    shell.write("job.yaml", block("docs/guides/custom-jobs.md", "yaml", "kind: Job"))
    shell.run("covey apply -f job.yaml || { covey job logs churn-7; false; }")
    assert "trained" in shell.run("covey job logs churn-7")
    assert len(shell.json("covey model versions churn")) == 1
    assert "accuracy" in shell.run("covey run list churn --output json")
