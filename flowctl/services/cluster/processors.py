"""Find, start, stop, pause, restart and scale processors.

`processor.network` is the network that a processor is in. If `processor.spec.network` is set too,
the processor stands for that other network, whose copied processors do the work
(`model/networks/embedding.py`). Only a copied processor has a `spec.original`.
"""

from collections.abc import Callable, Sequence

import msgspec

from flowctl.errors import InvalidInput, NotFound, Refused
from flowctl.model.cluster.access import Right
from flowctl.model.networks.embedding import copies_of
from flowctl.model.networks.flow import NetworkSpec, Processor, ProcessorSpec
from flowctl.model.states import Desired, may_request
from flowctl.services.control import Control
from flowctl.services.object_names import scope, split
lazy from flowctl.recipe.changes.diff import Changes, diff
lazy from flowctl.services import change_log, task_lookup
lazy from flowctl.services.sources.latest_commits import restart_with_latest

MAX_CONCURRENCY = 100_000
"""The highest concurrency that is accepted; more is a typing error."""


def find(control: Control, address: str) -> Processor:
    """Return the processor with this address.

    Raises:
        NotFound: there is none; the message offers the nearest name.
        InvalidInput: several networks have one of this name.
    """
    network, name = split(control, address)
    try:
        return control.store.flows.processor(name, network)
    except NotFound as error:
        raise task_lookup.missing_processor(control, network, name, error) from None


def with_copies(control: Control, processor: Processor) -> list[Processor]:
    """Return a processor, with the copies that work for it if it stands for a network."""
    if not processor.spec.network:
        return [processor]
    return [processor, *copies_of(control.store.flows.processors(processor.network), processor)]


def list_processors(control: Control, network: str = "") -> list[Processor]:
    """Return the processors of a network, or of all."""
    return list(control.store.flows.processors(scope(control, network)))


def request(control: Control, address: str, desired: Desired) -> Processor:
    """Request that a processor and its deployments are running, paused or stopped.

    Raises:
        Refused: its present status does not allow it, or its recipe disables it.
    """
    control.refuse_readonly()
    processor = find(control, address)
    control.may_write(Right.OPERATE, processor.network)
    if desired is Desired.RUNNING and not processor.spec.enabled:
        raise Refused(
            f"processor {processor.name} is disabled: its recipe says `enabled: false`",
            remedy=f"flowctl edit processor/{processor.name}",
        )
    verb = _VERBS[desired]
    flows = control.store.flows
    _, *copies = with_copies(control, processor)
    others = [copy.name for copy in copies if may_request(copy.requested_status, desired)]

    def act() -> Processor:
        for name in others:
            flows.request(processor.network, name, desired)
        return flows.request(processor.network, processor.name, desired)

    return _change_and_record(control, processor, verb, "", act, [processor.name, *others])


def _change_and_record[T](
    control: Control,
    processor: Processor,
    verb: str,
    amount: str,
    act: Callable[[], T],
    changes: Changes | Sequence[str],
) -> T:
    """Change a processor and write the entry.

    The change of a copy, which no recipe contains, cannot be undone.
    """
    network = processor.network
    command = f"flowctl {verb} {processor.address}{amount}"
    if processor.spec.original is None:
        return change_log.record_network_change(
            control, network, verb, command, act, changes=changes
        )

    def work() -> T:
        value = act()
        objects = (f"processor/{processor.name}",)
        change_log.note(control, verb, command, objects, "done", network=network)
        return value

    return control.store.journal.run_locked(work)


def restart(control: Control, address: str) -> Processor:
    """Replace the workers of a processor; running calls finish first."""
    control.refuse_readonly()
    processor = find(control, address)
    control.may_write(Right.OPERATE, processor.network)
    _, *copies = with_copies(control, processor)

    def act() -> Processor:
        for copy in copies:
            control.store.flows.restart(processor.network, copy.name)
        return control.store.flows.restart(processor.network, processor.name)

    # Also for a copy: a restart changes neither the recipe nor a requested status.
    def restart_and_record() -> Processor:
        return change_log.record_network_change(
            control,
            processor.network,
            "restart",
            command,
            act,
            changes=(),
            restarted=processor.name,
        )

    command = f"flowctl restart {processor.address}"
    return restart_with_latest(control, [processor], command, restart_and_record)


def scale(control: Control, address: str, amount: str) -> Processor:
    """Change the concurrency of a processor to `N`, or by `+N` or `-N`.

    Raises:
        InvalidInput: the amount is not a number, or the recipe would be invalid.
    """
    control.refuse_readonly()
    # In one transaction, so that relative amounts of several users add up.
    return control.store.journal.run_locked(lambda: _scale(control, address, amount))


def _scale(control: Control, address: str, amount: str) -> Processor:
    processor = find(control, address)
    control.may_write(Right.OPERATE, processor.network)
    if processor.spec.network:
        names = [copy.name for copy in with_copies(control, processor)[1:]]
        raise Refused(
            f"{processor.name} is network {processor.spec.network}, "
            "whose processors are scaled one by one",
            remedy=f"flowctl scale {processor.network}/{names[0] if names else 'PROCESSOR'}=N",
        )

    concurrency = resolve_concurrency(processor.spec.concurrency, amount)
    _refuse_outside(control, processor, concurrency)

    spec = msgspec.structs.replace(processor.spec, concurrency=concurrency)
    changes = diff(
        _network_with_only(processor.network, processor.spec),
        _network_with_only(processor.network, spec),
    )

    return _change_and_record(
        control,
        processor,
        "scale",
        f"={concurrency}",
        lambda: control.store.flows.replace_spec(processor, spec),
        changes,
    )


def _network_with_only(network: str, spec: ProcessorSpec) -> NetworkSpec:
    return NetworkSpec(name=network, processors=(spec,))


def _refuse_outside(control: Control, processor: Processor, concurrency: int) -> None:
    """Refuse a concurrency that makes the recipe of the network invalid.

    Such a recipe could no longer be edited.
    """
    scale = processor.spec.scale
    name = processor.name
    if scale and not scale.min <= concurrency <= scale.max:
        raise InvalidInput(
            f"{name} scales automatically, concurrency {scale.min} to {scale.max}",
            remedy=f"flowctl edit processor/{name} changes these bounds",
        )

    if concurrency >= processor.spec.concurrency:  # which was valid
        return

    deployments = control.store.fleet.deployments(processor.network, name)
    fixed = sum(deployment.concurrency for deployment in deployments if deployment.pinned)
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
