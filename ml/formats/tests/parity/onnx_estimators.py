"""The models that `onnx_models.py` trains: what scikit-learn has for tables, LightGBM and XGBoost, and small neural networks."""

from collections.abc import Callable
from dataclasses import dataclass
from typing import Any

import numpy as np
import pandas as pd
from lightgbm import LGBMClassifier, LGBMRegressor
from numpy.typing import NDArray
from onnx import ModelProto, TensorProto, helper, numpy_helper
from onnxmltools import convert_lightgbm, convert_xgboost
from onnxmltools.convert.common.data_types import FloatTensorType as MlFloat
from skl2onnx import to_onnx
from skl2onnx.common.data_types import DoubleTensorType, FloatTensorType, Int64TensorType, StringTensorType
from sklearn.calibration import CalibratedClassifierCV
from sklearn.cluster import KMeans
from sklearn.compose import ColumnTransformer
from sklearn.cross_decomposition import PLSRegression
from sklearn.datasets import make_classification, make_regression
from sklearn.decomposition import PCA, TruncatedSVD
from sklearn.discriminant_analysis import LinearDiscriminantAnalysis, QuadraticDiscriminantAnalysis
from sklearn.ensemble import (
    AdaBoostClassifier,
    AdaBoostRegressor,
    BaggingClassifier,
    BaggingRegressor,
    ExtraTreesClassifier,
    ExtraTreesRegressor,
    GradientBoostingClassifier,
    GradientBoostingRegressor,
    HistGradientBoostingClassifier,
    HistGradientBoostingRegressor,
    IsolationForest,
    RandomForestClassifier,
    RandomForestRegressor,
    StackingClassifier,
    StackingRegressor,
    VotingClassifier,
    VotingRegressor,
)
from sklearn.feature_selection import SelectKBest
from sklearn.impute import SimpleImputer
from sklearn.linear_model import (
    BayesianRidge,
    ElasticNet,
    Lasso,
    LinearRegression,
    LogisticRegression,
    PoissonRegressor,
    Ridge,
    RidgeClassifier,
    SGDClassifier,
    SGDRegressor,
)
from sklearn.mixture import GaussianMixture
from sklearn.multiclass import OneVsOneClassifier, OneVsRestClassifier
from sklearn.naive_bayes import BernoulliNB, GaussianNB, MultinomialNB
from sklearn.neighbors import KNeighborsClassifier, KNeighborsRegressor
from sklearn.neural_network import MLPClassifier, MLPRegressor
from sklearn.pipeline import make_pipeline
from sklearn.preprocessing import (
    Binarizer,
    KBinsDiscretizer,
    MaxAbsScaler,
    MinMaxScaler,
    Normalizer,
    OneHotEncoder,
    OrdinalEncoder,
    PolynomialFeatures,
    PowerTransformer,
    RobustScaler,
    StandardScaler,
    TargetEncoder,
)
from sklearn.svm import SVC, SVR, LinearSVC, LinearSVR, NuSVC, OneClassSVM
from sklearn.tree import DecisionTreeClassifier, DecisionTreeRegressor
from xgboost import XGBClassifier, XGBRegressor

OPSETS = {"": 21, "ai.onnx.ml": 3}
Predict = Callable[[pd.DataFrame], NDArray[Any]]
BuiltModel = tuple[ModelProto, pd.DataFrame, Predict | None]


@dataclass
class Case:
    """A model that is trained on demand."""

    name: str
    about: str
    make: Callable[[], BuiltModel]
    small: bool
    # Number of digits that must match, for predictions that are not exact.
    digits: int | None = None


CASES: list[Case] = []


def numeric(classes: int, rows: int = 600, width: int = 8) -> tuple[pd.DataFrame, NDArray[Any]]:
    """Rows of numbers with classes, or with a number to predict if there are none."""
    if classes:
        values, labels = make_classification(
            rows, width, n_informative=5, n_classes=classes, class_sep=0.7, random_state=classes
        )
    else:
        values, labels = make_regression(rows, width, noise=5.0, random_state=7)
        labels = labels / 50.0
    names = [f"x{column}" for column in range(width)]
    return pd.DataFrame(values.astype(np.float32), columns=names), labels


