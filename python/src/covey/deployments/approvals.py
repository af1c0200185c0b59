"""Approves changes of deployments that follow a protected alias."""

from __future__ import annotations

from typing import Literal, TypeAlias, get_args

from ..calls.references import JobName
from ..definitions import Deployment
from ..errors import InvalidError
from ..frame import Frame
from ..presentation.records import to_frame
from ..transport import api, effects
from ..transport.effects import Plan
from ..values.arguments import check_version
from ..wire import serving_pb2 as serving

Action: TypeAlias = Literal["delete", "rollback", "resume", "promote", "promote_fully", "retry"]


def approve_deployment(
    deployment: Deployment | str, action: Action | None = None, *, to: int | None = None, replay: JobName = ""
) -> Plan[None]:
    """Approves one change of a protected deployment for another user to make, replacing any earlier approval.

    Args:
        deployment: The definition that `Client.apply` may apply, or the deployment's name with an action.
        action: `delete` approves `Client.delete`, `rollback` approves `Client.rollback`, and the others
            approve that action of `Client.rollout`.
        to: The model version of a rollback, instead of the previous one.
        replay: A finished replay of this change, or its job, which the approval links to.
    """
    check_version(to)
    if isinstance(deployment, Deployment) == (action is not None):
        raise InvalidError(f"action is {action}", "pass either a definition, or a name and an action")
    if action is not None and action not in get_args(Action):
        supported = ", ".join(get_args(Action))
        raise InvalidError(f"action `{action}` is not supported", f"pass one of {supported}")
    if to is not None and action != "rollback":
        raise InvalidError(f"to is {to} and action is {action}", "pass `to` only with the action `rollback`")
    if isinstance(deployment, Deployment):
        name, change = deployment.name, serving.DeploymentChange(spec=deployment.wire())
    elif action == "delete":
        name, change = deployment, serving.DeploymentChange(remove=True)
    elif action == "rollback":
        name, change = deployment, serving.DeploymentChange(roll_back_to=to or 0)
    else:
        name, change = deployment, serving.DeploymentChange(order=f"ORDER_{action}".upper())
    request = serving.ApproveDeploymentRequest(name=name, change=change, replay=replay)
    yield from effects.call(api.APPROVE_DEPLOYMENT, request)


def deployment_approvals() -> Plan[Frame]:
    """Lists the pending approvals of deployment changes.

    `action` is `apply` or an action of `Client.approve_deployment`. `version` is the version to roll back to,
    or the one that an approved definition pins. `Client.get("deployment", NAME)` has the whole `approval`,
    with its `replay`.
    """
    reply = yield from effects.call(api.LIST_DEPLOYMENTS, serving.ListDeploymentsRequest())
    records = [
        {
            "deployment": each.spec.name,
            "approved_by": each.approval.by,
            "action": _action(each.approval.change),
            "version": each.approval.change.roll_back_to or each.approval.change.spec.version or None,
        }
        for each in reply.deployments
        if each.HasField("approval")
    ]
    return to_frame(records, ["deployment", "approved_by", "action", "version"])


def _action(change: serving.DeploymentChange) -> str:
    if change.HasField("spec"):
        return "apply"
    if change.HasField("roll_back_to"):
        return "rollback"
    order: str = serving.SteerRolloutRequest.Order.Name(change.order)
    return "delete" if change.remove else order.removeprefix("ORDER_").lower()
