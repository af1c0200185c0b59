"""Warnings about settings that have no effect."""

from __future__ import annotations

from collections.abc import Iterable

from ..errors import Error, PermissionDeniedError, UnsupportedError, warn
from ..transport import api, effects
from ..transport.effects import Plan
from ..wire import definitions_pb2

_UNCHECKED = "some definitions were not checked for settings without effect; run `covey doctor`"


def check_settings(objects: list[definitions_pb2.AppliedObject]) -> Plan[None]:
    """Warns about settings that have no effect. Raises no error, because the definitions are applied."""
    if not objects:
        return
    request = definitions_pb2.CheckSettingsRequest(objects=objects)
    try:
        report = yield from effects.call(api.CHECK_SETTINGS, request)
    except (UnsupportedError, PermissionDeniedError):
        return  # An older server does not have the method.
    except Error:
        report = definitions_pb2.SettingsReport(incomplete=True)
    warn_about_settings(report.warnings, report.incomplete)


def warn_about_settings(found: Iterable[definitions_pb2.SettingWarning], is_incomplete: bool) -> None:
    """Emits a warning for each setting without effect, and one if some definitions were not checked."""
    for each in found:
        warn(f"{each.kind} `{each.name}`: {each.field}: {each.problem}; {each.fix}")
    if is_incomplete:
        warn(_UNCHECKED)