def own_answers(model: Any) -> Predict:
    """The library's own predictions."""

    def prediction(rows: pd.DataFrame) -> NDArray[Any]:
        if hasattr(model, "predict_proba"):
            return model.predict_proba(rows)
        return np.asarray(model.predict(rows), dtype=np.float64)

    return prediction


def on_numbers(
    name: str,
    model: Any,
    classes: int = 0,
    *,
    small: bool = False,
    zipmap: bool = True,
    change: Callable[[pd.DataFrame], pd.DataFrame] = lambda rows: rows,
    rows: int = 600,
    width: int = 8,
    opset: int = 21,
    options: dict[str, Any] | None = None,
) -> None:
    """Adds a model of scikit-learn that is trained on a matrix of numbers."""

    def make() -> BuiltModel:
        table, labels = numeric(classes, rows, width)
        table = change(table)
        model.fit(table.to_numpy(), labels)
        chosen = dict(options or {})
        if classes and not zipmap:
            chosen["zipmap"] = False
        kinds = {"float32": FloatTensorType, "float64": DoubleTensorType, "int64": Int64TensorType}
        kind = kinds[str(table.dtypes.iloc[0])]
        converted = to_onnx(
            model,
            initial_types=[("X", kind([None, table.shape[1]]))],
            options={id(model): chosen} if chosen else None,
            target_opset={"": opset, "ai.onnx.ml": 3 if opset > 14 else 1},
        )
        prediction = own_answers(model)
        return converted, table, lambda rows: prediction(rows.to_numpy())  # type: ignore[arg-type]

    CASES.append(Case(name, str(model).replace("\n", " "), make, small))


def customers(rows: int = 500) -> tuple[pd.DataFrame, NDArray[Any]]:
    """Rows with numbers, some missing, and strings."""
    random = np.random.default_rng(3)
    table = pd.DataFrame(
        {
            "age": random.normal(40, 12, rows).astype(np.float32),
            "income": random.lognormal(3, 1, rows).astype(np.float32),
            "visits": random.integers(0, 30, rows),
            "city": random.choice(["Lima", "Oslo", "Rome", "Zürich"], rows, p=[0.5, 0.3, 0.15, 0.05]),
            "plan": random.choice(["basic", "plus"], rows),
        }
    )
    score = table.age / 10 + table.income / 20 + (table.city == "Rome") * 2 + (table.plan == "plus") + random.normal(0, 1, rows)
    table.loc[random.random(rows) < 0.1, "age"] = np.nan
    return table, score.to_numpy()


def on_customers(name: str, encoder: Any, model: Any, *, small: bool = False, labels: str = "text") -> None:
    """Adds a pipeline that prepares numbers, integers and strings each in its way."""

    def make() -> BuiltModel:
        table, score = customers()
        expected = {
            "text": np.where(score > 6.5, "stays", "leaves"),
            "three": np.digitize(score, [5.5, 7.0]),
            "number": score,
        }[labels]
        prepare = ColumnTransformer(
            [
                ("numbers", make_pipeline(SimpleImputer(strategy="median"), StandardScaler()), ["age", "income"]),
                ("texts", encoder, ["city", "plan"]),
                ("counts", MinMaxScaler(), ["visits"]),
            ]
        )
        pipeline = make_pipeline(prepare, model).fit(table, expected)
        kinds = {"f": FloatTensorType, "i": Int64TensorType}
        types = [(column, kinds.get(table[column].dtype.kind, StringTensorType)([None, 1])) for column in table]
        return to_onnx(pipeline, initial_types=types, target_opset=OPSETS), table, own_answers(pipeline)

    description = f"ColumnTransformer with {encoder}, {model}".replace("\n", " ")
    CASES.append(Case(name, description, make, small))


