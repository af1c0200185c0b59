"""Single scikit-learn estimators."""

from __future__ import annotations

from functools import partial

from sklearn import (
    cluster,
    ensemble,
    linear_model,
    mixture,
    naive_bayes,
    neighbors,
    neural_network,
    svm,
    tree,
)
from sklearn.discriminant_analysis import LinearDiscriminantAnalysis

from ..case import Case

_SMALL = {"n_estimators": 6, "max_depth": 4, "random_state": 0}
forest_classifier = partial(ensemble.RandomForestClassifier, **_SMALL)
forest_regressor = partial(ensemble.RandomForestRegressor, **_SMALL)
hist_classifier = partial(ensemble.HistGradientBoostingClassifier, max_iter=6, random_state=0)
hist_regressor = partial(ensemble.HistGradientBoostingRegressor, max_iter=6, random_state=0)
_isolation = partial(ensemble.IsolationForest, n_estimators=8, random_state=0)

TREES = {
    "tree-unpruned": Case(tree.DecisionTreeClassifier(random_state=0), "gaps", "grades"),
    "tree-timestamps": Case(tree.DecisionTreeRegressor(random_state=0), "integers", "price"),
    "forest-tied-votes": Case(forest_classifier(max_depth=None), "numbers", "churn/stay"),
    "forest-balanced": Case(forest_classifier(class_weight="balanced"), "gaps", "2/10/30", has_example=False),
    "forest-multi-target": Case(forest_regressor(), "headers", "two numbers"),
    "forest-labels": Case(forest_classifier(), "array", "1/2/3", method="predict"),
    "extra-trees": Case(ensemble.ExtraTreesClassifier(**_SMALL), "float32", "boolean"),
    "boosting-multiclass": Case(ensemble.GradientBoostingClassifier(**_SMALL), "numbers", "grades"),
    "boosting-exponential": Case(
        ensemble.GradientBoostingClassifier(loss="exponential", **_SMALL), "array", "-1/1"
    ),
    "boosting-huber": Case(ensemble.GradientBoostingRegressor(loss="huber", **_SMALL), "numbers", "price"),
    "hist-early-stopping": Case(hist_classifier(early_stopping=True), "gaps", "0.0/1.0"),
    "hist-categorical": Case(hist_classifier(), "categorical", "grades"),
    "hist-category-codes": Case(hist_regressor(categorical_features=["store"]), "integers", "number"),
    "hist-poisson": Case(hist_regressor(loss="poisson"), "gaps", "count", has_example=False),
    "hist-margin": Case(hist_classifier(), "numbers", "0/1", method="decision_function"),
    "isolation-labels": Case(_isolation(contamination=0.1), "numbers", "none"),
    "isolation-scores": Case(_isolation(max_features=0.5), "array", "none", method="score_samples"),
    "adaboost": Case(ensemble.AdaBoostClassifier(n_estimators=5, random_state=0), "numbers", "1/2/3"),
}

OTHERS = {
    "logistic-binary": Case(linear_model.LogisticRegression(), "small", "boolean", has_example=False),
    "logistic-multiclass": Case(linear_model.LogisticRegression(), "small", "2/10/30"),
    "linear-timestamps": Case(linear_model.LinearRegression(), "integers", "number"),
    "ridge-multi-target": Case(linear_model.Ridge(), "small", "two numbers"),
    "ridge-classifier": Case(linear_model.RidgeClassifier(), "small", "grades"),
    "elastic-net": Case(linear_model.ElasticNet(), "headers", "price"),
    "poisson-regression": Case(linear_model.PoissonRegressor(), "small", "count"),
    "linear-svm": Case(svm.LinearSVC(random_state=0), "small", "-1/1"),
    # Its labels disagree with its probabilities, so `log_model` warns unless a method is chosen.
    "svm-probabilities": Case(
        svm.SVC(probability=True, class_weight="balanced", random_state=0), "small", "0/1", method="predict"
    ),
    "svm-regressor": Case(svm.SVR(), "small", "number"),
    "nearest-neighbors": Case(neighbors.KNeighborsClassifier(4), "small", "grades"),
    "naive-bayes": Case(naive_bayes.GaussianNB(), "numbers", "churn/stay"),
    "discriminant": Case(LinearDiscriminantAnalysis(), "float32", "1/2/3"),
    "perceptron": Case(neural_network.MLPClassifier((8,), tol=0.1, random_state=0), "small", "grades"),
    "k-means": Case(cluster.KMeans(3, random_state=0), "small", "none"),
    "gaussian-mixture": Case(mixture.GaussianMixture(3, random_state=0), "small", "none"),
}
