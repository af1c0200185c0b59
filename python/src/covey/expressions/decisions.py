"""Compiles a deployment's rules, outputs and retrieval."""

from __future__ import annotations

from collections.abc import Collection, Mapping, Sequence
from dataclasses import dataclass
from typing import Any

from ..definitions import Nearest, Output, Retrieval
from ..errors import ArgumentTypeError, InvalidError
from ..wire import serving_pb2
from .columns import Field, Neighbors
from .compiler import Compiler, Target
from .expression import Expression, expression, prediction, reasons, require
from .names import find_column, stored_name
from .table import Table


@dataclass(frozen=True, eq=False)
class Decisions:
    """The arguments of `FittedModel.deploy` that have expressions."""

    rules: Mapping[str, Expression] | None
    outputs: Mapping[str, Expression] | None
    item: object
    candidates: Neighbors | Expression | Sequence[Neighbors | Expression] | None
    where: Expression | None
    exclude: Expression | Sequence[Expression] | None

    @property
    def is_given(self) -> bool:
        """Whether they replace those of an existing deployment."""
        return any(it is not None for it in vars(self).values())

    def omitted(self, stored: serving_pb2.DeploymentSpec, quantiles: Collection[str]) -> list[str]:
        """The arguments that a deployment has, and loses because only others are given."""
        in_use = {
            "rules": any(it.rules for it in stored.outputs),
            "outputs": any(not it.rules and it.name not in quantiles for it in stored.outputs),
            "candidates": bool(stored.retrieval.sources),
            "where": bool(stored.retrieval.filter),
            "exclude": bool(stored.retrieval.exclude),
        }
        return [it for it, is_used in in_use.items() if is_used and self.is_given and vars(self)[it] is None]

    def compile_outputs(self, compiler: Compiler) -> list[Output]:
        """The reason codes, followed by the other outputs."""
        compiler.results.add(prediction.column)
        rules = {
            code: compiler.sql(require(f"rules[{code!r}]", it, ("bool",)))
            for code, it in _named("rules", self.rules).items()
        }
        if rules:
            compiler.results.add(reasons.column)
        others = _named("outputs", self.outputs).items()
        outputs = [Output(name, compiler.sql(expression(it))) for name, it in others]
        return [Output(reasons.column, rules=rules), *outputs] if rules else outputs

    def compile_retrieval(self, compiler: Compiler, target: Target) -> Retrieval | None:
        """The retrieval, if the deployment recommends."""
        if all(it is None for it in (self.item, self.candidates, self.where, self.exclude)):
            return None
        items = set() if self.item is None else {find_column("item", self.item, target.events.columns)}
        sources: list[Nearest | str] = []
        for each in _listed(self.candidates):
            if isinstance(each, Neighbors):
                compiler.index(each)
                items |= {it.column for it in each.vectors.operands if isinstance(it, Field)}
                view, column = each.vectors.table.name, stored_name(each.vectors.column)
                query = compiler.reference("query", each.query)
                sources.append(Nearest(view=view, column=column, query=query, count=each.count))
            elif isinstance(each, Table):
                next_step = (
                    'pass a search such as events.join(table)["vector"].nearest(query), a list such as '
                )
                next_step += 'events.by()["item"].top_k(100, "30d"), or the items in each call of `recommend`'
                raise ArgumentTypeError(f"`candidates` cannot be all rows of `{each.name}`", next_step)
            else:
                sources.append(compiler.reference("candidates", require("candidates", each, ("list",))))
        if not items and self.candidates is None:
            next_step = "pass all of them in one call, even if the endpoint exists"
            raise InvalidError("`where` and `exclude` need `candidates` or `item`", next_step)
        if len(items) != 1:
            reason = f"a recommendation needs one `item` column, and has {sorted(items)}"
            raise InvalidError(reason, "pass `item`, and search only tables that are joined on it")
        excluded = [require("exclude", it, ("list",)) for it in _listed(self.exclude)]
        return Retrieval(
            item=stored_name(items.pop()),
            sources=sources,
            filter="" if self.where is None else compiler.sql(require("where", self.where, ("bool",))),
            exclude=[compiler.reference("exclude", it) for it in excluded],
        )


def _listed(value: object) -> list[Any]:
    return [] if value is None else list(value) if isinstance(value, (list, tuple)) else [value]


def _named(argument: str, given: object) -> Mapping[str, Expression]:
    if given is None:
        return {}
    if isinstance(given, Mapping) and all(isinstance(it, Expression) for it in given.values()):
        return given
    raise ArgumentTypeError(f"`{argument}` is {given!r:.200}", "pass a mapping from names to expressions")