def with_missing(table: pd.DataFrame) -> pd.DataFrame:
    """Every ninth number is missing."""
    values = table.to_numpy().copy()
    values.ravel()[::9] = np.nan
    return pd.DataFrame(values, columns=table.columns)


def with_categories(table: pd.DataFrame) -> pd.DataFrame:
    """The first column has integers up to 60."""
    table = table.copy()
    table["x0"] = np.minimum(np.abs(table["x0"] * 20).astype(int), 60).astype(np.float32)
    return table


def counts(table: pd.DataFrame) -> pd.DataFrame:
    """Integers that are not negative."""
    return np.floor(np.abs(table) * 3).astype(np.float32)


def boosted(
    name: str, model: Any, classes: int = 0, *, small: bool = False, change: Callable[[pd.DataFrame], pd.DataFrame] = with_missing, **fit: Any
) -> None:
    """Adds a model of LightGBM or XGBoost."""

    def make() -> BuiltModel:
        table, labels = numeric(classes)
        table = change(table)
        model.fit(table.to_numpy(), labels, **fit)
        convert = convert_lightgbm if "LGBM" in type(model).__name__ else convert_xgboost
        types = [("X", MlFloat([None, table.shape[1]]))]
        prediction = own_answers(model)
        return convert(model, initial_types=types, target_opset=15), table, lambda rows: prediction(rows.to_numpy())  # type: ignore[arg-type]

    CASES.append(Case(name, f"{type(model).__name__} {fit or ''}", make, small))


def network(name: str, layers: list[tuple[str, list[tuple[int, ...]], dict[str, Any]]], *, small: bool = False, width: int = 8) -> None:
    """Adds a neural network of these operators, each with the shapes of its weights, as PyTorch and Keras write them."""

    def make() -> BuiltModel:
        random = np.random.default_rng(len(layers))
        value, nodes, weights = "x", [], []
        for position, (operator, shapes, attributes) in enumerate(layers):
            names = [f"w{position}_{index}" for index in range(len(shapes))]
            for weight, shape in zip(names, shapes):
                values = random.normal(0, 0.5, shape)
                # The last weight of a normalisation is a variance.
                values = np.abs(values) + 0.1 if operator == "BatchNormalization" and weight == names[-1] else values
                weights.append(numpy_helper.from_array(values.astype(np.float32), weight))
            nodes.append(helper.make_node(operator, [value, *names], [f"v{position}"], **attributes))
            value = f"v{position}"
        graph = helper.make_graph(
            nodes,
            "network",
            [helper.make_tensor_value_info("x", TensorProto.FLOAT, ["rows", width])],
            [helper.make_tensor_value_info(value, TensorProto.FLOAT, ["rows", None])],
            weights,
        )
        model = helper.make_model(graph, opset_imports=[helper.make_opsetid("", 17)], ir_version=8)
        return model, numeric(0, width=width)[0], None

    CASES.append(Case(name, " ".join(operator for operator, _, _ in layers), make, small))


# Linear models.
on_numbers("logistic_regression", LogisticRegression(), 2, small=True)
on_numbers("logistic_regression_three", LogisticRegression(), 3)
on_numbers("logistic_regression_six_plain", LogisticRegression(), 6, zipmap=False)
on_numbers("logistic_regression_wide", LogisticRegression(max_iter=200), 3, width=300)
on_numbers("linear_discriminant", LinearDiscriminantAnalysis(), 3)
on_numbers("quadratic_discriminant", QuadraticDiscriminantAnalysis(reg_param=0.1), 3)
on_numbers("ridge_classifier", RidgeClassifier(), 3)
on_numbers("sgd_log_loss", SGDClassifier(loss="log_loss", random_state=0), 2)
on_numbers("sgd_log_loss_three", SGDClassifier(loss="log_loss", random_state=0), 3)
on_numbers("sgd_modified_huber", SGDClassifier(loss="modified_huber", random_state=0), 3)
on_numbers("sgd_hinge", SGDClassifier(random_state=0), 3)
on_numbers("linear_svc", LinearSVC(), 2)
on_numbers("linear_regression", LinearRegression(), small=True)
on_numbers("linear_regression_wide", LinearRegression(), width=400)
on_numbers("ridge", Ridge())
on_numbers("lasso", Lasso(0.01))
on_numbers("elastic_net", ElasticNet(0.01))
on_numbers("bayesian_ridge", BayesianRidge())
on_numbers("sgd_regressor", SGDRegressor(random_state=0))
on_numbers("linear_svr", LinearSVR())
on_numbers("partial_least_squares", PLSRegression(3))


