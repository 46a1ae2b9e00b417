"""New names of processors and networks, recorded in the change log of each network that uses them.

Call these functions in a transaction of the change log, which records the new name itself.
"""

from collections.abc import Callable, Sequence

from msgspec import structs

from flowctl.model.addresses import (
    Address,
    address_of,
    address_prefix,
    processor_address_prefix,
    socket_prefix,
)
from flowctl.model.cluster.access import Right
from flowctl.model.cluster.journal import FOLLOW
from flowctl.model.networks.secret import Secret
from flowctl.recipe.changes.diff import diff, differences
from flowctl.services.control import Control
lazy from flowctl.services import change_log


def rename_processor(control: Control, network: str, old: str, new: str) -> None:
    """Rename a processor; plugs and canvases of other networks follow.

    Raises:
        Denied: the user may not change such a network.
        Refused: another person locked one, or the user cannot see it.
    """

    def rename() -> None:
        control.store.renaming.processor(network, old, new)
        if control.store.accounts.current() is None:  # else the server does it
            control.store.tokens.follow_sockets(
                socket_prefix(address_of(network, old)), socket_prefix(address_of(network, new))
            )

    prefix = processor_address_prefix(network, old)
    _follow(control, address_of(network, old), address_of(network, new), prefix, rename)


def rename_network(control: Control, old: str, new: str, secrets: Sequence[Secret]) -> None:
    """Rename a network, with its `secrets` encrypted for the new name.

    Raises as `rename_processor` does.
    """
    prefix = address_prefix(old)
    _follow(control, old, new, prefix, lambda: control.store.renaming.network(old, new, secrets))


def _follow(
    control: Control, old: str, new: str, prefix: Address, rename: Callable[[], None]
) -> None:
    """Call `rename`, and write an entry for each network that uses the old name."""
    store = control.store

    def processors(network: str) -> set[str]:
        return {processor.name for processor in store.flows.processors(network)}

    before = {
        name: (store.flows.spec(name), processors(name)) for name in store.renaming.users(prefix)
    }
    if before:
        control.may_write(Right.DEVELOP, *before)
    rename()
    if not control.author:
        return
    for name, (spec, known) in before.items():
        changed = differences(diff(spec, store.flows.spec(name)))
        entry = change_log.entry_of(control, FOLLOW, "flowctl rename", name, changed)
        copies = (f"processor/{copy}" for copy in sorted(processors(name) - known))
        objects = (*entry.objects, *copies)
        result = f"{old} renamed to {new}"
        store.journal.add(structs.replace(entry, objects=objects, result=result))
