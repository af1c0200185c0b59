"""A deployment's label policy, and a monitor's live quality settings."""

from __future__ import annotations

from collections.abc import Sequence
from dataclasses import KW_ONLY, dataclass

from ..errors import InvalidError
from ..values.arguments import Normalized
from ..values.durations import Duration, duration_micros
from ..wire import labels_pb2 as labels


@dataclass(frozen=True)
class LabelPolicy(Normalized):
    """When a deployment's labels are complete, and what a missing label means."""

    # A prediction is mature once its event time is this old.
    maturity: Duration
    _: KW_ONLY
    # The label of a mature prediction that has received none: a number, a boolean or a class name.
    default: float | str | None = None

    def wire(self) -> labels.LabelPolicy:
        """Converts this definition to its protobuf message."""
        policy = labels.LabelPolicy(maturity_micros=duration_micros("maturity", self.maturity))
        if isinstance(self.default, str):
            policy.default_class = self.default
        elif isinstance(self.default, (int, float)):
            policy.default_number = float(self.default)
        elif self.default is not None:
            raise InvalidError(f"`default` is {self.default!r}", "pass a number, a boolean or a class name")
        return policy


@dataclass(frozen=True, kw_only=True)
class Quality(Normalized):
    """What a monitor reports in addition to the default metrics of the model's task."""

    metrics: Sequence[str] = ()
    # The logged column whose equal values form a query, for NDCG.
    query: str | None = None

    def wire(self) -> labels.QualitySettings:
        """Converts this definition to its protobuf message."""
        return labels.QualitySettings(metrics=self.metrics, query=self.query or "")
