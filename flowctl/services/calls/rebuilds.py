"""What a backfill entails: the code that will run, its first step, and the dependent periods.

Each dependent task gets a backfill of its own, whose ID begins with that of the first. The
scheduler releases a period of it after the periods that it needs.
"""

from collections.abc import Collection, Mapping, Sequence
from datetime import datetime
from itertools import compress

from msgspec import Struct
from msgspec.structs import replace

from flowctl.base.text.formatting import first_of, plural
from flowctl.errors import Denied, InvalidInput, Refused
from flowctl.model.addresses import QueueName, network_of, short_name_of
from flowctl.model.calls.pointers import read_pointer
from flowctl.model.cluster.access import Right
from flowctl.model.cluster.due_records import DueOutcome, DueRecord
from flowctl.model.networks.naming import nearest
from flowctl.model.networks.period_graph import PeriodGraph, task_name
from flowctl.model.networks.periods import Period
from flowctl.planning import periods
from flowctl.planning.schedule import zone_of
from flowctl.services.calls import backfills, due_ranges, period_inputs
from flowctl.services.calls.backfills import BackfillPlan
from flowctl.services.control import Control


class DependentRuns(Struct, frozen=True, kw_only=True):
    """The periods of one task that follow from a backfill."""

    queue: QueueName
    task: str
    periods: list[Period]
    code: str
    obstacle: str = ""
    """Why they do not run."""

    @property
    def sentence(self) -> str:
        """What happens to them."""
        count = plural(len(self.periods), self.periods[0].size)
        labels = [period.label for period in self.periods]
        which = ", ".join(labels) if len(labels) <= 3 else f"{labels[0]} to {labels[-1]}"
        if self.obstacle:
            return f"not {self.task}, {count} ({which}): {self.obstacle}"
        return f"then {self.task}, {count} ({which}), with {self.code}"


class Rebuild(Struct, frozen=True, kw_only=True):
    """A backfill with all that follows from it."""

    plan: BackfillPlan
    code: str = ""
    """Such as `sales@7`."""
    former_code: list[str] = []
    """The code that has run its periods before."""
    dependents: list[DependentRuns] = []

    @property
    def details(self) -> list[str]:
        """The lines that follow the sentence of its plan."""
        dependents = [one.sentence for one in self.dependents]
        if not self.plan.due:
            return dependents

        step = self.plan.from_step and f"from the step {self.plan.from_step.rpartition('.')[2]}, "
        line = f"{step}with {self.code}"
        if self.former_code == [self.code]:
            line += " (unchanged)"
        elif self.former_code:
            line += f" (before: {first_of(self.former_code)})"
        return [line, *dependents]


def prepare(control: Control, plan: BackfillPlan) -> Rebuild:
    """Return a plan with all that follows from it.

    Raises:
        InvalidInput: `from_step` names no step of the task.
        Refused: the inputs of that step are not stored for some period.
    """
    dependents = _dependents(control, plan) if plan.stored.schedule.period else []
    if not plan.due:
        return Rebuild(plan=plan, dependents=dependents)

    network = plan.socket.network
    stored = control.store.due_records.between(plan.stored.fire_name, min(plan.due), max(plan.due))
    due = set(plan.due)
    records = {record.due_at: record for record in stored if record.due_at in due}
    if plan.from_step:
        plan = replace(plan, from_step=_find_step(plan, list(records.values())))
        _check_inputs(control, plan, records)

    versions = sorted({record.version for record in records.values()} - {0})
    return Rebuild(
        plan=plan,
        code=_code_of(control, network),
        former_code=[f"{network}@{version}" for version in versions],
        dependents=dependents,
    )


def submit(control: Control, rebuild: Rebuild) -> None:
    """Store the backfills of a task and of its dependents, in one transaction."""
    following = [(one.queue, one.periods) for one in rebuild.dependents if not one.obstacle]
    backfills.submit(control, rebuild.plan, following)


def _code_of(control: Control, network: str) -> str:
    """Return the version whose code a network runs, with its canary."""
    processors = control.store.flows.processors(network)
    code = f"{network}@{max(processor.network_version for processor in processors)}"
    is_tried = any(processor.rollout for processor in processors)
    return f"{code} or its canary" if is_tried else code


def _find_step(plan: BackfillPlan, records: Sequence[DueRecord]) -> str:
    """Return the socket that `from_step` means among the steps of the earlier runs."""
    name = plan.from_step
    steps = list(dict.fromkeys(step.socket for record in records for step in record.steps))
    steps = [step for step in steps if step != plan.socket.name]
    short_names = {step: step.rpartition(".")[2] for step in steps}
    found = [step for step in steps if name in (step, short_names[step])]
    if len(found) == 1:
        return found[0]

    if found:
        raise InvalidInput(f'several steps are named "{name}"', remedy=f"write {found[0]}")
    near = nearest(name, short_names.values())
    known = f"their steps are {first_of(list(short_names.values()), 10)}"
    raise InvalidInput(
        f'these runs of {plan.stored.name} have had no step "{name}"',
        remedy=f'did you mean "{near}"?' if near else known if steps else "omit --from-step",
    )


