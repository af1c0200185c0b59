"""Checks whether an imported model may have been trained on earlier feature definitions."""

from __future__ import annotations

import re

from ..errors import Error, warn
from ..transport import api, effects
from ..transport.effects import Plan
from ..wire import features_pb2 as features
from ..wire import registry_pb2 as registry

_COMPONENT = re.compile(r"\[\d+\]$")
# The revision of the training sets that were built before cluster version 3.
_UPGRADE_REVISION = 1


def warn_about_revision(spec: registry.VersionSpec) -> Plan[None]:
    """Warns if a training set has all of a version's inputs, and some with an earlier definition."""
    try:
        listed = yield from effects.call(api.LIST_DATASETS, features.ListDatasetsRequest())
    except Error:
        return
    inputs = {_COMPONENT.sub("", each.name) for each in spec.signature}
    for each in reversed(listed.datasets):
        stale = inputs.intersection(each.stale_features)
        if stale and each.spec.service == spec.service and inputs.issubset(each.columns):
            warn(
                f"the version reads the current definition of `{min(stale)}`, but training set "
                f"`{each.spec.name}@{each.version}` has an earlier one; if it was trained on that set, "
                f"pass service_revision={each.service_revision or _UPGRADE_REVISION} to `log_model`"
            )
            return
