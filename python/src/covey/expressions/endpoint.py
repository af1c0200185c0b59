"""A deployed model of expressions: scoring, labels, retraining and rollback."""

from __future__ import annotations

import re
from collections.abc import Iterable, Mapping, Sequence
from typing import TYPE_CHECKING, Any

import pyarrow as pa

from ..calls import checked
from ..definitions import Gate
from ..deployments import replays
from ..deployments.recommending import Recommendations
from ..deployments.replayed import Replayed
from ..deployments.rollouts import find_deployment
from ..deployments.serving import Predictions
from ..errors import InvalidError, StateError
from ..frame import Frame
from ..observability.labeling import Labelled
from ..offline import datasets
from ..offline.pipelines import runs_of
from ..presentation.progress import ProgressCallback
from ..registry.versions import find_version
from ..transport import api, effects
from ..values.arguments import Names, names
from ..values.calendars import local_timestamp
from ..values.durations import Duration, Timestamp
from ..wire import definitions_pb2 as wire
from ..wire import features_pb2, monitoring_pb2, registry_pb2, serving_pb2
from . import (
    deletion,
    deploying,
    export,
    forecasts,
    labeling,
    loop,
    replaying,
    reports,
    retraining,
    scoring,
    versions,
    yaml_text,
)
from .compiler import Compiled, Target
from .declaring import Catalog, annotated, run
from .events import Events
from .expression import Expression
from .model import FittedModel
from .names import user_name
from .training_data import Parameters

if TYPE_CHECKING:
    from ..client import Client


