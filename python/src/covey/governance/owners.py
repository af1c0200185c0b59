"""Lists and transfers the objects that run with an owner's permissions."""

from __future__ import annotations

from collections.abc import Iterable

from ..errors import InvalidError
from ..frame import Frame
from ..presentation.records import to_frame, to_record
from ..transport import api, effects
from ..transport.effects import Plan
from ..values.arguments import names
from ..wire import access_pb2 as access


def list_owners(owner: str | None = None, *, ownerless: bool = False) -> Plan[Frame]:
    """Lists pipelines, backup schedules, sources, unfinished jobs and deployments with their owners.

    The list covers every project that the caller may see, unless the client has selected one.

    Args:
        owner: Only lists the objects of this owner: `token:NAME` or `user:NAME`.
        ownerless: Only lists objects without an owner.
    """
    project = (yield from effects.access()).project
    request = access.ListOwnersRequest(owner=owner, ownerless=ownerless, all_projects=project is None)
    return _frame((yield from effects.call(api.LIST_OWNERS, request)).objects)


def transfer_owner(
    objects: str | list[str] | None = None,
    *,
    from_owner: str | None = None,
    ownerless: bool = False,
    to: str | None = None,
    dry_run: bool = False,
) -> Plan[Frame]:
    """Gives objects a new owner, which resumes paused ones, and returns them.

    Nothing is transferred if the new owner lacks a permission that one of them needs.

    Args:
        objects: The objects to transfer, such as `pipeline/nightly`.
        from_owner: Instead transfers all objects that `list_owners` returns for this owner.
        ownerless: Instead transfers all objects without an owner.
        to: The new owner: `token:NAME` or `user:NAME`. Defaults to the caller.
        dry_run: Checks the transfer without changing anything.
    """
    if to == "":
        raise InvalidError("`to` is empty", "pass `token:NAME` or `user:NAME`, or omit it")
    request = access.TransferOwnerRequest(
        objects=names("objects", objects),
        from_owner=from_owner,
        ownerless=ownerless,
        all_projects=(yield from effects.access()).project is None,
        to_owner=to,
        dry_run=dry_run,
    )
    return _frame((yield from effects.call(api.TRANSFER_OWNER, request)).objects)


def _frame(objects: Iterable[access.OwnedObject]) -> Frame:
    return to_frame([to_record(each) for each in objects], ["kind", "name", "owner", "state", "reason"])
