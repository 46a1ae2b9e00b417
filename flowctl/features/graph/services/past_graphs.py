"""The graph of a network at a past moment, from its versions and what was recorded.

The recipe comes from the change log, depths and concurrency from the samples of the scheduler,
rates and failures from the recorded calls, and statuses from the events. What is not recorded is
unknown, not zero.
"""

from collections.abc import Iterator, Mapping
from dataclasses import dataclass, replace
from datetime import datetime, timedelta
from functools import cached_property

from msgspec import structs

from flowctl.base.text.formatting import clock_time, duration
from flowctl.broker.base import Depth
from flowctl.errors import InvalidInput, NotFound
from flowctl.features.monitoring.rules.live import Overlay, ProcessorLive, with_state
from flowctl.features.monitoring.services.flow_graphs import (
    SPAN,
    UNCHANGED,
    FlowMeter,
    Reading,
    Recorded,
    depths_at,
    queue_samples,
)
from flowctl.features.monitoring.services.recent_paces import batched_sockets
from flowctl.model.addresses import (
    QueueName,
    SocketName,
    address_prefix,
    name_in_prefix,
    processor_of,
    queue_prefix,
)
from flowctl.model.calls.calls import Event
from flowctl.model.networks.flow import NetworkSpec, Processor, Topology
from flowctl.model.networks.topology import topology_of
from flowctl.model.states import Desired, ProcessorStatus
from flowctl.services.control import Control
lazy from flowctl.services.networks import versions
lazy from flowctl.services.records import retention

_PAGE = 500
_REQUESTED = {
    ProcessorStatus.PAUSED: Desired.PAUSED,
    ProcessorStatus.STOPPING: Desired.STOPPED,
    ProcessorStatus.STOPPED: Desired.STOPPED,
}


@dataclass(frozen=True)
class PastGraph:
    """A network with its numbers at a past moment."""

    moment: datetime
    version: int
    """The version of its recipe; 0 if that was made before versions were recorded."""
    topology: Topology
    reading: Reading
    unknown: tuple[str, ...]
    """What is not recorded for this moment, and why."""


def measure(control: Control, network: str, moment: datetime) -> PastGraph:
    """Return a network as it was at a moment.

    Raises:
        InvalidInput: the moment is in the future.
        NotFound: the network did not exist, or its recipe of that time is no longer recorded.
    """
    now = control.clock.now()
    if moment > now:
        raise InvalidInput(f"{clock_time(moment, 'seconds')} is in the future")

    kept = {age.kind: age.seconds for age in retention.ages(control)}
    names = _names_since(control, network, moment)
    records = _Records(control, network, names, moment, kept, (now - moment).total_seconds())

    spec, version = records.recipe()
    topology = topology_of(structs.replace(spec, name=records.former), moment)
    observed = tuple(map(records.with_observations, topology.processors))
    topology = structs.replace(topology, processors=observed)

    reading = records.to_reading(topology)
    topology = structs.replace(topology, network=structs.replace(topology.network, name=network))
    return PastGraph(
        moment,
        version,
        topology,
        reading,
        tuple(records.list_gaps()) if topology.processors else (),
    )


@dataclass(frozen=True)
class _Name:
    """A name that a network had for some time."""

    name: str
    since: datetime
    until: datetime


def _names_since(control: Control, network: str, moment: datetime) -> tuple[_Name, ...]:
    """Return the names of a network since a moment, in order; records keep the name they had."""
    later_names = []
    until = control.clock.now()
    for change in reversed(control.store.renaming.history().renamings):
        if change.new == queue_prefix(network) and change.at >= moment:
            later_names.append(_Name(network, change.at, until))
            network = name_in_prefix(change.old)
            until = change.at
    return (_Name(network, moment, until), *reversed(later_names))


