"""Adapts the arguments of public functions and definitions, and explains the mistakes in them.

Both follow from the annotations. A parameter with a type from `references` takes an object in place of its
name. If a call fails, `mistakes` looks for the argument that does not fit its type. A call that succeeds is
never checked, so whatever Python tolerates keeps working, and costs nothing.

    @checked
    def describe(view: ViewName, *, limit: int = 10) -> str: ...
"""

from .boundary import checked, checked_plan

__all__ = ["checked", "checked_plan"]
