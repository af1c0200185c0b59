"""Compiles the proposed rules, outputs and cost of an endpoint's replay."""

from __future__ import annotations

from collections.abc import Iterable, Mapping, Sequence
from copy import deepcopy
from dataclasses import dataclass
from typing import TYPE_CHECKING

from ..deployments import replays
from ..deployments.replayed import Replayed
from ..errors import InvalidError
from ..presentation.progress import ProgressCallback
from ..wire import definitions_pb2, features_pb2, replay_pb2
from .columns import Field
from .compiler import Compiled, Compiler, Target
from .declaring import Catalog, annotation, changes_for, run
from .expression import Expression, decision, expression, prediction, reasons, require, threshold
from .names import stored_name
from .user_names import UserNames

if TYPE_CHECKING:
    from .endpoint import Endpoint


@dataclass(frozen=True, eq=False)
class Proposal:
    """The arguments of `Endpoint.replay` that have expressions."""

    rules: Mapping[str, Expression | None]
    outputs: Mapping[str, Expression | None]
    cost: Expression | str | None
    segments: Sequence[Expression | str]
    version: int | None


class _ReplayCompiler(Compiler):
    """Lets a cost read the label, which the server supplies as a number or a class name."""

    def __init__(self, catalog: Catalog, target: Target) -> None:
        super().__init__(catalog, target)
        self._knows_label = False

    def cost(self, node: Expression) -> str:
        """The SQL of a cost. Later expressions could read the label too, so it is compiled last."""
        self._knows_label = True
        self.results.add(decision.column)
        return self.sql(node)

    def sql(self, node: Expression) -> str:
        """See `Compiler.sql`."""
        label = (self._target.events.name, self._target.label)
        if self._knows_label and isinstance(node, Field) and (node.events.name, node.column) == label:
            return "(label = 1)" if node.type == "bool" else "label"
        return super().sql(node)


def replay(
    endpoint: Endpoint,
    request: replay_pb2.SubmitReplayRequest,
    proposal: Proposal,
    progress: bool | ProgressCallback,
) -> Replayed:
    """Adds a proposal to a request, and runs it. The features that it needs are sent along, not applied."""
    client, target = endpoint.client, endpoint.target
    catalog = Catalog(client)
    compiler = _ReplayCompiler(catalog, target)
    compiler.results.add(prediction.column)
    if request.thresholds:
        compiler.results.add(threshold.column)
    rules = {
        code: None if it is None else compiler.sql(require(f"rules[{code!r}]", it, ("bool",)))
        for code, it in proposal.rules.items()
    }
    compiler.results.add(reasons.column)
    outputs = {
        name: None if it is None else compiler.sql(expression(it)) for name, it in proposal.outputs.items()
    }
    replays.propose(request, rules, outputs, proposal.version)
    request.segments.extend(_segment(endpoint, compiler, it) for it in proposal.segments)
    cost = proposal.cost
    request.cost = compiler.cost(cost) if isinstance(cost, Expression) else cost or ""

    stored = catalog.services.get(endpoint.deployment().spec.rules_service)
    name = stored.name if stored else f"{endpoint.name}_rules"
    compiled = compiler.finish(name, annotation(source=target.events.name, endpoint=endpoint.name))
    _check_names(compiled, compiler.results)
    added: list[definitions_pb2.Definition] = []
    if compiled.service.views or compiled.service.request:
        service = _merged(stored, compiled.service) if stored else compiled.service
        added = changes_for(catalog, compiled.entities, compiled.views, service)
        replays.add_definitions(request, added)
        request.rules_service = name
    return run(client, replays.run(request, progress)).renamed(UserNames.of(catalog, added).name)


def _segment(endpoint: Endpoint, compiler: Compiler, segment: Expression | str) -> str:
    """The stored name of a column, of a joined column or window, or of a model's feature."""
    if isinstance(segment, Expression):
        return compiler.reference("segments", segment)
    if segment in endpoint.events.columns:
        return compiler.reference("segments", endpoint.events[segment])
    return stored_name(segment)


def _check_names(compiled: Compiled, results: Iterable[str]) -> None:
    for name in (
        {it.name for it in compiled.service.request} & {threshold.column, decision.column} & {*results}
    ):
        reason = f"the column `{name}` has the name of `covey.{name}`"
        raise InvalidError(reason, "replay without that column")


def _merged(
    stored: features_pb2.FeatureService, added: features_pb2.FeatureService
) -> features_pb2.FeatureService:
    """A service that also has the features of another."""
    result = deepcopy(stored)
    selections = {(it.role, it.view): it for it in result.views}
    for selection in added.views:
        own = selections.get((selection.role, selection.view))
        if own is None:
            result.views.append(selection)
        elif own.features:
            own.features.extend([it for it in selection.features if it not in own.features])
    requested = {it.name for it in result.request}
    result.request.extend(it for it in added.request if it.name not in requested)
    computed = {it.name for it in result.transformations}
    result.transformations.extend(it for it in added.transformations if it.name not in computed)
    return result