def positive(model: Any) -> Any:
    """A model of numbers that are not negative, trained on the squares."""
    fit = model.fit
    model.fit = lambda rows, labels: fit(rows, labels**2)
    return model


on_numbers("poisson_regressor", positive(PoissonRegressor()))

# Trees.
on_numbers("decision_tree", DecisionTreeClassifier(max_depth=5, random_state=0), 3)
on_numbers("decision_tree_regressor", DecisionTreeRegressor(max_depth=6, random_state=0))
on_numbers("random_forest", RandomForestClassifier(12, max_depth=5, random_state=0), 3, small=True)
on_numbers("random_forest_binary", RandomForestClassifier(100, random_state=0), 2, zipmap=False)
on_numbers("random_forest_regressor", RandomForestRegressor(100, random_state=0))
on_numbers("extra_trees", ExtraTreesClassifier(50, random_state=0), 3)
on_numbers("extra_trees_regressor", ExtraTreesRegressor(50, random_state=0))
on_numbers("gradient_boosting", GradientBoostingClassifier(n_estimators=80, random_state=0), 2)
on_numbers("gradient_boosting_three", GradientBoostingClassifier(n_estimators=8, max_depth=2, random_state=0), 3, small=True)
on_numbers("gradient_boosting_regressor", GradientBoostingRegressor(n_estimators=80, random_state=0))
on_numbers("hist_gradient_boosting", HistGradientBoostingClassifier(max_iter=60), 2, change=with_missing)
on_numbers("hist_gradient_boosting_three", HistGradientBoostingClassifier(max_iter=40), 3, change=with_missing)
on_numbers(
    "hist_gradient_boosting_regressor", HistGradientBoostingRegressor(max_iter=8, max_leaf_nodes=8), change=with_missing, small=True
)
on_numbers("ada_boost", AdaBoostClassifier(n_estimators=10, random_state=0), 3, small=True)
on_numbers("ada_boost_regressor", AdaBoostRegressor(n_estimators=10, random_state=0))
on_numbers("bagging", BaggingClassifier(n_estimators=8, random_state=0), 3)
on_numbers("bagging_regressor", BaggingRegressor(n_estimators=8, random_state=0))
on_numbers("isolation_forest", IsolationForest(n_estimators=10, random_state=0))

# Support vectors, neighbours, naive Bayes, mixtures.
on_numbers("svc", SVC(), 2, rows=200)
on_numbers("svc_three", SVC(), 3, rows=200)
on_numbers("svc_probability", SVC(probability=True, random_state=0), 3, rows=60, width=7, small=True)
on_numbers("svc_polynomial", SVC(kernel="poly", probability=True, random_state=0), 2, rows=200)
on_numbers("svc_sigmoid", SVC(kernel="sigmoid", probability=True, random_state=0), 3, rows=200)
on_numbers("svc_linear", SVC(kernel="linear", probability=True, random_state=0), 3, rows=200)
on_numbers("nu_svc", NuSVC(), 3, rows=200)
on_numbers("svr", SVR(), rows=200)
on_numbers("svr_polynomial", SVR(kernel="poly", degree=2), rows=200)
on_numbers("one_class_svm", OneClassSVM(), rows=200)
on_numbers("nearest_neighbours", KNeighborsClassifier(), 3, rows=200, small=True)
on_numbers("nearest_neighbours_regressor", KNeighborsRegressor(weights="distance"), rows=200)
on_numbers("gaussian_naive_bayes", GaussianNB(), 3, small=True)
on_numbers("bernoulli_naive_bayes", BernoulliNB(), 3)
on_numbers("multinomial_naive_bayes", MultinomialNB(), 3, change=counts)
on_numbers("gaussian_mixture", GaussianMixture(3, random_state=0))
on_numbers("k_means", KMeans(4, random_state=0))