def _check_inputs(
    control: Control, plan: BackfillPlan, records: Mapping[datetime, DueRecord]
) -> None:
    """Refuse a step that lacks its inputs in some run, or belongs to an inner composition."""
    lacking = []
    for due in plan.due:
        record = records.get(due)
        run_id = record.run_of_step(plan.from_step) if record else ""
        if not (run_id and _has_inputs(control, plan, run_id)):
            lacking.append(due_ranges.label_of(plan.stored.schedule, due))
    if lacking:
        raise Refused(
            f"the inputs of {plan.from_step} are not stored for {first_of(lacking)}",
            remedy="omit --from-step to run these from their start",
        )


def _has_inputs(control: Control, plan: BackfillPlan, run_id: str) -> bool:
    calls = control.store.traffic.calls
    found = calls.find([run_id])
    run = calls.run(found[0].run_id) if found else []
    canvases = {
        call.id: pointer.canvas
        for call in run
        if call.socket == plan.from_step and (pointer := read_pointer(call.canvas))
    }
    own = [id_ for id_, canvas in canvases.items() if canvas == run_id]
    outer = [call.socket for call in run if call.id in canvases.values()]
    if outer and not own:
        raise InvalidInput(
            f"{plan.from_step} is a step of {outer[0]}, not of {plan.stored.name}",
            remedy=f"begin at {short_name_of(outer[0])}",
        )
    return bool(own) and not calls.without_input(own)


def _dependents(control: Control, plan: BackfillPlan) -> list[DependentRuns]:
    graph = period_inputs.read_graph(control)
    first = plan.socket.queue
    zone = zone_of(plan.stored.schedule)
    planned = {first: set(plan.due)}
    in_range = {first: [Period.of_key(key, zone) for key in (*plan.due, *plan.good)]}

    dependents = []
    for task in graph.downstream(first):
        in_range[task] = _due_after(control, graph, task, in_range)
        if not (affected := _affected(control, graph, task, in_range[task], planned)):
            continue
        obstacle = _obstacle(control, graph, task)
        if not obstacle:
            planned[task] = {period.key for period in affected}
        code = _code_of(control, network_of(task))
        name = task_name(task, first)
        dependents.append(
            DependentRuns(queue=task, task=name, periods=affected, code=code, obstacle=obstacle)
        )
    return dependents


def _due_after(
    control: Control,
    graph: PeriodGraph,
    task: QueueName,
    given: Mapping[QueueName, Sequence[Period]],
) -> list[Period]:
    """Return the due periods of a task that need one of the given periods, oldest first."""
    schedule = graph.schedules[task]
    now = control.clock.now()
    touched = {
        one.key: one
        for other in filter(None, graph.upstream[task])
        for period in given.get(other, ())
        for one in period_inputs.related(period, schedule)
    }
    if not touched:
        return []

    first, last = touched[min(touched)], touched[max(touched)]
    run = periods.periods_between(schedule, first.start, last.start)
    return [one for one in run if one.key in touched and periods.due_of(schedule, one) <= now]


def _affected(
    control: Control,
    graph: PeriodGraph,
    task: QueueName,
    due: Sequence[Period],
    planned: Mapping[QueueName, Collection[datetime]],
) -> list[Period]:
    """Return those of some periods of a task that run with a backfill.

    These need a planned period, and have run or then can. Or they lack a run with the present
    results, as after a cancelled backfill.
    """
    queued = control.store.backfills.unreleased(task)

    def is_planned(record: DueRecord) -> bool:
        return record.due_at in planned.get(record.socket, ())

    def runs(record: DueRecord, needs: period_inputs.Needs) -> bool:
        is_good = record.outcome is DueOutcome.GOOD
        needed = needs.records
        if any(map(is_planned, needed)):
            return is_good or all(is_planned(one) or not one.outcome.needs_run for one in needed)
        if record.due_at in queued or not needs.are_good:
            return False
        return needs.renew(record) if is_good else record.outcome.needs_run

    records = period_inputs.records_of(control, task, due)
    all_needs = period_inputs.read_all(control, graph, task, due)
    return list(compress(due, map(runs, records, all_needs, strict=True)))


def _obstacle(control: Control, graph: PeriodGraph, task: QueueName) -> str:
    if graph.schedules[task].paused:
        return "its schedule is paused"
    try:
        control.may_write(Right.OPERATE, network_of(task))
    except Denied:
        return f"you may not operate {network_of(task)}"
    return ""
