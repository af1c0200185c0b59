"""Trains tree ensembles with other libraries, for `covey bench training`.

The standard input has a request as JSON: the library, the algorithm, its threads, and how many of the first columns are categories. The files `learnt` and
`measured` in the working directory have the columns one after another and the labels last. What the model answers for the latter goes to the
file `answers`, and what the training cost to the standard output.
"""

import json
import os
import sys
import time
from collections.abc import Callable

import numpy as np

INPUTS = 22
TREES = 100

Floats = np.ndarray
Trained = Callable[[Floats], Floats]
"""Predicts for rows."""


def lightgbm(threads: int, categories: int) -> Callable[[Floats, Floats], Trained]:
    import lightgbm

    parameters = {
        "objective": "binary",
        "num_leaves": 63,
        "learning_rate": 0.1,
        "min_sum_hessian_in_leaf": 1,
        "lambda_l2": 1,
        "num_threads": threads,
        "verbose": -1,
    }

    def train(x: Floats, y: Floats) -> Trained:
        data = lightgbm.Dataset(x, y, categorical_feature=list(range(categories)))
        return lightgbm.train(parameters, data, TREES).predict

    return train


def xgboost(threads: int, categories: int) -> Callable[[Floats, Floats], Trained]:
    import xgboost

    parameters = {
        "objective": "binary:logistic",
        "tree_method": "hist",
        "grow_policy": "lossguide",
        "max_leaves": 63,
        "max_depth": 0,
        "max_bin": 255,
        "learning_rate": 0.1,
        "min_child_weight": 1,
        "lambda": 1,
        "nthread": threads,
    }
    kinds = ["c"] * categories + ["float"] * (INPUTS - categories)

    def train(x: Floats, y: Floats) -> Trained:
        with_kinds = {"feature_types": kinds, "enable_categorical": True, "nthread": threads}
        data = xgboost.QuantileDMatrix(x, y, max_bin=255, **with_kinds)
        booster = xgboost.train(parameters, data, TREES)
        return lambda x: booster.predict(xgboost.DMatrix(x, **with_kinds))

    return train


def sklearn(threads: int, algorithm: str) -> Callable[[Floats, Floats], Trained]:
    from sklearn.ensemble import RandomForestClassifier
    from sklearn.tree import DecisionTreeClassifier

    forest = {"max_depth": 8, "min_samples_leaf": 5, "max_samples": 0.7, "max_features": 0.25}
    model = {
        "decision_tree": DecisionTreeClassifier(max_depth=6, min_samples_leaf=20, random_state=0),
        "random_forest": RandomForestClassifier(30, **forest, n_jobs=threads, random_state=0),
    }[algorithm]

    def train(x: Floats, y: Floats) -> Trained:
        model.fit(x, y)
        return lambda x: model.predict_proba(x)[:, 1]

    return train


def k_means(threads: int) -> Callable[[Floats, Floats], Trained]:
    from sklearn.cluster import KMeans
    from threadpoolctl import threadpool_limits

    def train(x: Floats, _: Floats) -> Trained:
        with threadpool_limits(threads):
            return KMeans(16, max_iter=50, tol=0, random_state=0).fit(x).predict

    return train


def read(path: str) -> tuple[Floats, Floats]:
    columns = np.fromfile(path).reshape(INPUTS + 1, -1)
    return columns[:-1].T.copy(), columns[-1].copy()


def memory_mib(field: str) -> float:
    with open("/proc/self/status") as status:
        line = next(line for line in status if line.startswith(field))
    return int(line.split()[1]) / 1024


def main() -> None:
    # Some libraries print; only the cost may go to the output.
    output = os.fdopen(os.dup(1), "w")
    os.dup2(2, 1)
    request = json.load(sys.stdin)
    if request["algorithm"] == "k_means":
        train = k_means(request["threads"])
    elif request["trainer"] == "sklearn":
        train = sklearn(request["threads"], request["algorithm"])
    else:
        library = {"lightgbm": lightgbm, "xgboost": xgboost}[request["trainer"]]
        train = library(request["threads"], request["categories"])
    baseline_mib = memory_mib("VmRSS")
    x, y = read("learnt")
    # Forgets the peak so far.
    with open("/proc/self/clear_refs", "w") as peak:
        peak.write("5")
    processor, clock = time.process_time(), time.perf_counter()
    trained = train(x, y)
    cost = {
        "cpu_seconds": time.process_time() - processor,
        "wall_seconds": time.perf_counter() - clock,
        "memory_mib": memory_mib("VmHWM") - baseline_mib,
    }
    trained(read("measured")[0]).astype(np.float64).tofile("answers")
    json.dump(cost, output)
    output.close()


if __name__ == "__main__":
    main()
