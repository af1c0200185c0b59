"""Writes definitions as the YAML that `covey apply` reads."""

from __future__ import annotations

import json
import re
from collections.abc import Callable, Iterable, Iterator
from datetime import datetime, timedelta
from typing import Any, TypeAlias

from google.protobuf.message import Message

from ..catalog.documents import content, identify
from ..presentation.records import to_record
from ..values import calendars
from ..values.calendars import Length
from ..values.durations import duration_micros, format_duration
from ..wire import definitions_pb2 as wire
from .user_names import UserNames

Fields: TypeAlias = dict[str, Any]

# The fields whose names differ in YAML, by message.
_RENAMED = {
    "Aggregate": {"condition": "where"},
    "ViewSelection": {"role": "as"},
    "Step": {"hold": "for"},
    "LabelPolicy": {"default_number": "default", "default_class": "default"},
}
# The fields whose own fields YAML has in their parent.
_INLINED = {
    "SubmitJobRequest": ("spec",),
    "DeploymentSpec": ("ensemble",),
    "DriftReference": ("period",),
    "Spine": ("view", "served", "grid"),
    **dict.fromkeys(("Step", "Case", "Weighted", "Fallback"), ("member",)),
}
_SQL_FIELDS = ("expression", "when", "where", "filter")
_PLAIN = re.compile(
    r"(?!(true|false|null|yes|no|on|off|y|n|nan|inf|infinity)$)[a-z][a-z0-9_-]*|\d+([smhd]|mo)"
)


def to_yaml(definitions: Iterable[wire.Definition]) -> str:
    """One document for each object. A line with generated names has the user's in a comment."""
    objects = {identify(it): it for it in definitions}
    names = UserNames(list(objects.values()))
    documents = []
    for (kind, _), definition in objects.items():
        lines = [f"kind: {kind}"]
        for name, value in _fields(content(definition)).items():
            if isinstance(value, list) and isinstance(value[0], dict):
                lines += [f"{name}:", *(f"  - {_flow(it)}{_comment(names, name, it)}" for it in value)]
            else:
                lines.append(f"{name}: {_flow(value)}{_comment(names, name, value)}")
        documents.append("\n".join(lines) + "\n")
    return "---\n".join(documents)


def type_name(column: Message) -> str:
    """The type of a join key, column or request feature, such as `vector(8)`."""
    record = to_record(column)
    argument = record.get("dimension") or record.get("element")
    return f"{record['data_type']}({argument})" if argument else str(record["data_type"])


def _fields(message: Any) -> Fields:
    """The fields that are set, with the names and structure of YAML."""
    kind, record, result = message.DESCRIPTOR.name, to_record(message), {}
    for field, value in message.ListFields():
        name, nested = field.name.removesuffix("_micros"), field.message_type
        if name in _INLINED.get(kind, ()):
            result.update(_fields(value))
        elif nested and nested.name == "Calendar":
            result.update(calendars.arguments(value))
        elif name in ("data_type", "dimension", "element") and kind != "ViewSelection":
            result["type"] = type_name(message)
        elif nested and nested.name != "Value" and not nested.GetOptions().map_entry:
            result[name] = _fields(value) if isinstance(value, Message) else [_fields(it) for it in value]
        elif record[name] is not None:
            result[_RENAMED.get(kind, {}).get(name, name)] = record[name]
    if kind in _ADJUSTMENTS:
        _ADJUSTMENTS[kind](result, record)
    return result


def _aggregate(fields: Fields, _: Fields) -> None:
    if fields.pop("lifetime", False):
        fields["window"] = "lifetime"


def _column(fields: Fields, _: Fields) -> None:
    for rule in fields.pop("rules", ()):
        fields.update({name: it["values"] if name == "one_of" else it for name, it in rule.items()})


def _view_spine(fields: Fields, record: Fields) -> None:
    fields.update({"from": record["from"], "until": record["until"]})


def _grid_spine(fields: Fields, record: Fields) -> None:
    _view_spine(fields, record)
    if count := fields.pop("every_periods", 0):
        length = Length.of("period", fields["period"])
        fields["every"] = str(Length(count * length.months, count * length.micros))
        if not length.months and "anchor" not in fields:
            fields.setdefault("time_zone", "UTC")
    fields["grid"] = {it: fields.pop(it) for it in list(fields) if it not in ("view", "from", "until")}


def _job(fields: Fields, _: Fields) -> None:
    fields["parameters"] = fields.get("parameters", {}) | fields.pop("text_parameters", {})


def _pipeline(fields: Fields, record: Fields) -> None:
    if "predict" not in fields:
        _job(fields, record)
        names = [it for it in fields if it.startswith("gate_")]
        fields["gate"] = {it.removeprefix("gate_"): fields.pop(it) for it in names}
        fields.setdefault("cooldown", "0s")


def _deployment(fields: Fields, _: Fields) -> None:
    if scaling := fields.pop("scaling", None):
        target = {it: scaling.pop(it) for it in ("in_flight", "processor") if it in scaling}
        for name in scaling.keys() & {"queue", "latency"}:
            target[f"{name}_ms"] = scaling.pop(name) / timedelta(milliseconds=1)
        fields["replicas"] = {"min": 0, **scaling, "target": target}
    for step in fields.get("rollout", {}).get("steps", ()):
        step.setdefault("share", 0)


def _monitor(fields: Fields, _: Fields) -> None:
    for default in fields.pop("defaults", ()):
        for name in ("psi_threshold", "js_threshold") if default == "thresholds" else (default,):
            fields.pop(name, None)


_ADJUSTMENTS: dict[str, Callable[[Fields, Fields], None]] = {
    "Aggregate": _aggregate,
    "Column": _column,
    "ViewSpine": _view_spine,
    "GridSpine": _grid_spine,
    "JobSpec": _job,
    "DeploymentSpec": _deployment,
    "Pipeline": _pipeline,
    "Monitor": _monitor,
}


def _comment(names: UserNames, field: str, value: object) -> str:
    """The values in a line that read differently with the user's names."""
    readable = ", ".join(dict.fromkeys(_translations(names, field, value)))
    # A line break would end the comment.
    escaped = "".join(it if it.isprintable() else ascii(it)[1:-1] for it in readable)
    return f"  # {escaped}".rstrip() if escaped else ""


def _translations(names: UserNames, field: str, value: object) -> Iterator[str]:
    if isinstance(value, dict):
        for name, each in value.items():
            yield from _translations(names, name, each)
    elif isinstance(value, list):
        for each in value:
            yield from _translations(names, field, each)
    elif isinstance(value, str):
        translated = names.sql(value) if field in _SQL_FIELDS else names.name(value)
        if translated != value:
            yield translated


def _flow(value: object) -> str:
    if isinstance(value, dict):
        return "{" + ", ".join(f"{_flow(name)}: {_flow(it)}" for name, it in value.items()) + "}"
    if isinstance(value, list):
        return f"[{', '.join(map(_flow, value))}]"
    if isinstance(value, timedelta):
        return format_duration(duration_micros("duration", value))
    if isinstance(value, datetime):
        return _flow(value.isoformat())
    if not isinstance(value, str):
        return json.dumps(value)
    if value.isprintable():
        return value if _PLAIN.fullmatch(value) else "'" + value.replace("'", "''") + "'"
    escaped = (it if it.isprintable() and it not in '"\\' else f"\\U{ord(it):08x}" for it in value)
    return f'"{"".join(escaped)}"'
