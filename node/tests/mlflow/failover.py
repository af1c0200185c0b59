"""Logs with a run until some time after a node has died, and checks that everything is stored exactly once."""

import sys
from pathlib import Path

import mlflow
import pandas as pd

AFTERWARDS = 15
"""Steps that are logged once the node is dead."""
SELDOM = 2
"""Every Nth step makes all other calls, too."""

folder = Path(sys.argv[1]).parent
run_id = Path(sys.argv[1]).read_text()
client = mlflow.MlflowClient()


def log(step: int) -> None:
    mlflow.log_metric("loss", 1 / (step + 1), step=step)
    mlflow.log_metrics({"auc": step / 1000, "f1": step / 2000}, step=step)
    mlflow.log_param(f"p{step}", step)
    mlflow.set_tag("last", str(step))
    mlflow.log_text(str(step), f"notes/{step}.txt")
    with mlflow.start_run(run_name=f"part {step}", nested=True):
        mlflow.log_metric("auc", step)
        if step % SELDOM == 0:
            log_the_rest(step)


def log_the_rest(step: int) -> None:
    """The fluent API's other writes: to the run, its experiment and the registry."""
    rows = pd.DataFrame({"step": [step]})
    mlflow.log_params({"step": step, "kind": "part"})
    mlflow.set_tags({"kept": step, "dropped": step})
    mlflow.delete_tag("dropped")
    mlflow.log_input(mlflow.data.from_pandas(rows, name=f"rows {step}"), context="training")
    mlflow.log_dict({"step": step}, "model/step.json")
    mlflow.log_table(rows, "rows.json")
    mlflow.log_artifact(sys.argv[1], "files")
    mlflow.set_experiment_tags({f"step {step}": "done"})
    mlflow.create_experiment(f"experiment {step}")
    version = mlflow.register_model(mlflow.get_artifact_uri("model"), "parts")
    client.set_registered_model_alias("parts", "newest", version.version)


def check_the_rest(parts: list[mlflow.entities.Run]) -> None:
    """Each of these runs has written all of it once."""
    steps = sorted(int(part.data.params["step"]) for part in parts)
    for part in parts:
        step = int(part.data.params["step"])
        assert part.data.tags["kept"] == str(step) and "dropped" not in part.data.tags
        assert [each.dataset.name for each in part.inputs.dataset_inputs] == [f"rows {step}"]
        assert {file.path for file in client.list_artifacts(part.info.run_id)} == {"model", "rows.json", "files"}
    assert {f"step {step}" for step in steps} <= set(mlflow.get_experiment("0").tags)
    named = mlflow.search_experiments(filter_string="name LIKE 'experiment %'")
    assert sorted(each.name for each in named) == sorted(f"experiment {step}" for step in steps)
    versions = mlflow.search_model_versions(filter_string="name = 'parts'")
    assert sorted(int(each.version) for each in versions) == list(range(1, len(steps) + 1)), versions
    assert mlflow.artifacts.load_dict("models:/parts@newest/step.json") == {"step": steps[-1]}


def main() -> None:
    steps, end = 0, None
    with mlflow.start_run(run_id=run_id):
        while end is None or steps < end:
            log(steps)
            steps += 1
            if steps == 2:
                (folder / "begun").touch()
            if end is None and (folder / "killed").exists():
                end = steps + AFTERWARDS

    run = client.get_run(run_id)
    assert run.info.status == "FINISHED", run.info
    assert run.data.params == {f"p{step}": str(step) for step in range(steps)}, run.data.params
    assert run.data.tags["last"] == str(steps - 1) and run.data.metrics["auc"] == (steps - 1) / 1000
    for metric in ("loss", "auc", "f1"):
        history = client.get_metric_history(run_id, metric)
        assert sorted(point.step for point in history) == list(range(steps)), (metric, history)
    files = {file.path for file in client.list_artifacts(run_id, "notes")}
    assert files == {f"notes/{step}.txt" for step in range(steps)}, files
    assert mlflow.artifacts.load_text(f"{run.info.artifact_uri}/notes/{steps - 1}.txt") == str(steps - 1)
    parts = client.search_runs(["0"], f"tags.`mlflow.parentRunId` = '{run_id}' AND status = 'FINISHED'")
    assert sorted(part.data.metrics["auc"] for part in parts) == list(range(steps)), parts
    check_the_rest([part for part in parts if part.data.metrics["auc"] % SELDOM == 0])


if __name__ == "__main__":
    main()