@dataclass(frozen=True)
class _Records:
    """What is recorded about a network for a moment."""

    control: Control
    network: str
    names: tuple[_Name, ...]
    """Its names since the moment."""
    moment: datetime
    kept: Mapping[str, float]
    """How many seconds each kind of record is kept."""
    age: float
    """How many seconds ago the moment was."""

    @property
    def former(self) -> str:
        """The name of the network at the moment."""
        return self.names[0].name

    @property
    def since(self) -> datetime:
        """The time from which rates are computed."""
        return self.moment - timedelta(seconds=SPAN)

    def has(self, kind: str) -> bool:
        """Return whether records of a kind are kept for long enough."""
        return self.age <= self.kept[kind]

    @property
    def is_measured(self) -> bool:
        """Whether a scheduler recorded metrics, and they are still there."""
        return bool(self.depths and self.concurrency)

    def recipe(self) -> tuple[NetworkSpec, int]:
        """Return the recipe with its version."""
        at = clock_time(self.moment, "seconds")
        remedy = f"flowctl versions {self.network}"
        try:
            spec, version = versions.spec_at(self.control, self.network, self.moment)
        except NotFound as error:
            held = duration(self.kept["journal"])
            message = (
                f"the recipe of {self.network} at {at} is not recorded: changes are kept for {held}"
            )
            raise NotFound("version", self.network, message=message, remedy=remedy) from error
        if spec is None:
            message = f"network {self.network} did not exist at {at}"
            raise NotFound("network", self.network, message=message, remedy=remedy)
        return spec, version

    @cached_property
    def statuses(self) -> dict[str, ProcessorStatus]:
        """The status of each processor: the one before its next change, or else the present one."""
        if not self.has("events"):
            return {}
        present = self.control.store.flows.processors(self.network)
        former: dict[str, ProcessorStatus] = {}
        for name in self.names:
            for event in self._status_changes(name):
                former.setdefault(event.object, ProcessorStatus(event.note.partition(" -> ")[0]))
        return {processor.name: processor.status for processor in present} | former

    def _status_changes(self, name: _Name) -> Iterator[Event]:
        """Yield the changes of statuses while the network had a name."""
        last = 0
        while page := self.control.store.events.list(
            kind="processor",
            network=name.name,
            action="status",
            since=name.since,
            since_id=last,
            limit=_PAGE,
        ):
            last = page[-1].id
            yield from (event for event in page if event.at <= name.until)

    @cached_property
    def concurrency(self) -> dict[str, dict[str, int]]:
        """The last measurements of each processor, by metric."""
        by_processor: dict[str, dict[str, int]] = {}
        since = self.moment - UNCHANGED
        prefix = address_prefix(self.former)
        for sample in self.control.store.scheduling.samples(
            "processor", "", "", since, self.moment
        ):
            if sample.object.startswith(prefix):
                values = by_processor.setdefault(sample.object.removeprefix(prefix), {})
                values[sample.metric] = int(sample.value)
        return by_processor

    @cached_property
    def queues(self) -> Recorded:
        """The recorded depths of the last seconds."""
        return queue_samples(self.control, self.former, self.since, self.moment)

    @cached_property
    def depths(self) -> dict[QueueName, Depth]:
        """The depth of each queue."""
        # The scheduler repeats unchanged samples, so an older one is not valid for this moment.
        oldest = self.moment - UNCHANGED
        return {
            QueueName(queue): Depth(
                **{metric: int(series[-1].value) for metric, series in metrics.items()}
            )
            for queue, metrics in self.queues.items()
            if all(series[-1].at >= oldest for series in metrics.values())
        }

    def with_observations(self, processor: Processor) -> Processor:
        """Return the record of a processor with what was observed."""
        status = self.statuses.get(processor.name, ProcessorStatus.RUNNING)
        measured = self.concurrency.get(processor.name, {})
        # Autoscaling changes the concurrency without a new version.
        concurrency = measured.get("wanted") or processor.spec.concurrency
        return structs.replace(
            processor,
            spec=structs.replace(processor.spec, concurrency=concurrency),
            status=status,
            requested_status=_REQUESTED.get(status, Desired.RUNNING),
            running_concurrency=measured.get("running", 0),
        )

    def to_reading(self, topology: Topology) -> Reading:
        """Return the numbers of the network, computed as for the present."""
        reading = FlowMeter(
            topology=topology,
            paces=self.control.store.traffic.rates.pace(
                self.former, self.since, self.moment, batched=batched_sockets(topology)
            ),
            depths=self.depths,
            before=depths_at(self.queues, self.since),
            workers=(),
            now=self.moment,
            has_calls=self.has("calls"),
        ).read()

        limit = reading.limit if self.is_measured and self.has("calls") else None
        processors = {
            name: self._recorded_numbers(
                name, numbers if limit else structs.replace(numbers, limiting="")
            )
            for name, numbers in reading.overlay.processors.items()
        }
        sockets = {
            name: with_state(numbers, processors[processor_of(SocketName(name))])
            for name, numbers in reading.overlay.sockets.items()
        }

        overlay = Overlay(plugs=reading.overlay.plugs, processors=processors, sockets=sockets)
        return replace(reading, overlay=overlay, limit=limit)

    def _recorded_numbers(self, name: str, numbers: ProcessorLive) -> ProcessorLive:
        """Return the numbers of a processor without those that are not recorded."""
        numbers = structs.replace(numbers, finding="")
        if name not in self.concurrency:
            numbers = structs.replace(numbers, running=None, utilisation=None)
        return numbers if name in self.statuses else structs.replace(numbers, status="")

    def list_gaps(self) -> Iterator[str]:
        """Yield what is not recorded, with the reason."""
        if not self.is_measured:
            held = f"metrics are kept for {duration(self.kept['samples'])}"
            why = "no scheduler recorded metrics" if self.has("samples") else held
            yield f"queue lengths and concurrency ({why})"
        if not self.has("calls"):
            yield f"rates, usage and failures (calls are kept for {duration(self.kept['calls'])})"
        if not self.has("events"):
            yield f"statuses (events are kept for {duration(self.kept['events'])})"
