"""Feature search: `Events.suggest`.

The search runs in the client, so it declares nothing. For example, `card["amount"].mean("7d")` begins as a
value of `candidates` that `space` proposes. `windows` computes it from the `history` of the stream,
`selection` compares it with the others, and `holdout` measures its gain on later events. Only then does it
become an expression.
"""

from .leaks import LeakWarning
from .results import Suggestions
from .search import suggest

__all__ = ["LeakWarning", "Suggestions", "suggest"]