# Neural networks.
on_numbers("mlp", MLPClassifier((20, 10), max_iter=60, random_state=0), 2)
on_numbers("mlp_three", MLPClassifier((12,), activation="tanh", max_iter=60, random_state=0), 3, small=True)
on_numbers("mlp_logistic", MLPClassifier((30,), activation="logistic", max_iter=60, random_state=0), 12, rows=1200, width=12)
on_numbers("mlp_regressor", MLPRegressor(hidden_layer_sizes=(20, 10), max_iter=100, random_state=0))
on_numbers("mlp_wide", MLPRegressor(hidden_layer_sizes=(300, 300), max_iter=10, random_state=0))
network(
    "network_gemm",
    [
        ("Gemm", [(16, 8), (16,)], {"transB": 1}),
        ("Relu", [], {}),
        ("Gemm", [(8, 16), (8,)], {"transB": 1}),
        ("LeakyRelu", [], {"alpha": 0.1}),
        ("Gemm", [(3, 8), (3,)], {"transB": 1}),
        ("Softmax", [], {"axis": -1}),
    ],
    small=True,
)
network(
    "network_normalised",
    [
        ("Gemm", [(32, 8), (32,)], {"transB": 1}),
        ("Tanh", [], {}),
        ("BatchNormalization", [(32,), (32,), (32,), (32,)], {}),
        ("MatMul", [(32, 20)], {}),
        ("Add", [(20,)], {}),
        ("Softmax", [], {}),
    ],
)
network(
    "network_torch",
    [
        ("Gemm", [(24, 8), (24,)], {"transB": 1}),
        ("BatchNormalization", [(24,), (24,), (24,), (24,)], {}),
        ("Relu", [], {}),
        ("Gemm", [(10, 24), (10,)], {"transB": 1}),
        ("BatchNormalization", [(10,), (10,), (10,), (10,)], {}),
        ("Elu", [], {}),
        ("Gemm", [(1, 10), (1,)], {"transB": 1}),
    ],
)
network(
    "network_keras",
    [
        ("MatMul", [(8, 24)], {}),
        ("BatchNormalization", [(24,), (24,), (24,), (24,)], {}),
        ("Softplus", [], {}),
        ("MatMul", [(24, 10)], {}),
        ("Add", [(10,)], {}),
        ("Selu", [], {}),
        ("MatMul", [(10, 2)], {}),
        ("Softsign", [], {}),
        ("HardSigmoid", [], {}),
    ],
)
network(
    "network_sigmoid",
    [("MatMul", [(8, 40)], {}), ("Add", [(40,)], {}), ("Sigmoid", [], {}), ("MatMul", [(40, 1)], {}), ("Add", [(1,)], {}), ("Sigmoid", [], {})],
)


