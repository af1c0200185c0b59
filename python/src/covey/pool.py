"""The descriptor pool of the client's private copy of the API messages; see `covey.wire`."""

from __future__ import annotations

from typing import Any

from google.protobuf.descriptor_pool import DescriptorPool
from google.protobuf.internal.enum_type_wrapper import EnumTypeWrapper
from google.protobuf.message_factory import GetMessageClass

POOL = DescriptorPool()


def define(file: Any, module: dict[str, Any]) -> None:
    """Adds the enums, message classes and services of a file descriptor to a module's globals.

    Generated code calls protobuf's builder for this, which in pure-Python mode also registers the file in the
    default pool, where it would replace the application's version.
    """
    for name, enum in file.enum_types_by_name.items():
        module[name] = EnumTypeWrapper(enum)
        module[f"_{name.upper()}"] = enum
        module.update({value.name: value.number for value in enum.values})
    for name, message in file.message_types_by_name.items():
        module[name] = _message_class(message, module["__name__"])
    for name, service in file.services_by_name.items():
        module[f"_{name.upper()}"] = service


def _message_class(message: Any, module: str) -> type:
    result = GetMessageClass(message)
    result.__module__ = module
    for nested in message.nested_types:
        setattr(result, nested.name, _message_class(nested, module))
    return result
