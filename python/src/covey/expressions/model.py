"""A model version together with the training data that defines its inputs."""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from dataclasses import dataclass, field
from typing import TYPE_CHECKING, Any

from ..calls import checked
from ..registry.models import Logged
from ..registry.versions import find_version
from ..values.durations import Duration
from . import deploying, export, yaml_text
from .columns import Neighbors
from .decisions import Decisions
from .declaring import run
from .expression import Expression
from .loop import Retrain
from .names import checked_name

if TYPE_CHECKING:
    from .endpoint import Endpoint
    from .training_data import TrainingData

_HOLDOUT = "holdout_"


@dataclass(frozen=True, kw_only=True)
class FittedModel(Logged):
    """A model version whose inputs are expressions."""

    data: TrainingData = field(repr=False, compare=False)
    # The metrics on the latest examples, which it was not trained on. Empty for an imported model.
    holdout_metrics: dict[str, float] = field(default_factory=dict)
    # The level and the model of each quantile, by the name of its output.
    quantiles: dict[str, tuple[float, FittedModel]] = field(default_factory=dict, repr=False)

    @classmethod
    def of(cls, data: TrainingData, model: str, version: int) -> FittedModel:
        """Describes a version that Covey has trained on the data."""
        metrics = sorted(run(data.client, find_version(model, version, None)).spec.metrics.items())
        held_out = {name.removeprefix(_HOLDOUT): it for name, it in metrics if name.startswith(_HOLDOUT)}
        return cls(model, version, data.features, data=data, holdout_metrics=held_out)

    @checked
    def deploy(
        self,
        name: str | None = None,
        *,
        rules: Mapping[str, Expression] | None = None,
        outputs: Mapping[str, Expression] | None = None,
        item: object = None,
        candidates: Neighbors | Expression | Sequence[Neighbors | Expression] | None = None,
        where: Expression | None = None,
        exclude: Expression | Sequence[Expression] | None = None,
        monitor: Duration | Mapping[str, Any] | None = None,
        schedule: str | None = None,
        retrain: bool | str | Retrain | None = None,
        force: bool = False,
        **settings: Any,
    ) -> Endpoint:
        """Serves this version, with a prediction log and a drift monitor. Omitted settings are kept.

        The arguments from `rules` to `exclude` count as one setting.

        Args:
            name: The endpoint's name. Defaults to the model's.
            rules: Conditions by reason code. The column `reasons` lists those that are true.
            outputs: Further result columns. They may read `covey.prediction` and `covey.reasons`.
            item: For recommendations, the key column of the items. Defaults to that of a search.
            candidates: The items to rank: searches from `nearest`, and lists such as `top_k`.
            where: A condition that a recommended item must meet.
            exclude: Lists of items that are never recommended, such as `last_n`.
            monitor: The drift window, which is `1d` at first, or fields of `covey.Monitor`.
            schedule: For a forecast, a cron schedule on which it is written to the view `NAME_forecasts`.
            retrain: True retrains on drift and every week, and serves a candidate that is shown to be better.
                `"drift"` or a cron schedule selects one trigger, and a `covey.Retrain` has all settings.
                False turns it off.
            force: Whether to serve this version even if retraining has replaced it or it was rolled back.
            settings: Fields of `covey.Deployment`, such as `labels`, `replicas` and `rollout`.
        """
        # An endpoint retrains models, so it imports this module.
        from .endpoint import Endpoint

        name = checked_name(self.model if name is None else name)
        decisions = Decisions(rules, outputs, item, candidates, where, exclude)
        deploying.deploy(self, name, decisions, settings, monitor, schedule, force=force, retrain=retrain)
        endpoint = Endpoint(self.data.client, name)
        endpoint.remember(self)
        return endpoint

    def to_yaml(self) -> str:
        """The definitions of its training set and of its training job, for review and `covey apply`."""
        models = [self, *(model for _, model in self.quantiles.values())]
        jobs = [job for it in models for job in export.training(self.data.client, it.model, it.version)]
        return yaml_text.to_yaml([*self.data.definitions(), *jobs])