class Endpoint:
    """Opens an endpoint that `deploy` has created, also in another process.

    Args:
        client: The client.
        name: The endpoint's name, which is also that of its deployment and its monitor.
    """

    def __init__(self, client: Client, name: str) -> None:
        self.client, self.name = client, name
        # The features of the versions that this object has deployed or trained.
        self._features: dict[int, Compiled] = {}
        self.service = self.serving().spec.service
        origin = annotated(Catalog(client).services.get(self.service))
        if "label" not in origin:
            raise InvalidError(f"deployment `{name}` was not made from expressions", "use `Client.predict`")
        self.events = Events(client, origin["source"])
        grid = forecasts.grid_of(self._grid()) if origin["keys"] else None
        self.target = Target(self.events, origin["label"], grid, tuple(origin["keys"]))

    @property
    def version(self) -> int:
        """The model version that serves. During a rollout, it is the stable one."""
        return self.serving().number

    @checked
    def score(
        self,
        rows: object,
        *,
        record: bool = False,
        features: bool = False,
        explain: bool = False,
        request_id: str | None = None,
    ) -> Predictions:
        """Scores events as of their times, or as of now. Those with an ID are logged.

        Args:
            rows: One event or several, in any form that `Client.events` accepts. For a forecast, rows with
                the keys, the origin as their time, and a `horizon`.
            record: Whether to store the events, so that later windows and training sets have them.
            features: Whether to return the features too.
            explain: Whether to compute each feature's contribution, in `explanations`.
            request_id: With `record`, makes a retry return the first result, as in `Client.predict`. It also
                saves the read that looks for stored events, so the rows must be complete.
        """
        table = self.events.read(rows)
        options: dict[str, Any] = {"features": features, "explain": explain}
        if self.target.grid:
            if record:
                raise InvalidError("a forecast has no event to `record`", "store events with `Client.events`")
            return self._forecast(table, self._grid(), options)
        if not set(table.column_names) <= self.events.columns.keys():
            self.events.refresh()
        if record:
            return scoring.record(self.events, self.name, table, request_id, **options)
        return scoring.score(self.events, self.name, table, request_id=request_id, **options)

    @checked
    def recommend(self, context: object, *, time: Timestamp | None = None, **options: Any) -> Recommendations:
        """Returns the best items for one row, such as `{"user_id": 7}`, as of a time or of now.

        The options are those of `Client.recommend`, such as `count` and `candidates`.
        """
        row = versions.as_stored(self.events.read(context))
        result = self.client.recommend(self.name, row, as_of=time, **options)
        result.arrow = scoring.with_user_names(self.events, result.arrow, pa.table({}))
        return result

    @checked
    def forecast(self, keys: object, *, time: Timestamp | None = None, features: bool = False) -> Predictions:
        """Forecasts every horizon for rows of keys, from the start of the period that has `time` or now."""
        if not self.target.grid:
            raise InvalidError(f"`{self.name}` is not a forecast", "call `score`")
        grid = self._grid()
        at = versions.now() if time is None else local_timestamp(grid.calendar, "time", time)
        rows = forecasts.requests(self.target, grid, self.events.read(keys), at)
        return self._forecast(rows, grid, {"features": features})

    @checked
    def label(self, rows: object, value: object = None, *, time: Timestamp | None = None) -> Labelled:
        """Records outcomes, for live quality and for retraining. A new label replaces an earlier one.

        The label of a prediction from the last few seconds counts as `waiting`, and is joined later.

        Args:
            rows: Rows with the ID and the label column, or a list of IDs. Recommendations have the IDs of
                their impressions, and forecasts are identified as in `score`.
            value: The label of all rows. For bare IDs and a boolean label, it defaults to true.
            time: When the labels became known: a column of the rows, or a timestamp. Defaults to the column
                that `known` names, or else to now.
        """
        return labeling.label(self.target, self.deployment().spec, rows, value, time)

    @checked
    def retrain(
        self,
        features: Iterable[Expression] | None = None,
        *,
        algorithm: str | None = None,
        parameters: Parameters | None = None,
        holdout: Duration | None = None,
        gate: Gate | None = None,
    ) -> retraining.Retrained:
        """Trains a candidate on the current data, and serves it only if it is shown to be better.

        Args:
            features: The candidate's features. Defaults to those of the serving version.
            algorithm: Defaults to that of the serving version, or to LambdaRank for recommendations.
            parameters: Hyperparameters that replace those of the serving version.
            holdout: The latest period, on which both are compared. Defaults to a fifth of the examples.
            gate: The metric and margin. Defaults to any gain in AUC, log loss, RMSE or NDCG, by the task.
        """
        result = retraining.retrain(self, features, algorithm, parameters or {}, holdout, gate)
        self.remember(result.candidate)
        if result.promoted:
            loop.follow(self.client, self.name, result.candidate.version)
        return result

    @checked
    def replay(
        self,
        *,
        rules: Mapping[str, Expression | None] | None = None,
        outputs: Mapping[str, Expression | None] | None = None,
        version: int | FittedModel | None = None,
        data: replays.Data = "then",
        last: Duration | None = None,
        since: Timestamp | None = None,
        until: Timestamp | None = None,
        decision: str | None = None,
        cost: Expression | str | None = None,
        thresholds: Sequence[float] = (),
        segments: Expression | str | Sequence[Expression | str] = (),
        observed: Names = None,
        all_rows: bool = False,
        progress: bool | ProgressCallback = True,
    ) -> Replayed:
        """Makes the logged decisions again, and reports those that change. Nothing is deployed.

        Args:
            rules: Conditions by reason code. Each replaces the rule of its code or is added, and `None`
                removes it. New features are computed as of each decision.
            outputs: Expressions by output name, which are merged like `rules`.
            version: The proposed version of the model, by its number or as `train` returns it.
            data: `then` uses what was known at each decision. `now` also uses the events that have arrived
                late, or were corrected since.
            last: The event time before now to replay. Without a period, the whole log is replayed.
            since: The earliest event time, instead of `last`.
            until: The exclusive end of the event times.
            decision: The output to compare. Defaults to `decision`, or else the last string or boolean
                output, the reason codes, or the prediction.
            cost: The cost of one decision, which can also read `covey.decision` and the label column.
            thresholds: Values for `covey.threshold` in `rules` and `outputs`. All are in `sweep`, and the
                first is reported in full.
            segments: The columns or features to count changes by. Defaults to string and boolean features.
            observed: The decisions whose outcome is observed, such as `approve`. Only those get the
                endpoint's default label.
            all_rows: Whether `changes` also has the decisions that do not change.
            progress: Whether to show progress in a terminal or notebook, or a progress callback.
        """
        request = replays.period(data, last, since, until)
        request.deployment = self.name
        request.decision = decision or ""
        request.thresholds.extend(thresholds)
        request.observed.extend(names("observed", observed))
        request.all_rows = all_rows
        columns = [segments] if isinstance(segments, (str, Expression)) else segments
        number = self._own_version(version) if isinstance(version, FittedModel) else version
        proposal = replaying.Proposal(rules or {}, outputs or {}, cost, columns, number)
        return replaying.replay(self, request, proposal, progress)

    def runs(self) -> Frame:
        """The runs of the pipelines that retrain this endpoint, newest first, each with its `reason`."""
        spec = self.deployment().spec
        pipelines = self.client.list("pipeline")
        names = [it["name"] for it in pipelines if it["model"] == spec.model and it["alias"] == spec.alias]
        automatic = loop.pipeline_name(self.name)
        # The runs of a removed pipeline remain.
        if all(it["name"] != automatic for it in pipelines):
            names.append(automatic)
        return run(self.client, runs_of(names))

    @checked
    def rollback(self, to: int | None = None) -> int:
        """Serves the previous version, or this one, and returns its number. Repeating it changes nothing."""
        version = self.client.rollback(self.name, to=to)
        deploying.wait_until_serving(self.client, self.name, version)
        loop.follow(self.client, self.name, version)
        return version

    def drift(self, **options: Any) -> Frame:
        """The drift of each feature up to the latest prediction, with the options of `Client.drift`.

        The column `name` has your name of each feature, and `feature` the stored one.
        """
        return reports.with_names(self.client, self.client.drift(self.name, **{"flush": True, **options}))

    @checked
    def drift_alerts(self, **options: Any) -> Frame:
        """The drift alerts with your names of the features, and the options of `Client.drift_alerts`."""
        return reports.alerts(self.client, self.client.drift_alerts(self.name, **options))

    @checked
    def drift_distribution(self, feature: str, **options: Any) -> Frame:
        """Compares a feature with its reference, with the options of `Client.drift_distribution`.

        Args:
            feature: The feature's `name` in `drift`.
            options: The window, segment and version.
        """
        stored = reports.stored_input(self.client, _inputs(self.serving()), feature)
        return self.client.drift_distribution(self.name, stored, **options)

    @checked
    def prediction_log(self, **options: Any) -> Frame:
        """The logged predictions with your names, and the options of `Client.prediction_log`.

        It omits the stored values that features and rules are computed from.
        """
        log = self.client.prediction_log(self.name, **{"flush": True, **options})
        return reports.predictions(self.client, log)

    def performance(self, **options: Any) -> Frame:
        """The quality on the labels so far, with the options of `Client.performance`."""
        return self.client.performance(self.name, **{"flush": True, **options})

    def to_yaml(self) -> str:
        """All definitions from the stream to the monitor, for review and `covey apply`."""
        client, spec, catalog = self.client, self.deployment().spec, Catalog(self.client)
        definitions = export.dataset_definitions(catalog, self.features().service, self.training_set().spec)
        own = [it for it in catalog.services.values() if annotated(it).get("endpoint") == self.name]
        definitions += export.catalog_definitions(
            catalog, [it.nearest.view for it in spec.retrieval.sources], own
        )
        definitions += export.training(client, spec.model, self.version, spec.alias)
        for step in (it for it in spec.ensemble.steps if it.member.version):
            definitions += export.training(client, step.member.model, step.member.version)
        # Revision numbers differ between clusters.
        spec.ClearField("rules_revision")
        definitions.append(wire.Definition(deployment=spec))
        definitions += [wire.Definition(monitor=it) for it in deploying.monitors(client, self.name)]
        listed = run(client, effects.call(api.LIST_PIPELINES, monitoring_pb2.ListPipelinesRequest()))
        for pipeline in (it for it in listed.pipelines if it.name == f"{self.name}_forecasts"):
            grid = run(client, datasets.find(pipeline.predict.grid, None)).spec
            definitions += [wire.Definition(dataset=grid), wire.Definition(pipeline=pipeline)]
        if automatic := loop.stored(client, self.name):
            definitions.append(wire.Definition(pipeline=automatic))
        return yaml_text.to_yaml(definitions)

    def delete(self) -> None:
        """Removes the deployment with its monitor, rules and pipelines. The events and models remain."""
        deletion.delete_endpoint(self.client, self.name)

    def deployment(self) -> serving_pb2.Deployment:
        """The deployment's current definition and state."""
        return run(self.client, find_deployment(self.name))

    def serving(self) -> registry_pb2.ModelVersion:
        """The registry's record of the version that serves."""
        found = self.deployment()
        spec, status = found.spec, found.rollout
        number = status.stable if status.candidate or status.refused else spec.version
        return run(self.client, find_version(spec.model, number or None, None if number else spec.alias))

    def training_set(self) -> features_pb2.DatasetManifest:
        """The serving version's training set. For an imported one, the latest that it may have seen."""
        version = self.serving()
        if (lineage := version.spec.lineage).dataset:
            return run(self.client, datasets.find(lineage.dataset, lineage.dataset_version))
        possible = [
            it
            for it in run(self.client, datasets.versions(self.service))
            if it.service_revision == version.spec.service_revision
            and it.created_at_micros <= version.created_at_micros
        ]
        if not possible:
            raise StateError(f"the training set of `{self.name}` was deleted", "train and deploy a new model")
        return max(possible, key=lambda it: retraining.time_range(it.spec.spine)[1])

    def features(self) -> Compiled:
        """The definitions of the serving version's features."""
        version = self.serving()
        if version.number in self._features:
            return self._features[version.number]
        if self.training_set().stale_features:
            reason = f"service `{self.service}` now has other features than version {version.number}"
            raise StateError(reason, "pass the features to `retrain`, or call `training_set` with them first")
        inputs = {it: user_name(it) for it in _inputs(version)}
        return Compiled([], [], Catalog(self.client).services[self.service], inputs)

    def remember(self, model: FittedModel) -> None:
        """Keeps a version's features, which later training sets replace in the service."""
        self._features[model.version] = model.data.compiled

    def _own_version(self, model: FittedModel) -> int:
        served = self.deployment().spec.model
        if model.model != served:
            reason = f"`version` is of model `{model.model}`, and `{self.name}` serves `{served}`"
            raise InvalidError(reason, "train it with the name of that model")
        return model.version

    def _grid(self) -> features_pb2.Spine.GridSpine:
        return self.training_set().spec.spine.grid

    def _forecast(
        self, rows: pa.Table, grid: features_pb2.Spine.GridSpine, options: dict[str, Any]
    ) -> Predictions:
        rows, ids = forecasts.identify(self.target, rows)
        rows = forecasts.with_targets(rows, self.events.time, grid)
        origins = rows[self.events.time]
        result = self.client.predict(self.name, versions.as_stored(rows), as_of=origins, ids=ids, **options)
        return scoring.presented(self.events, result, rows.drop_columns(forecasts.TARGET_DATE))

    def __repr__(self) -> str:
        return f"Endpoint({self.name!r})"


def _inputs(version: registry_pb2.ModelVersion) -> list[str]:
    """The stored names of a version's features. Its signature lists a vector by its components."""
    return list(dict.fromkeys(re.sub(r"\[\d+\]$", "", it.name) for it in version.spec.signature))
