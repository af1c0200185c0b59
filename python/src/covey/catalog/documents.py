"""Converts definition objects and YAML files to the messages that the server plans and applies."""

from __future__ import annotations

import os
from collections.abc import Sequence
from pathlib import Path
from typing import Any, TypeAlias, get_args

from ..definitions import Definition, Entity, FeatureService, FeatureView, Model, Namespace, Training
from ..errors import Error, InvalidError, UnsupportedError
from ..transport import api, effects
from ..transport.effects import Plan
from ..values.arguments import Names, names
from ..wire import definitions_pb2 as wire
from ..wire import training_pb2
from . import projects

# A definition, a YAML file, or a directory of YAML files.
_Single: TypeAlias = Definition | str | os.PathLike[str]
Declared: TypeAlias = _Single | Sequence[_Single]

_ORDER: tuple[type, ...] = get_args(Definition)
# The field of `wire.Definition` for each kind.
_FIELDS = {it.name.title().replace("_", ""): it.name for it in wire.Definition.DESCRIPTOR.fields}


def flattened(given: Sequence[Declared]) -> list[Any]:
    """Replaces each list by its items."""
    return [it for each in given for it in (each if isinstance(each, (list, tuple)) else [each])]


def request(given: Sequence[Declared], atomic: bool, prune: Names) -> Plan[wire.ApplyRequest]:
    """The request for some definitions and files. Nothing is changed."""
    declared = flattened(given)
    objects = sort_definitions([it for it in declared if not isinstance(it, (str, os.PathLike))])
    yield from projects.reject_qualified_names(objects)
    messages = [_message(each) for each in objects]
    if paths := [os.fspath(it) for it in declared if isinstance(it, (str, os.PathLike))]:
        parsed = yield from _parse([file for path in paths for file in _yaml_files(path)])
        for kind, name in {identify(it) for it in messages} & {identify(it) for it in parsed}:
            raise InvalidError(f"{kind} `{name}` is defined twice", "keep one of the two definitions")
        messages += parsed
    project = (yield from effects.access()).project
    return wire.ApplyRequest(
        definitions=messages, project=project, atomic=atomic, prune=names("prune", prune)
    )


def content(definition: wire.Definition) -> Any:
    """The message of a definition's kind."""
    return getattr(definition, str(definition.WhichOneof("object")))


def identify(definition: wire.Definition) -> tuple[str, str]:
    """A definition's kind, as in YAML, and its name."""
    kind, message = str(definition.WhichOneof("object")).title().replace("_", ""), content(definition)
    if kind in ("Training", "BatchPrediction"):
        return "Job" if definition.training.spec.HasField("run") else kind, message.id
    return kind, message.view if kind == "Share" else message.name


def in_context(error: Error, kind: str, name: str) -> Error:
    """The error of one definition, with its kind and name."""
    return type(error)(f"{kind} `{name}`: {error.reason}", error.next_step, error.code)


def sort_definitions(definitions: Sequence[Definition]) -> list[Definition]:
    """Returns the definitions in dependency order."""
    for definition in definitions:
        if type(definition) not in _ORDER:
            raise InvalidError(
                f"`{definition!r}` is not a definition",
                "pass objects such as covey.Entity(...), or YAML files",
            )
    return sorted(definitions, key=lambda definition: _ORDER.index(type(definition)))


def _message(definition: Definition) -> wire.Definition:
    kind = type(definition).__name__
    message: Any
    try:
        if isinstance(definition, Model):
            message = wire.ModelDefinition(
                name=definition.name,
                file=os.fspath(definition.file),
                service=definition.service,
                inputs=definition.inputs,
                reference=os.fspath(definition.reference or ""),
                alias=definition.alias,
            )
        elif isinstance(definition, Training):
            message = training_pb2.SubmitJobRequest(id=definition.id, spec=definition.wire())
        else:
            message = definition.wire()
    except Error as error:
        if isinstance(definition, (Namespace, Entity, FeatureView, FeatureService)):
            raise
        name = definition.id if isinstance(definition, Training) else definition.name
        raise in_context(error, kind, name) from None
    return wire.Definition(**{_FIELDS[kind]: message})


def _yaml_files(text: str) -> list[Path]:
    if not text:
        raise InvalidError("the path of a YAML file is empty", 'pass "." for the current directory')
    path = Path(text)
    files = sorted(it for it in path.iterdir() if it.suffix in (".yaml", ".yml")) if path.is_dir() else [path]
    lines = (line.strip("\ufeff \t-") for file in files for line in _read(file).splitlines())
    if all(not line or line.startswith("#") for line in lines):
        raise InvalidError(f"`{path}` contains no definitions", "pass a YAML file, or a directory of them")
    return files


def _parse(files: list[Path]) -> Plan[list[wire.Definition]]:
    documents = [wire.Document(path=str(it), text=_read(it)) for it in files]
    parse = wire.ParseDocumentsRequest(documents=documents)
    try:
        reply = yield from effects.call(api.PARSE_DOCUMENTS, parse)
    except UnsupportedError:
        reason = "the node has an earlier release, which cannot parse YAML"
        raise UnsupportedError(reason, "use `covey apply`, or upgrade the cluster") from None
    if reply.missing_files:
        parse.files.update({path: _read(_named_file(path, documents)) for path in reply.missing_files})
        reply = yield from effects.call(api.PARSE_DOCUMENTS, parse)
    for model in (it.model for it in reply.definitions):
        for path in filter(None, (model.file, model.reference, *model.files)):
            _named_file(path, documents)
        if model.reference and not _is_parquet(model.reference):
            reason = f"Model `{model.name}`: reference `{model.reference}` is not a Parquet file"
            raise UnsupportedError(reason, "nothing has changed; convert it, or use `covey apply`")
    return list(reply.definitions)


def _named_file(path: str, documents: list[wire.Document]) -> Path:
    """An existing file that a document names. A node cannot make the client send any other."""
    named_in = [it.path for it in documents if path.removeprefix(f"{Path(it.path).parent}/") in it.text]
    if not named_in:
        raise InvalidError(f"`{path}` is not written in the YAML files", "write the path without escapes")
    if not Path(path).is_file():
        raise InvalidError(f"{named_in[0]}: file not found: `{path}`", "paths are relative to the YAML file")
    return Path(path)


def _is_parquet(path: str) -> bool:
    with Path(path).open("rb") as file:
        return file.read(4) == b"PAR1"


def _read(path: Path) -> str:
    try:
        return path.read_bytes().decode()
    except OSError as error:
        raise InvalidError(f"`{path}` cannot be read: {error.strerror}", "correct the path") from None
    except UnicodeDecodeError:
        raise InvalidError(f"`{path}` is not UTF-8 text", "save it as UTF-8") from None
