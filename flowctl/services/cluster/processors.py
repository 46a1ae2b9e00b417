"""Find, start, stop, pause, restart and scale processors."""

from __future__ import annotations

from collections.abc import Callable, Sequence
from typing import TypeVar

import msgspec

from flowctl.errors import InvalidInput, Refused
from flowctl.model.cluster.access import Right
from flowctl.model.networks.embedding import copies_of
from flowctl.model.networks.flow import NetworkSpec, Processor, ProcessorSpec
from flowctl.model.states import Desired, may_request
from flowctl.recipe.changes.diff import Changes, diff
from flowctl.services import change_log
from flowctl.services.control import Control
from flowctl.services.object_names import scope, split
from flowctl.services.sources.latest_commits import restart_with_latest

T = TypeVar("T")
MAX_CONCURRENCY = 100_000
"""The highest concurrency that is accepted; more is a typing error."""


def find(control: Control, address: str) -> Processor:
    """Return the processor with this address.

    Raises:
        NotFound: there is none; the message offers the nearest name.
        InvalidInput: several networks have one of this name.
    """
    network, name = split(control, address)
    return control.store.flows.processor(name, network)


def with_copies(control: Control, found: Processor) -> list[Processor]:
    """Return a processor, with the copies that work for it if it stands for a network."""
    if not found.spec.network:
        return [found]
    return [found, *copies_of(control.store.flows.processors(found.network), found)]


def list_processors(control: Control, network: str = "") -> list[Processor]:
    """Return the processors of a network, or of all."""
    return list(control.store.flows.processors(scope(control, network)))


def request(control: Control, address: str, desired: Desired) -> Processor:
    """Request that a processor and its deployments are running, paused or stopped.

    Raises:
        Refused: its present status does not allow it, or its recipe disables it.
    """
    control.refuse_readonly()
    found = find(control, address)
    control.may_write(Right.OPERATE, found.network)
    if desired is Desired.RUNNING and not found.spec.enabled:
        raise Refused(
            f"processor {found.name} is disabled: its recipe says `enabled: false`",
            remedy=f"flowctl edit processor/{found.name}",
        )
    verb = _VERBS[desired]
    flows = control.store.flows
    _, *copies = with_copies(control, found)
    others = [copy.name for copy in copies if may_request(copy.requested_status, desired)]

    def act() -> Processor:
        for name in others:
            flows.request(found.network, name, desired)
        return flows.request(found.network, found.name, desired)

    return _change_and_record(control, found, verb, "", act, [found.name, *others])


def _change_and_record(
    control: Control,
    found: Processor,
    verb: str,
    amount: str,
    act: Callable[[], T],
    changes: Changes | Sequence[str],
) -> T:
    """Change a processor and write the entry; that of a copy, which no recipe contains, cannot be undone."""
    network = found.network
    command = f"flowctl {verb} {found.address}{amount}"
    if found.spec.original is None:
        return change_log.record_network_change(
            control, network, verb, command, act, changes=changes
        )

    def work() -> T:
        value = act()
        objects = (f"processor/{found.name}",)
        change_log.note(control, verb, command, objects, "done", network=network)
        return value

    return control.store.journal.run_locked(work)


def restart(control: Control, address: str) -> Processor:
    """Replace the workers of a processor; running calls finish first."""
    control.refuse_readonly()
    found = find(control, address)
    control.may_write(Right.OPERATE, found.network)
    _, *copies = with_copies(control, found)

    def act() -> Processor:
        for copy in copies:
            control.store.flows.restart(found.network, copy.name)
        return control.store.flows.restart(found.network, found.name)

    def restart_and_record() -> Processor:
        return change_log.record_network_change(
            control, found.network, "restart", command, act, changes=(), restarted=found.name
        )

    command = f"flowctl restart {found.address}"
    return restart_with_latest(control, [found], command, restart_and_record)


def scale(control: Control, address: str, amount: str) -> Processor:
    """Change the concurrency of a processor to `N`, or by `+N` or `-N`.

    Raises:
        InvalidInput: the amount is not a number, or the recipe would be invalid.
    """
    control.refuse_readonly()
    # In one transaction, so that relative amounts of several users add up.
    return control.store.journal.run_locked(lambda: _scale(control, address, amount))


def _scale(control: Control, address: str, amount: str) -> Processor:
    found = find(control, address)
    control.may_write(Right.OPERATE, found.network)
    if found.spec.network:
        names = [copy.name for copy in with_copies(control, found)[1:]]
        raise Refused(
            f"{found.name} is network {found.spec.network}, whose processors are scaled one by one",
            remedy=f"flowctl scale {found.network}/{names[0] if names else 'PROCESSOR'}=N",
        )
    concurrency = resolve_concurrency(found.spec.concurrency, amount)
    _refuse_outside(control, found, concurrency)
    spec = msgspec.structs.replace(found.spec, concurrency=concurrency)
    changes = diff(_alone(found.network, found.spec), _alone(found.network, spec))
    return _change_and_record(
        control, found, "scale", f"={concurrency}", lambda: control.store.flows.replace_spec(found, spec),
        changes,
    )  # fmt: skip


def _alone(network: str, spec: ProcessorSpec) -> NetworkSpec:
    return NetworkSpec(name=network, processors=(spec,))


def _refuse_outside(control: Control, found: Processor, concurrency: int) -> None:
    """Refuse a concurrency that makes the recipe of the network invalid, so that it could not be edited."""
    scale = found.spec.scale
    name = found.name
    if scale and not scale.min <= concurrency <= scale.max:
        raise InvalidInput(
            f"{name} scales automatically, concurrency {scale.min} to {scale.max}",
            remedy=f"flowctl edit processor/{name} changes these bounds",
        )
    if concurrency >= found.spec.concurrency:  # which was valid
        return
    claims = control.store.fleet.deployments(found.network, name)
    fixed = sum(claim.concurrency for claim in claims if claim.pinned)
    if fixed > max(concurrency, scale.max if scale else 0):
        raise InvalidInput(
            f"deployments fix a concurrency of {fixed} for {name}",
            remedy=f"flowctl stop {name}, or delete a deployment: flowctl ls deployments",
        )


def resolve_concurrency(present: int, amount: str) -> int:
    """Return the concurrency after changing `present` to `N`, or by `+N` or `-N`.

    >>> resolve_concurrency(4, "6"), resolve_concurrency(4, "+2"), resolve_concurrency(4, "-1")
    (6, 6, 3)

    Raises:
        InvalidInput: it is not a number, or the result is out of range.
    """
    try:
        number = int(amount)
    except ValueError as error:
        raise InvalidInput(f'invalid concurrency "{amount}"', remedy="write 4, +2 or -1") from error
    concurrency = present + number if amount.strip()[0] in "+-" else number
    if not 0 <= concurrency <= MAX_CONCURRENCY:
        raise InvalidInput(
            f"concurrency {concurrency} is out of range", remedy=f"use 0 to {MAX_CONCURRENCY}"
        )
    return concurrency


_VERBS = {
    Desired.RUNNING: "start",
    Desired.PAUSED: "pause",
    Desired.STOPPED: "stop",
}
