"""A training set with the user's column names, and the ways to get a model from it."""

from __future__ import annotations

import uuid
from collections.abc import Callable, Mapping, Sequence
from typing import TYPE_CHECKING, Any, TypeAlias, TypeVar

import pyarrow as pa
import pyarrow.compute as pc

from ..backtesting import Backtest
from ..calls import checked
from ..catalog.declared import EVENT_TIME
from ..definitions import Search
from ..errors import InvalidError, NotFoundError, StateError, warn
from ..frame import Frame, as_table
from ..offline import datasets
from ..offline.datasets import TrainingSet
from ..presentation.display import printable, table_html
from ..registry.models import Logged
from ..transport import api, effects
from ..wire import definitions_pb2, registry_pb2
from ..wire import features_pb2 as wire
from . import export, yaml_text
from .compiler import Compiled, Target
from .declaring import Catalog, declare, name_in_use, run
from .model import FittedModel
from .names import digest, stored_name
from .versions import micros

if TYPE_CHECKING:
    import pandas

Parameters: TypeAlias = Mapping[str, float | str | None]
_Result = TypeVar("_Result")
HOLDOUT_FRACTION = 0.2
# A larger training set stays on the nodes until its rows are used.
_EAGER_ROWS_MAX = 100_000


class TrainingData(TrainingSet):
    """For each example its ID or keys, its time, its features and its label, in the order of time."""

    def __init__(
        self,
        target: Target,
        compiled: Compiled,
        manifest: wire.DatasetManifest,
        *,
        is_binary: bool | None = None,
    ) -> None:
        self.target, self.compiled, self.spec = target, compiled, manifest.spec
        self.client, events = target.events.client, target.events

        names = {stored_name(it): it for it in target.keys or events.keys} | {EVENT_TIME: events.time}
        names |= {it: it for it in ("horizon", "target_time") if target.grid} | compiled.inputs
        names |= {} if target.label is None else {manifest.spec.label: target.label}
        super().__init__(pa.table({}), manifest)
        # The stored name of each column.
        self._stored = {name: stored for stored, name in names.items() if stored in manifest.columns}
        self._rows, self._is_binary, self._is_loaded = manifest.rows, is_binary, False
        self.label, self.timestamp = target.label, events.time
        # The names of the model's inputs.
        self.features = list(compiled.inputs.values())
        # Its rows remain available if the training set is deleted.
        if manifest.rows <= _EAGER_ROWS_MAX:
            self._load()

    @property
    def arrow(self) -> pa.Table:
        """The Arrow table. A large one is downloaded when it is first used."""
        self._load()
        return as_table(self._data)

    @arrow.setter
    def arrow(self, table: pa.Table) -> None:
        self._data, self._is_loaded = table, True

    @property
    def columns(self) -> list[str]:
        """The names of the columns."""
        return super().columns if self._is_loaded else list(self._stored)

    def to_pylist(self) -> list[dict[str, Any]]:
        """The rows as dictionaries."""
        self._load()
        return super().to_pylist()

    def __len__(self) -> int:
        return super().__len__() if self._is_loaded else self._rows

    def _repr_html_(self) -> str:
        return super()._repr_html_() if self._is_loaded else table_html(self.columns, [], self._summary())

    def _lines(self) -> list[str]:
        return super()._lines() if self._is_loaded else [printable("  ".join(self.columns))]

    def _load(self) -> None:
        if not self._is_loaded:
            rows = self._following_rewrites(lambda: self.client.dataset(self.name, self.version).arrow)
            self.arrow = pa.table({name: rows[stored] for name, stored in self._stored.items()})

    def _following_rewrites(self, use: Callable[[], _Result]) -> _Result:
        """Uses this version. If an erasure has rewritten it, this object becomes the new one."""
        while True:
            try:
                return use()
            except (StateError, NotFoundError):
                rewritten = run(self.client, datasets.successor(self.name, self.version))
                if rewritten is None:
                    raise
            warn(
                f"`{self.name}@{self.version}` held entities that were erased; "
                f"using `{self.name}@{rewritten.version}`, which lacks their examples"
            )
            self.version = rewritten.version
            self.sha256 = rewritten.content_sha256
            self._rows = rewritten.rows
            self._is_loaded = False

    @property
    def X(self) -> pandas.DataFrame:  # noqa: N802 (the convention of scikit-learn)
        """The features. Strings are categories, and booleans with nulls are floats."""
        frame = Frame(self.arrow.select(self.features)).to_pandas()
        for name in self.features:
            if self[name].type == pa.string():
                frame[name] = frame[name].astype("category")
            elif self[name].type == pa.bool_() and self[name].null_count:
                frame[name] = frame[name].astype("float64")
        return frame

    @property
    def y(self) -> pandas.Series[Any]:
        """The labels."""
        return Frame(self.arrow.select([self._label()])).to_pandas()[self._label()]

    @property
    def ids(self) -> pandas.DataFrame:
        """The ID or keys and the time of each example, in the order of `X` and `y`."""
        names = [*(self.target.keys or self.target.events.keys), self.timestamp]
        names += ["horizon", "target_time"] if self.target.grid else []
        return Frame(self.arrow.select([it for it in names if it in self.columns])).to_pandas()

    @property
    def until_micros(self) -> int:
        """The exclusive end of the period that the labels describe."""
        if self.spec.spine.HasField("grid"):
            return self.spec.spine.grid.until_micros
        if self.spec.spine.HasField("view"):
            return self.spec.spine.view.until_micros
        return int(micros(self[self.timestamp]).max()) + 1

    @property
    def default_algorithm(self) -> str:
        """Boosted trees: a classifier for booleans, strings, and 0 and 1, and otherwise a regressor.

        Without a label, it is a Gaussian mixture, whose prediction is an anomaly score.
        """
        if (label := self.label) is None:
            return "gaussian_mixture"
        if self.target.grid:
            has_classes = False
        elif self._is_binary is not None:
            has_classes = self._is_binary or self.target.events.columns[label] == "string"
        else:
            labels = self[label]
            has_classes = labels.type == pa.string() or set(pc.unique(labels)[:3].to_pylist()) <= {0, 1}
        return "gradient_boosting" if has_classes else "gradient_boosting_regression"

    @checked
    def train(
        self,
        algorithm: str | None = None,
        *,
        parameters: Parameters | None = None,
        holdout_fraction: float = HOLDOUT_FRACTION,
        quantiles: Sequence[float] = (),
        search: Search | None = None,
        seed: int = 0,
    ) -> FittedModel:
        """Trains a model version, or returns the one with the same data and arguments. Deploys nothing.

        Args:
            algorithm: An algorithm of `Client.train`. Defaults to `default_algorithm`.
            parameters: Its hyperparameters.
            holdout_fraction: The share of the latest examples that only measure the model.
            quantiles: Quantiles to predict too, such as `[0.1, 0.9]`, which yields the outputs `p10` and
                `p90`. The prediction is then the median.
            search: A hyperparameter search to run first.
            seed: The random seed.
        """
        if not all(isinstance(it, float) and 0 < it < 1 for it in quantiles):
            raise InvalidError(f"`quantiles` is {quantiles!r}", "pass numbers between 0 and 1")
        settings = {"holdout_fraction": holdout_fraction, **(parameters or {})}

        def fit(model: str, quantile: float) -> FittedModel:
            objective: Parameters = {"objective": "quantile", "quantile": quantile} if len(quantiles) else {}
            chosen = algorithm or self.default_algorithm
            given = {**settings, **objective}
            return self._following_rewrites(
                lambda: self.fit(model, given, algorithm=chosen, search=search, seed=seed)
            )

        model = fit(self.service, 0.5)
        for level in sorted(set(quantiles) - {0.5}):
            output = f"p{level * 100:g}".replace(".", "_")
            model.quantiles[output] = (level, fit(f"{self.service}_{output}", level))
        return model

    def fit(self, model: str, parameters: Parameters, **options: Any) -> FittedModel:
        """Like `Client.train`, unless the model has a version with the same data and arguments."""
        request = registry_pb2.ListVersionsRequest(model=model)
        try:
            existing = list(run(self.client, effects.call(api.LIST_VERSIONS, request)).versions)
        except NotFoundError:
            existing = []
        if any(it.spec.service != self.service for it in existing):
            raise name_in_use("model", model)
        exclude = self.compiled.intermediates
        arguments = (exclude, sorted(parameters.items()), options)
        jobs = [
            f"{self.service}-{digest(self.name, self.version, it, *arguments)}" for it in self.identities()
        ]
        # A version that was restored or copied from another project has no training set here.
        own = (it for it in existing if it.spec.lineage.dataset == self.name)
        number = next((it.number for it in own if any(job in it.spec.lineage.job for job in jobs)), None)
        if number is None:
            # The ID of a failed job, or of one whose version was deleted, stays taken.
            job = f"{jobs[0]}-{uuid.uuid4().hex[:8]}"
            options |= {"job": job, "parameters": parameters, "exclude": exclude}
            number = self.client.train(self, model=model, **options).version
        return FittedModel.of(self, model, number)

    def identities(self) -> list[int | str]:
        """What the name of a job or a run on these rows may be derived from. New names use the first.

        Those names are public, and the file's hash would confirm a guess at a masked value. They therefore
        use the creation time of a version with that hash. Only release 0.4 used the hash itself.
        """
        versions = run(self.client, datasets.versions(self.name, chunks_of=self.version))
        own = [it for it in versions if it.version == self.version]
        same = [it for it in versions if self.sha256 and it.content_sha256 == self.sha256]
        return [*(it.created_at_micros for it in own + same), self.sha256]

    def backtest(self, **options: Any) -> Backtest:
        """Runs a rolling backtest of a forecast, with the options of `Client.backtest`."""
        self.declare()
        exclude = [*self.compiled.intermediates, *options.pop("exclude", ())]
        return self.client.backtest(f"{self.name}@{self.version}", exclude=exclude, **options)

    def declare(self) -> None:
        """Makes these features the current ones of the service again, for `Client.features`."""
        declare(self.client, self.compiled.entities, self.compiled.views, self.compiled.service)

    def to_yaml(self) -> str:
        """The entities, views, service and dataset, for review and `covey apply`."""
        return yaml_text.to_yaml(self.definitions())

    def definitions(self) -> list[definitions_pb2.Definition]:
        """The messages that `to_yaml` exports."""
        return export.dataset_definitions(Catalog(self.client), self.compiled.service, self.spec)

    def import_arguments(self, model: object) -> tuple[list[str], pandas.DataFrame]:
        """For `Client.log_model`: the features that a model was fitted on, in its order, and their values."""
        stored = {name: it for it, name in self.compiled.inputs.items()}
        # LightGBM replaces the spaces in names.
        spellings = {it.replace(" ", "_"): it for it in stored} | {it: it for it in stored}
        fitted = _fitted_names(model)
        if unknown := [it for it in fitted if it not in spellings]:
            reason = f"the model was fitted on `{unknown[0]}`, which is not a feature of `data`"
            raise InvalidError(reason, "fit it on columns of `data.X`")
        names = [spellings[it] for it in fitted] or self.features
        return [stored[it] for it in names], self.X[names]

    def imported(self, version: Logged) -> FittedModel:
        """For `Client.log_model`: the version, as one that can be deployed."""
        return FittedModel(**vars(version), data=self)

    def _label(self) -> str:
        if self.label is None:
            raise InvalidError("the training set has no label", "pass `label` to `training_set`")
        return self.label


def _fitted_names(model: object) -> list[str]:
    """The column names that a library has recorded. Empty for a model that was fitted on an array."""
    for attribute in ("feature_names_in_", "feature_names_", "feature_names", "feature_name"):
        if (found := getattr(model, attribute, None)) is not None:
            names = [str(it) for it in (found() if callable(found) else found)]
            is_generated = all(it in (f"Column_{index}", str(index)) for index, it in enumerate(names))
            return [] if is_generated else names
    return []
