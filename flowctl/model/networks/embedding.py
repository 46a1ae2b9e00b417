"""Networks that are used as processors of other networks.

The database contains copies of the processors and plugs of such a network, in the network that uses
it. So daemons and brokers treat them like all others. Recipes contain only the processor that
stands for the network. `recipe.embedding` adds the copies, this module removes them.
"""

from collections.abc import Iterable, Sequence

from msgspec import structs

from flowctl.model.addresses import processor_of
from flowctl.model.networks.flow import NetworkSpec, Processor, Socket
from flowctl.model.networks.naming import plug_name
from flowctl.model.states import ProcessorStatus

_WORST_FIRST = (
    ProcessorStatus.ERROR,
    ProcessorStatus.PENDING,
    ProcessorStatus.STARTING,
    ProcessorStatus.STOPPING,
    ProcessorStatus.RUNNING,
    ProcessorStatus.PAUSED,
    ProcessorStatus.STOPPED,
)


class EntrySocket(Socket, frozen=True, kw_only=True):
    """A socket by which values enter a network that is used as a processor."""

    exits: tuple[str, ...]
    """The sockets whose results leave the network for such a value."""


def declared_spec(spec: NetworkSpec) -> NetworkSpec:
    """Return a network as its recipe declares it, without copies of other networks."""
    copies = {processor.name for processor in spec.processors if processor.original}
    if not any(processor.network for processor in spec.processors):
        return spec

    outer = [plug for processor in spec.processors for plug in processor.wiring]
    # A plug that only gathers the values of a copy has no end at one.
    gathering = {plug_name(plug) for plug in outer if plug.gather}
    inner = [
        plug
        for plug in spec.plugs
        if copies.isdisjoint((processor_of(plug.source), processor_of(plug.target)))
        and plug_name(plug) not in gathering
    ]

    return structs.replace(
        spec,
        processors=tuple(
            structs.replace(processor, wiring=())
            for processor in spec.processors
            if not processor.original
        ),
        plugs=tuple(sorted((*inner, *outer), key=plug_name)),
    )


def copies_of(processors: Iterable[Processor], user: Processor) -> list[Processor]:
    """Return the copies that work for a processor that stands for a network."""
    return [
        processor
        for processor in processors
        if processor.network == user.network
        and processor.spec.original
        and processor.spec.original.user == user.name
    ]


def with_totals(
    processors: Sequence[Processor], among: Sequence[Processor] = ()
) -> list[Processor]:
    """Return processors; one that stands for a network has its copies' status and concurrency.

    The copies are searched `among` these processors, by default the same.
    """
    return [
        _total(processor, copies_of(among or processors, processor))
        if processor.spec.network
        else processor
        for processor in processors
    ]


def _total(user: Processor, copies: Sequence[Processor]) -> Processor:
    statuses = {copy.status for copy in copies}
    status = next((status for status in _WORST_FIRST if status in statuses), user.status)
    errors = (f"{copy.name}: {copy.error}" for copy in copies if copy.error)
    return structs.replace(
        user,
        spec=structs.replace(user.spec, concurrency=sum(copy.spec.concurrency for copy in copies)),
        status=status,
        error=next(errors, ""),
        deployed_concurrency=sum(copy.deployed_concurrency for copy in copies),
        running_concurrency=sum(copy.running_concurrency for copy in copies),
    )
