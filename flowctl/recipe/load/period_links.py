"""Validation of `after` and `ready_by` within one network."""

from datetime import time

from flowctl.model.addresses import QueueName, processor_of, short_name_of, socket_of, split_name
from flowctl.model.networks.flow import NetworkSpec
from flowctl.model.networks.naming import nearest
from flowctl.model.networks.period_graph import PeriodGraph, schedules_in, task_name
from flowctl.model.networks.period_needs import SAME_ZONE, SPLIT_HOURS, read_ready_by
from flowctl.model.networks.schedule import PeriodSize, Schedule
from flowctl.recipe.syntax.diagnostics import Notes


def check_period_links(spec: NetworkSpec, notes: Notes) -> None:
    """Report the problems; a plan checks the names of other networks."""
    schedules = schedules_in(spec)
    graph = PeriodGraph(schedules)
    for name, schedule in schedules.items():
        if schedule.period:
            _check_ready_by(_path(name), schedule, notes)
            _check_names(spec, graph, name, notes)
            for other in graph.misaligned(name):
                problem = f"cannot run after {task_name(other, name)}: {SPLIT_HOURS}"
                notes.add(f"{_path(name)}.after", problem, SAME_ZONE)
        elif not notes.has(f"{_path(name)}.period"):
            for key in (key for key in ("after", "ready_by") if getattr(schedule, key)):
                notes.add(f"{_path(name)}.{key}", f'"{key}" requires a period', "add period")

    if circle := graph.circle():
        names = " after ".join(task_name(task, circle[0]) for task in circle)
        notes.add(f"{_path(circle[0])}.after", f"a circle: {names}", "remove one of these")


def _path(name: QueueName) -> str:
    socket = socket_of(name)
    return f"processors.{processor_of(socket)}.sockets.{short_name_of(socket)}"


def _check_ready_by(path: str, schedule: Schedule, notes: Notes) -> None:
    if not schedule.ready_by:
        return
    rule = read_ready_by(schedule.ready_by)
    if rule is None:
        remedy = 'write a time such as "07:00", or a duration after the period, such as 2h'
        notes.add(f"{path}.ready_by", f'invalid ready_by "{schedule.ready_by}"', remedy)
    elif isinstance(rule, time) and schedule.period is PeriodSize.HOUR:
        remedy = "write a duration after the hour, such as 15m"
        notes.add(f"{path}.ready_by", "an hour cannot be ready by a time of the day", remedy)


def _check_names(spec: NetworkSpec, graph: PeriodGraph, name: QueueName, notes: Notes) -> None:
    sockets = [socket.name for processor in spec.processors for socket in processor.sockets]
    for text in graph.unknown(name):
        network, task = split_name(text)
        if network not in ("", spec.name):
            continue

        short_name = task.rpartition(".")[2]
        if sockets.count(short_name) > 1 and short_name == task:
            problem, remedy = f'several tasks are named "{text}"', "write PROCESSOR.SOCKET"
        elif short_name in sockets:
            problem, remedy = f"{text} has no period", f"add period to {text}"
        else:
            near = nearest(short_name, sockets)
            problem = f'there is no task "{text}"'
            remedy = f'did you mean "{near}"?' if near else "write APP/TASK for another app"
        notes.add(f"{_path(name)}.after", problem, remedy)