def joined_trees(name: str, *, small: bool = False) -> None:
    """Adds a `TreeEnsemble` of version 5, which no converter writes yet: random trees with sets of categories."""

    def make() -> BuiltModel:
        random = np.random.default_rng(5)
        depth, trees = 4, 20
        lists: dict[str, list[int]] = {key: [] for key in ("column", "mode", "yes", "no", "yes_leaf", "no_leaf", "missing")}
        splits: list[float] = []
        members: list[float] = []
        leaves: list[float] = []
        roots = []
        for _ in range(trees):
            first = len(splits)
            roots.append(first)
            for node in range(2**depth - 1):
                mode = int(random.choice([0, 1, 2, 3, 6]))
                column = 0 if mode == 6 else int(random.integers(1, 8))
                lists["column"].append(column)
                lists["mode"].append(mode)
                lists["missing"].append(int(random.integers(0, 2)))
                splits.append(float(np.float32(random.normal())))
                if mode == 6:
                    members += [float(member) for member in random.choice(60, 4, replace=False)] + [float("nan")]
                for side, child in (("yes", 2 * node + 1), ("no", 2 * node + 2)):
                    if child < 2**depth - 1:
                        lists[side].append(first + child)
                        lists[f"{side}_leaf"].append(0)
                    else:
                        lists[side].append(len(leaves))
                        lists[f"{side}_leaf"].append(1)
                        leaves.append(float(random.normal()))

        def floats(values: list[float]) -> TensorProto:
            return numpy_helper.from_array(np.array(values, np.float32))

        node = helper.make_node(
            "TreeEnsemble",
            ["x"],
            ["y"],
            domain="ai.onnx.ml",
            n_targets=3,
            aggregate_function=1,
            post_transform=3,
            tree_roots=roots,
            nodes_splits=floats(splits),
            nodes_modes=numpy_helper.from_array(np.array(lists["mode"], np.uint8)),
            nodes_featureids=lists["column"],
            nodes_truenodeids=lists["yes"],
            nodes_falsenodeids=lists["no"],
            nodes_trueleafs=lists["yes_leaf"],
            nodes_falseleafs=lists["no_leaf"],
            nodes_missing_value_tracks_true=lists["missing"],
            membership_values=floats(members),
            leaf_targetids=[leaf % 3 for leaf in range(len(leaves))],
            leaf_weights=floats(leaves),
        )
        ends = [helper.make_tensor_value_info(end, TensorProto.FLOAT, [None, size]) for end, size in (("x", 8), ("y", 3))]
        graph = helper.make_graph([node], "trees", ends[:1], ends[1:])
        sets = [helper.make_opsetid("", 21), helper.make_opsetid("ai.onnx.ml", 5)]
        return helper.make_model(graph, opset_imports=sets, ir_version=10), with_missing(with_categories(numeric(0)[0])), None

    CASES.append(Case(name, "TreeEnsemble", make, small))


joined_trees("trees_joined", small=True)

# Other types and older versions.
def doubles(table: pd.DataFrame) -> pd.DataFrame:
    """The same numbers as `double`."""
    return table.astype(np.float64)


def wholes(table: pd.DataFrame) -> pd.DataFrame:
    """Integers."""
    return (table * 5).astype(np.int64)


on_numbers("doubles_logistic", make_pipeline(StandardScaler(), LogisticRegression()), 3, change=doubles, zipmap=False)
on_numbers("doubles_forest", RandomForestClassifier(10, random_state=0), 3, change=doubles)
on_numbers("doubles_network", MLPClassifier((9,), max_iter=50, random_state=0), 3, change=doubles, zipmap=False)
on_numbers("doubles_linear", Ridge(), change=doubles)
on_numbers("wholes_logistic", make_pipeline(StandardScaler(), LogisticRegression()), 3, change=wholes)
on_numbers("wholes_forest", RandomForestClassifier(10, random_state=0), 3, change=wholes)
on_numbers("wholes_boosting", GradientBoostingRegressor(n_estimators=10, random_state=0), change=wholes)
on_numbers("wholes_scaled", make_pipeline(MinMaxScaler(), SVC(probability=True, random_state=0)), 2, change=wholes, rows=200)
for opset in (9, 11, 12, 13, 15, 18):
    chain = make_pipeline(MinMaxScaler(), PCA(5), MLPClassifier((9,), max_iter=50, random_state=0))
    on_numbers(f"version_{opset}_network", chain, 3, opset=opset)
    on_numbers(f"version_{opset}_calibrated", CalibratedClassifierCV(GaussianNB()), 3, opset=opset)
    on_numbers(f"version_{opset}_bagging", BaggingClassifier(LogisticRegression(), 3, random_state=0), 3, opset=opset)

