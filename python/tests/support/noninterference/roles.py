"""The restricted roles, and the groups of them for which an operation must succeed.

The groups restate docs/security/rbac.md, so that the product's own decisions are not the oracle.
"""

from __future__ import annotations

from dataclasses import dataclass

# `risk` owns the masked columns and shares their view with the others. `vault` owns the unshared rows.
PROJECTS = ("ads", "risk", "vault")


@dataclass(frozen=True)
class Member:
    """The holder of a role, and the project that it works in."""

    role: str
    project: str
    is_cluster_wide: bool = False

    @property
    def name(self) -> str:
        return f"{self.project}_{self.role}"


# A project's first member creates the objects for those who may not.
MEMBERS = [
    Member("engineer", "ads"),
    Member("admin", "ads"),
    Member("engineer", "risk"),
    Member("scientist", "risk"),
    Member("service", "risk"),
    Member("viewer", "risk"),
    Member("eraser", "risk"),
    Member("auditor", "risk"),
    Member("operator", "risk", is_cluster_wide=True),
    Member("node", "risk", is_cluster_wide=True),
    Member("analyst", "vault"),
]

_USE = ["describe", "read", "write", "predict", "alter"]
# An engineer of `vault` who may only describe its view `ledger` and the objects that are derived from it. It
# may also write to the stream `transfers`, but not read it.
ANALYST = {
    "name": "analyst",
    "grants": [
        {"actions": ["describe"], "kinds": ["cluster", "project", "view", "service"], "names": ["*"]},
        {"actions": ["describe", "write"], "kinds": ["namespace"], "names": ["*"]},
        {"actions": _USE, "kinds": ["entity", "artifact", "pipeline", "experiment"], "names": ["*"]},
        {"actions": _USE, "kinds": ["view"], "names": ["risk.*", "visits", "tickets", "vault_analyst*"]},
        {"actions": ["write"], "kinds": ["view"], "names": ["transfers"]},
        {
            "actions": _USE,
            "kinds": ["service", "dataset", "model", "deployment", "job"],
            "names": ["vault_analyst*"],
        },
    ],
}

# For attempts to reach a secret. The node may reject them, or return a result that does not depend on it.
NONE: frozenset[str] = frozenset()
ADMINS = NONE | {"admin"}
# Those who may change every object of their project.
MANAGERS = ADMINS | {"engineer"}
ENGINEERS = MANAGERS | {"analyst"}
SCIENTISTS = ENGINEERS | {"scientist"}
APPLICATIONS = SCIENTISTS | {"service"}
OPERATORS = NONE | {"operator"}
VIEWERS = SCIENTISTS | OPERATORS | {"viewer"}
ERASERS = MANAGERS | {"eraser"}
AUDITORS = ADMINS | {"auditor"}
ALL = frozenset(member.role for member in MEMBERS)
