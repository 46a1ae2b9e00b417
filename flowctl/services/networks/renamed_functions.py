"""Finds used keys that a release would forget, because a function may have another name.

Keys belong to the name of a task. flowctl cannot tell a renamed function from a removed and an
added one, so the user decides.
"""

from collections.abc import Iterator

from flowctl.base.text.formatting import first_of
from flowctl.model.addresses import SocketName, short_name_of
from flowctl.model.networks.words import OF_APPS
from flowctl.recipe.changes.renames import renames
from flowctl.services.control import Control
from flowctl.services.networks import renamed_queues
from flowctl.services.networks.plans import Plan


def forgotten_keys(control: Control, planned: Plan) -> Iterator[tuple[str, str]]:
    """Yield a sentence and a remedy for each removed socket with used keys, if another is added."""
    changes = planned.changes
    moved = renames(changes, planned.recipe.spec)
    added = sorted({change.name for change in changes.of("socket", "add")} - {*moved.values()})
    if not added:
        return

    for change in changes.of("socket", "remove"):
        if change.name in moved:
            continue

        names = renamed_queues.with_former(control, changes.network, [change.name])
        if control.store.traffic.keys.are_used_by(changes.network, names):
            sentence = (
                f"{change.name} has calls with keys and is removed; "
                f"if {first_of(added)} takes its place, a send with a used key would run again"
            )
            yield sentence, _keeping_name(planned, SocketName(change.name))


def _keeping_name(planned: Plan, socket: SocketName) -> str:
    name = short_name_of(socket)
    if planned.words is OF_APPS:
        return f'if you have renamed the function, keep its name with @app.task(name="{name}")'
    return f"if you have renamed the function, keep the name of the socket: `{name}: {{task: NEW}}`"
