"""Logs models of XGBoost and LightGBM and one that only Python can read, registers them, and writes their predictions."""

import json
import re
import sys
from pathlib import Path

import lightgbm
import mlflow
import mlflow.lightgbm
import mlflow.xgboost
import numpy as np
import pandas as pd
import xgboost

RELEASE = mlflow.__version__.split(".", maxsplit=1)[0]
rng = np.random.default_rng(7)
rows = pd.DataFrame({"amount": rng.exponential(50, 400), "age": rng.integers(18, 90, 400).astype(float)})
fraud = ((rows.amount > 60) ^ (rows.age < 30)).astype(int)


class Constant(mlflow.pyfunc.PythonModel):
    """A model that is nothing but Python."""

    def predict(self, context, model_input, params=None):
        return [0.5] * len(model_input)


def location(name):
    """The path or the name of a model: MLflow 3 has another argument for it."""
    return {"name": name} if RELEASE == "3" else {"artifact_path": name}


def main():
    mlflow.set_experiment("models")
    boosted = xgboost.train({"objective": "binary:logistic"}, xgboost.DMatrix(rows, label=fraud), 20)
    light = lightgbm.train({"objective": "binary", "verbose": -1}, lightgbm.Dataset(rows, label=fraud), 20)
    models = {"xgboost": f"boosted-{RELEASE}", "lightgbm": f"light-{RELEASE}", "python": f"constant-{RELEASE}"}
    some = rows.head(20)
    with mlflow.start_run():
        mlflow.log_metric("auc", 0.75)
        common = {"pip_requirements": []}
        mlflow.xgboost.log_model(boosted, **location("boosted"), registered_model_name=models["xgboost"], **common)
        mlflow.lightgbm.log_model(light, **location("light"), registered_model_name=models["lightgbm"], **common)
        mlflow.pyfunc.log_model(
            python_model=Constant(), **location("constant"), registered_model_name=models["python"], **common
        )
    if RELEASE == "3":
        page = Path(__file__).parents[3].joinpath("docs/integrations/mlflow.md").read_text()
        exec(re.search(r"```python\n(.*?)```", page, re.DOTALL)[1], {"mlflow": mlflow, "model": boosted})
        mlflow.end_run()
        assert mlflow.MlflowClient().get_model_version("fraud", "1").status == "READY"
    again = mlflow.xgboost.load_model(f"models:/{models['xgboost']}/1")
    predictions = boosted.predict(xgboost.DMatrix(some))
    assert np.array_equal(again.predict(xgboost.DMatrix(some)), predictions), "the files come back as they were"
    facts = {
        "amount": some.amount.tolist(),
        "age": some.age.tolist(),
        "models": models,
        "xgboost": [float(prediction) for prediction in predictions],
        "lightgbm": light.predict(some).tolist(),
    }
    with open(sys.argv[1], "w", encoding="utf-8") as file:
        json.dump(facts, file)


if __name__ == "__main__":
    main()
