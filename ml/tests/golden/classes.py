"""Writes scikit-learn's results for three named classes, and for clusters, on the rows of `models.json`.

Run once by hand in a virtual environment outside the tree:
    pip install numpy scikit-learn && python classes.py
Versions used for the committed file: numpy 2.4.6, scikit-learn 1.9.1.
"""

import json
import pathlib

import numpy as np
from scipy.special import softmax
from sklearn.cluster import KMeans
from sklearn.linear_model import LogisticRegression
from sklearn.naive_bayes import CategoricalNB, GaussianNB

HERE = pathlib.Path(__file__).parent


def standardise(v):
    return np.where(np.isnan(v), 0.0, (v - np.nanmean(v)) / np.nanstd(v))


rows = json.loads((HERE / "models.json").read_text())
x = np.array(rows["x"])
y = np.array([np.nan if v is None else v for v in rows["y"]])
colours = np.array(["" if c is None else c for c in rows["colour"]])
names = sorted(set(colours) - {""})
design = np.column_stack(
    [standardise(x), standardise(y), np.isnan(y)] + [colours == name for name in names] + [colours == ""]
).astype(float)

rng = np.random.default_rng(4)
scores = np.column_stack([0.4 * (x - 10), 1.2 * (colours == "red") - 0.5 * np.nan_to_num(y), np.zeros(len(x))])
scores += rng.gumbel(0, 1, scores.shape)
labels = np.array(["fraud", "chargeback", "none"])[scores.argmax(axis=1)]

logistic = LogisticRegression(C=0.7, solver="newton-cholesky", tol=1e-14, max_iter=1000).fit(design, labels)
numbers, categories = design[:, :2], np.column_stack([np.isnan(y), design[:, 3:].argmax(axis=1)])
bayes = GaussianNB(var_smoothing=1e-3).fit(numbers, labels).predict_joint_log_proba(numbers)
bayes += CategoricalNB(fit_prior=False).fit(categories, labels).predict_joint_log_proba(categories)
clusters = {str(k): KMeans(k, n_init=50, tol=0, max_iter=1000, random_state=1).fit(design).inertia_ for k in (2, 4, 8)}
(HERE / "classes.json").write_text(json.dumps({
    "labels": labels.tolist(), "classes": logistic.classes_.tolist(),
    "coefficients": logistic.coef_.tolist(), "intercepts": logistic.intercept_.tolist(),
    "logistic": logistic.predict_proba(design).tolist(),
    "bayes": softmax(bayes, axis=1).tolist(),
    "inertia": clusters,
}) + "\n")
