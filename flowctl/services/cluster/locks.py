"""Lock networks and processors against changes by other people."""

from collections.abc import Sequence

from msgspec.structs import replace

from flowctl.errors import InvalidInput
from flowctl.model.cluster.access import Right
from flowctl.model.networks.flow import Network, Processor
from flowctl.model.networks.locks import Lock
from flowctl.services.control import Control, current_user
lazy from flowctl.services import change_log
lazy from flowctl.services.cluster import processors

KINDS = ("network", "processor")
"""The kinds of objects that can be locked."""


def lock(control: Control, kind: str, address: str, reason: str = "") -> Lock:
    """Lock an object, or change the reason of its lock.

    Raises:
        NotFound: there is no such object.
        Refused: another person locked it, or its network.
    """
    network, name = _find(control, kind, address)
    control.may_write(Right.OPERATE, network)

    new_lock = Lock(
        network=network,
        kind=kind,
        name=name,
        reason=" ".join(reason.split()),
        locked_by=_author(control),
        locked_at=control.clock.now(),
    )

    change_log.record_network_change(
        control,
        network,
        "lock",
        f"flowctl lock {kind} {address}",
        lambda: control.store.journal.lock(new_lock),
        changes=[name] if name else [],
        everything=True,
    )
    return new_lock


def unlock(control: Control, kind: str, address: str, *, force: bool = False) -> Lock | None:
    """Unlock an object and return the lock that it had.

    `force` also removes that of another person.

    Raises:
        NotFound: there is no such object.
        Refused: another person locked it.
    """
    network, name = _find(control, kind, address)
    control.may_write(Right.ADMINISTER if force and control.token else Right.OPERATE, network)
    return change_log.record_network_change(
        control,
        network,
        "unlock",
        f"flowctl unlock {kind} {address}" + (" --force" if force else ""),
        lambda: control.store.journal.unlock(network, name, _author(control), force=force),
        changes=[name] if name else [],
        everything=True,
    )


def with_locks[T: (Network, Processor)](control: Control, items: Sequence[T]) -> list[T]:
    """Return networks or processors with the locks that apply to them."""
    held = {(lock.network, lock.name): lock for lock in control.store.flows.locks()}

    def lock_of(item: T) -> Lock | None:
        if isinstance(item, Network):
            return held.get((item.name, ""))
        return held.get((item.network, item.name)) or held.get((item.network, ""))

    return [replace(item, lock=lock_of(item)) for item in items] if held else list(items)


def _find(control: Control, kind: str, address: str) -> tuple[str, str]:
    """Return the network and the processor of an object; a network has no processor."""
    if kind not in KINDS:
        raise InvalidInput(f"cannot lock a {kind}", remedy="use one of app, " + ", ".join(KINDS))
    if kind == "network":
        return control.store.flows.network(address).name, ""
    processor = processors.find(control, address)
    return processor.network, processor.name


def _author(control: Control) -> str:
    return control.who or current_user()
