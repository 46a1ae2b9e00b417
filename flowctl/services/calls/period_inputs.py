"""What a period needs by `after`: the records of other periods, and their results as its input."""

from collections.abc import Iterable, Sequence
from datetime import datetime
from operator import attrgetter

from msgspec import Struct

from flowctl.base.text.formatting import first_of
from flowctl.errors import Refused
from flowctl.model.addresses import QueueName
from flowctl.model.calls.bound_inputs import named_arguments
from flowctl.model.calls.canvas import BOUND
from flowctl.model.calls.inputs import as_json
from flowctl.model.calls.messages import Payload
from flowctl.model.calls.values import JSON, Value, check_size
from flowctl.model.cluster.due_records import DueOutcome, DueRecord, UpstreamRun
from flowctl.model.cluster.period_states import rebuilt_since
from flowctl.model.networks.flow import Socket, SourceKind
from flowctl.model.networks.period_graph import PeriodGraph, task_name
from flowctl.model.networks.period_needs import needs_several, overlapping
from flowctl.model.networks.periods import Period
from flowctl.model.networks.schedule import Schedule
from flowctl.planning import periods
from flowctl.planning.schedule import zone_of
from flowctl.services.control import Control
lazy from flowctl.services.calls import due_outcomes


class Needs(Struct, frozen=True):
    """The records that one period needs; a period without a record is `missing`."""

    task: QueueName
    by_task: list[list[DueRecord]]
    """In the order of `after`."""
    unknown: list[str]
    """The names in `after` that mean no task."""

    @property
    def records(self) -> list[DueRecord]:
        """All of them."""
        return [record for records in self.by_task for record in records]

    @property
    def are_good(self) -> bool:
        """Whether the period can start."""
        return not self.unknown and all(one.outcome is DueOutcome.GOOD for one in self.records)

    @property
    def runs(self) -> tuple[UpstreamRun, ...]:
        """The runs of the good ones."""
        return tuple(
            UpstreamRun(socket=one.socket, due_at=one.due_at, run_id=one.run_id)
            for one in self.records
            if one.outcome is DueOutcome.GOOD
        )

    def renew(self, record: DueRecord) -> bool:
        """Return whether all are good, and one has run since the run of a record."""
        return self.are_good and bool(rebuilt_since(record, self.records))

    @property
    def reason(self) -> str:
        """What the period waits for; empty if nothing."""
        if self.unknown:
            return f"waits for {first_of(self.unknown)}, which is no task with a period"
        lacking = [
            f"{task_name(one.socket, self.task)} {one.period} ({one.outcome})"
            for one in self.records
            if one.outcome is not DueOutcome.GOOD
        ]
        return f"waits for {first_of(lacking)}" if lacking else ""


def read_graph(control: Control) -> PeriodGraph:
    """Return the graph of the networks that the user may see."""
    return PeriodGraph.of_sockets(control.store.flows.sockets())


def related(period: Period, other: Schedule) -> list[Period]:
    """Return the periods of another schedule that overlap a period.

    Those that its `cron` leaves out are omitted, unless it leaves out all.

    Raises:
        InvalidInput: this host does not know the time zone.
    """
    assert other.period
    found = overlapping(period, other.period, zone_of(other))
    if other.cron and found[1:]:
        return list(periods.periods_between(other, found[0].start, found[-1].start)) or found
    return found


def records_of(
    control: Control, task: QueueName, selected: Sequence[Period], *, with_payloads: bool = False
) -> list[DueRecord]:
    """Return the record of each of some ascending periods."""
    if not selected:
        return []
    between = control.store.due_records.between
    stored = between(task, selected[0].key, selected[-1].key, with_payloads=with_payloads)
    by_key = {record.due_at: record for record in stored}
    return [
        by_key.get(period.key) or missing(task, period.key, period.label) for period in selected
    ]


def missing(task: QueueName, key: datetime, label: str) -> DueRecord:
    """Return what stands for the record of a period that has none."""
    return DueRecord(socket=task, due_at=key, period=label, outcome=DueOutcome.MISSING)


def read(
    control: Control, graph: PeriodGraph, task: QueueName, period: Period, *, results: bool = False
) -> Needs:
    """Return what a period needs; the records have their `results` on request."""
    return read_all(control, graph, task, [period], results=results)[0]


