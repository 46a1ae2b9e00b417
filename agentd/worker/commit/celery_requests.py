"""The commands of `app.control` that running Celery tasks give."""

from __future__ import annotations

from typing import Any

from agentd.worker.call.active_call import ActiveCall
from flowctl import decoding
from flowctl.errors import Refused, StateDenied
from flowctl.model.ids import CallId
from flowctl.services.control import Control


def remote_control(control: Control, call: ActiveCall, head: Any) -> object:
    """Return the replies to a command, which applies only to the network of the call."""
    from flowctl.services.calls import celery_control  # few tasks need it

    def revoke(call_id: CallId, interrupts: bool) -> None:
        control.store.traffic.cancels.revoke(call_id, interrupts, call.route.network)

    command = decoding.convert(head, dict[str, Any])
    try:
        return celery_control.answer(control, call.route.network, command, revoke)
    except StateDenied as error:  # it is no outage
        raise Refused(
            f"the account of this agent may not {command['method']}; do it outside of a task"
        ) from error