# Ensembles of others.
parts = [("line", LogisticRegression()), ("tree", DecisionTreeClassifier(max_depth=3, random_state=0))]
on_numbers("stacking", StackingClassifier(parts), 3)
on_numbers("voting", VotingClassifier(parts, voting="soft", flatten_transform=False), 3)
numbers = [("line", LinearRegression()), ("tree", DecisionTreeRegressor(max_depth=3, random_state=0))]
on_numbers("stacking_regressor", StackingRegressor(numbers))
on_numbers("voting_regressor", VotingRegressor(numbers))
on_numbers("calibrated", CalibratedClassifierCV(LinearSVC()), 3)
on_numbers("calibrated_binary", CalibratedClassifierCV(GaussianNB()), 2)
on_numbers("calibrated_isotonic", CalibratedClassifierCV(GaussianNB(), method="isotonic"), 2)
on_numbers("one_versus_rest", OneVsRestClassifier(LogisticRegression()), 3)
on_numbers("voting_hard", VotingClassifier(parts, flatten_transform=False), 3)
on_numbers("voting_hard_binary", VotingClassifier(parts, flatten_transform=False), 2)
on_numbers("one_versus_one", OneVsOneClassifier(LogisticRegression()), 3)

# Preparations.
for step in [
    StandardScaler(),
    RobustScaler(),
    MaxAbsScaler(),
    MinMaxScaler(clip=True),
    Normalizer(),
    Normalizer("l1"),
    Normalizer("max"),
    Binarizer(threshold=0.3),
    KBinsDiscretizer(4, encode="ordinal", quantile_method="averaged_inverted_cdf"),
    PolynomialFeatures(2),
    PowerTransformer(),
    PCA(4),
    TruncatedSVD(4),
    SelectKBest(k=4),
]:
    kind = type(step).__name__ + (f"_{step.norm}" if isinstance(step, Normalizer) else "")
    on_numbers(f"prepare_{kind.lower()}", make_pipeline(step, LogisticRegression()), 2, rows=300)
on_numbers("prepare_imputer", make_pipeline(SimpleImputer(), RobustScaler(), Ridge()), change=with_missing)

# Tables with strings.
one_hot = OneHotEncoder(handle_unknown="ignore")
on_customers("customers_logistic", one_hot, LogisticRegression(max_iter=500), small=True)
on_customers("customers_forest", one_hot, RandomForestClassifier(20, max_depth=6, random_state=0), labels="three")
on_customers("customers_boosting", OrdinalEncoder(), GradientBoostingRegressor(n_estimators=6, random_state=0), labels="number", small=True)
on_customers("customers_unknown", OrdinalEncoder(handle_unknown="use_encoded_value", unknown_value=-1), LogisticRegression(max_iter=500))
on_customers("customers_rare", OneHotEncoder(min_frequency=60, handle_unknown="infrequent_if_exist"), Ridge(), labels="number")
on_customers("customers_dropped", OneHotEncoder(drop="first"), MLPClassifier((8,), max_iter=50, random_state=0))
on_customers("customers_targets", TargetEncoder(), HistGradientBoostingClassifier(max_iter=10))

# Other libraries.
boosted("lightgbm", LGBMClassifier(n_estimators=6, num_leaves=8, verbose=-1), 3, small=True)
boosted("lightgbm_binary", LGBMClassifier(n_estimators=60, verbose=-1), 2)
boosted("lightgbm_regressor", LGBMRegressor(n_estimators=60, verbose=-1))
boosted(
    "lightgbm_categories",
    LGBMClassifier(n_estimators=20, min_data_per_group=5, cat_smooth=1, verbose=-1),
    2,
    change=with_categories,
    categorical_feature=[0],
)
boosted("xgboost", XGBClassifier(n_estimators=6, max_depth=3), 2, small=True)
boosted("xgboost_three", XGBClassifier(n_estimators=40, max_depth=4), 3)
boosted("xgboost_regressor", XGBRegressor(n_estimators=60, max_depth=4))