def read_all(
    control: Control,
    graph: PeriodGraph,
    task: QueueName,
    selected: Sequence[Period],
    *,
    results: bool = False,
) -> list[Needs]:
    """Return what each of some ascending periods needs, with one read for each needed task."""
    all_needs = [Needs(task, [], graph.unknown(task)) for _ in selected]

    for other in filter(None, graph.upstream[task]):
        groups = [related(period, graph.schedules[other]) for period in selected]
        distinct = {period.key: period for group in groups for period in group}
        records = records_of(control, other, list(distinct.values()), with_payloads=results)
        by_key = {record.due_at: record for record in records}

        for needs, group in zip(all_needs, groups, strict=True):
            needs.by_task.append([by_key[period.key] for period in group])

    return all_needs


def outdated(control: Control, socket: Socket, records: Iterable[DueRecord]) -> set[datetime]:
    """Return the keys of the good records of a task that a further run would renew."""
    graph = read_graph(control)
    schedule = graph.schedules[socket.queue]
    good = [
        (period, record)
        for record in sorted(records, key=attrgetter("due_at"))
        if record.outcome is DueOutcome.GOOD
        if (period := periods.period_of(schedule, record.due_at))
    ]

    all_needs = read_all(control, graph, socket.queue, [period for period, _ in good])
    pairs = zip(good, all_needs, strict=True)
    return {record.due_at for (_, record), needs in pairs if needs.renew(record)}


def input_of(
    control: Control, graph: PeriodGraph, socket: Socket, period: Period, needs: Needs
) -> Value:
    """Return the period, followed by an argument with the results of each task in `after`.

    A function gets as many as it has parameters. A program gets `period` and `results`.

    Raises:
        Refused: a result is not stored.
        TooLarge: they do not fit into a message.
    """
    parameters = socket.parameters
    taken = needs.by_task[: len(parameters) - 1] if parameters else needs.by_task

    results = []
    for records in taken:
        bodies = [_result_of(record, socket.queue) for record in records]
        size = graph.schedules[records[0].socket].period
        assert size
        is_list = needs_several(period.size, size)
        results.append(b"[%b]" % b",".join(bodies) if is_list else bodies[0])

    first = periods.value_of(period).body
    processor = control.store.flows.processor(socket.processor, socket.network)
    if processor.spec.source.kind is SourceKind.COMMAND:
        value = Value(b'{"period":%b,"results":[%b]}' % (first, b",".join(results)))
    else:
        value = Value(b'{"args":[%b]}' % b",".join([first, *results]), BOUND)
    check_size(value)
    return value


def with_results(control: Control, socket: Socket, payload: Payload) -> Payload:
    """Add the results of `after` to a send that has only the period.

    Raises:
        Refused: a period that it needs is not good.
    """
    if payload.content_type != JSON or payload.argument:
        return payload
    period = periods.period_in(socket, payload, control.clock.now())
    if payload.body != periods.value_of(period).body:
        return payload

    graph = read_graph(control)
    needs = _read_present(control, graph, socket.queue, period, results=True)
    if not needs.are_good:
        raise Refused(
            f"nothing was sent: {socket.name} {period.label} {needs.reason}",
            remedy="run those periods first; it then starts automatically",
        )
    value = input_of(control, graph, socket, period, needs)
    if value.content_type == BOUND and socket.task:
        value = named_arguments(value, socket.task.arguments)
    return Payload(value.body, value.content_type)


def used_by_send(control: Control, socket: Socket, period: Period) -> tuple[UpstreamRun, ...]:
    """Return the runs that count as the inputs of a period which a user has sent."""
    if not (socket.spec.schedule and socket.spec.schedule.after):
        return ()
    graph = read_graph(control)
    if socket.queue not in graph.schedules:
        return ()
    return _read_present(control, graph, socket.queue, period).runs


def _read_present(
    control: Control, graph: PeriodGraph, task: QueueName, period: Period, *, results: bool = False
) -> Needs:
    """Return the same as `read`, also for runs whose end the scheduler has not recorded yet."""
    needs = read(control, graph, task, period, results=results)
    by_task = [
        due_outcomes.derive(control, records, with_results=results) for records in needs.by_task
    ]
    return Needs(task, by_task, needs.unknown)


def _result_of(record: DueRecord, receiver: QueueName) -> bytes:
    if record.result is None:
        name = task_name(record.socket, receiver)
        raise Refused(
            f"the result of {name} {record.period} is not stored",
            remedy=f"give {name} `track: all`, and run that period again",
        )
    return as_json(record.result)
