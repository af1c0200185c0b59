"""Feature definitions in the reference model, and what identifies each feature across edits."""

from __future__ import annotations

from collections.abc import Hashable
from dataclasses import dataclass, replace

from ..reference import HOUR, Window

CARD, SHOP = "card", "shop"
# The request features. `fee` is unique, so it identifies an example.
REQUEST = ("fee", SHOP)


@dataclass(frozen=True)
class View:
    # The entity, and the field of an event that has its join key.
    kind: str
    # Differs from that of every earlier view with the same name.
    generation: int
    has_fee: bool
    function: str = "sum"
    length: int = 6 * HOUR

    @property
    def window(self) -> Window:
        return Window("total", 0, self.function, self.length)


@dataclass(frozen=True)
class Feature:
    """A stored feature. A rename changes only its `name`."""

    view: View
    # `amount`, `fee` or `total`.
    field: str
    name: str

    @property
    def identity(self) -> Hashable:
        window = self.view.window if self.field == "total" else None
        return self.view.kind, self.view.generation, self.field, window


@dataclass(frozen=True)
class Definitions:
    """Everything that a model version pins."""

    # The first one is that of the cards.
    views: tuple[View, ...] = ()
    # The name of the column `amount`, in the stream and all views.
    amount: str = "amount"
    renamed_from: str | None = None
    # `scaled` is the fee times this, and `size` adds the card's total to that.
    factor: int = 2
    # The suffix of the service's name.
    service: int = 0

    @property
    def stored(self) -> dict[str, Feature]:
        """The stored features by their names in the service, without the project's prefix."""
        features = [
            Feature(view, field, self.amount if field == "amount" else field)
            for view in self.views
            for field in ("amount", "fee", "total")
            if field != "fee" or view.has_fee
        ]
        return {f"{each.view.kind}s__{each.name}": each for each in features}

    @property
    def identities(self) -> dict[str, Hashable]:
        """For every feature of the service, a value that is equal only for the same definition."""
        stored = {name: each.identity for name, each in self.stored.items()}
        computed = {"scaled": ("scaled", self.factor), "size": ("size", self.factor, stored["cards__total"])}
        return {**stored, **{name: name for name in REQUEST}, **computed}

    @property
    def accepted_names(self) -> list[str]:
        """The names under which pushes and spines can refer to the amount."""
        return [self.amount, self.renamed_from] if self.renamed_from else [self.amount]

    def with_view(self, view: View) -> Definitions:
        """Adds the view, or replaces that of the same kind."""
        views = {each.kind: each for each in (*self.views, view)}
        return replace(self, views=tuple(views.values()))
