"""The actions not offered to a token or account, because the services would refuse them.

The result becomes `Application.denied`, which only hides hints and entries of menus. Their keys
still work, and the services then report the missing right.
"""

from flowctl.model.cluster.access import DAEMONS, RIGHTS, Right
from flowctl.services.control import Control
lazy from flowctl.services.access import accounts

_REPEATING = (
    "call.retry",
    "call.replay",
    "call.again",
    "call.edit",
    "failure.retry",
    "run.retry",
    "version.replay",
    "rollout.retry",
)
_REQUEUING = ("message.requeue", "queue.requeue", "processor.retry")
_NEEDS = {
    Right.SEND: (*_REPEATING, *_REQUEUING, "socket.send", "run.cancel"),
    Right.APPROVE: ("approval.approve", "approval.reject", "run.approve", "run.reject"),
    Right.OPERATE: _REQUEUING,
    Right.DEVELOP: (
        "charts.pin",
        "page.unpin",
        "page.rename",
        "page.delete",
        "library.insert",
        "source.run",
        "draft.add",
        "rollout.promote",
        "rollout.abort",
    ),
}


def denied_actions(control: Control) -> frozenset[str]:
    """Return the IDs of the actions that the user may run in no network."""
    rights = RIGHTS[control.token.role] if control.token else frozenset(Right)
    denied: set[str] = set()
    account = accounts.current_if_known(control)
    if account and account.role not in DAEMONS:
        rights &= account.rights
        if account.hides_payloads:
            denied.update(_REPEATING, _REQUEUING)
    return frozenset(denied.union(*(ids for right, ids in _NEEDS.items() if right not in rights)))
