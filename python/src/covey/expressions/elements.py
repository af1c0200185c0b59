"""Several values for each event: a series of windows, a window per category, or a lookup by a list."""

from __future__ import annotations

from collections.abc import Callable, Mapping
from dataclasses import dataclass, replace

from ..errors import ArgumentTypeError, ArgumentValueError
from ..values.arguments import plain
from .expression import Expression, Operation, expression
from .names import digest, shortened


@dataclass(frozen=True, eq=False, repr=False)
class Elements(Operation):
    """Several values for each event. As a feature, it is one feature for each of them.

    The list functions, such as `mean`, `max` and `length`, ignore the elements that are null.
    """

    # What follows its name in that of each element.
    labels: tuple[str, ...]

    @classmethod
    def of(cls, name: str, code: str, values: Mapping[str, Expression]) -> Elements:
        """The values by their labels. They have one type."""
        operands = tuple(values.values())
        sql = f"list_value({', '.join(['{}'] * len(operands))})"
        kind = f"list({operands[0].type})"
        return cls(shortened(name), kind, code, "elements", sql, tuple(values), operands=operands)

    def map(self, function: Callable[[Expression], Expression]) -> Elements:
        """Applies a function to each element, as in `prices.map(lambda price: price / events["price"])`."""
        values = {
            label: expression(function(it)) for label, it in zip(self.labels, self.operands, strict=True)
        }
        # The function's code and name, whatever the element.
        sample = expression(function(Expression("each", self.operands[0].type, "each")))
        return self.of(f"{self.name}_{digest(sample.code)}", f"{self}.map(lambda each: {sample})", values)

    def dot(self, other: Expression) -> Elements:
        """The dot product of each vector with another one."""
        return self._renamed(self.map(lambda it: it.dot(other)), "dot", other)

    def cosine(self, other: Expression) -> Elements:
        """The cosine similarity of each vector to another one."""
        return self._renamed(self.map(lambda it: it.cosine(other)), "cosine", other)

    def _renamed(self, result: Elements, method: str, other: Expression) -> Elements:
        return replace(
            result, name=shortened(f"{self.name}_{method}_{other.name}"), code=f"{self}.{method}({other})"
        )

    def __getitem__(self, position: int) -> Expression:
        """An element. The first is 0 and the last -1."""
        index, count = plain(position), len(self.operands)
        if isinstance(index, bool) or not isinstance(index, int):
            raise ArgumentTypeError(f"`{self}` has no element {position!r}", "pass an integer")
        if not -count <= index < count:
            raise ArgumentValueError(f"`{self}` has no element {index}", f"pass 0 to {count - 1}")
        name = shortened(f"{self.name}_{self.labels[index]}")
        return replace(self.operands[index], name=name, code=f"{self}[{index}]")


def each(feature: Expression) -> list[Expression]:
    """The features that an expression stands for."""
    if isinstance(feature, Elements):
        return [feature[position] for position in range(len(feature.operands))]
    return [feature]
