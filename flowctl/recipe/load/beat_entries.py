"""Gives each entry of Celery's `beat_schedule` a socket.

The pause and the last run of a schedule belong to its socket, and in Celery to the name of the
entry. So an entry keeps the socket that it has in the recipe or in the applied network; its payload
has its name.
"""

import json
import re
from collections.abc import Collection, Iterator, Mapping, Sequence
from typing import Any, NamedTuple

from msgspec import Struct

from flowctl.errors import Refused
from flowctl.model.addresses import socket_name
from flowctl.model.networks.flow import ProcessorSpec
from flowctl.model.networks.schedule import Schedule
from flowctl.portable.celery.messages import BEAT_ENTRY, CELERY
from flowctl.portable.celery.names import BEAT_PROCESSOR, BEAT_TASK, name_of

Sockets = dict[str, dict[str, Any]]
"""The sockets of a processor, as in a recipe."""


class BeatEntry(Struct, frozen=True):
    """An entry that a schedule can express."""

    name: str
    processor: str
    keys: dict[str, Any]
    """Those of its socket, as in a recipe."""


class _Applied(NamedTuple):
    """A socket with a schedule in the applied network, or in the recipe."""

    processor: str
    name: str
    task: str
    schedule: Schedule
    payload: dict[str, Any]

    @property
    def entry(self) -> str | None:
        """The name of its entry; None if release 0.5.0 or a recipe has written the payload."""
        details = self.payload.get(CELERY)
        return details.get(BEAT_ENTRY) if isinstance(details, dict) else None


def with_entries(
    processors: Mapping[str, Mapping[str, Any]],
    entries: Sequence[BeatEntry],
    applied: Sequence[ProcessorSpec],
    declared: Mapping[str, Sockets],
) -> dict[str, dict[str, Any]]:
    """Return the processors of an application with its entries.

    `declared` are the sockets in the recipe, by processor.

    Raises:
        Refused: an entry would run twice, or although it is paused.
    """
    sockets = {name: dict(values["sockets"]) for name, values in processors.items()}
    new = _place_declared(entries, declared, sockets)
    names = {name for processor_sockets in declared.values() for name in processor_sockets}

    former = [old for old in _schedules(applied) if not _is_scheduled(old, sockets)]
    taken = {(old.processor, old.name) for old in former}
    for entry, old in _candidates(new, former):
        if entry in new and old in former and _may_use(entry, old.name, sockets[entry.processor]):
            sockets[entry.processor][old.name] = entry.keys
            new.remove(entry)
            former.remove(old)

    for entry in new:
        used = {name for processor, name in taken if processor == entry.processor}
        processor_sockets = sockets[entry.processor]
        is_paused = any(old.schedule.paused and _may_be_same(entry, old) for old in former)
        is_paused = is_paused or _was_in_paused_check(entry, applied)
        keys = {**entry.keys, "paused": True} if is_paused else entry.keys
        processor_sockets[_new_name(entry, processor_sockets, used, names)] = keys

    _refuse_lost_pauses(former, sockets.get(BEAT_PROCESSOR, {}))
    return {name: {**values, "sockets": sockets[name]} for name, values in processors.items()}


def _was_in_paused_check(entry: BeatEntry, applied: Sequence[ProcessorSpec]) -> bool:
    """Return whether the task of beat has sent an entry so far, and is paused."""
    checks = (old for old in _schedules(applied) if old.task == BEAT_TASK and old.schedule.paused)
    # Without names, a scheduler class sends all entries.
    return any(entry.name in (old.payload.get("names") or [entry.name]) for old in checks)


def _refuse_lost_pauses(former: Sequence[_Applied], of_beat: Sockets) -> None:
    """Refuse to give a paused entry to the task of beat, which cannot pause single entries."""
    payloads = (keys["payload"] for keys in of_beat.values() if "payload" in keys)
    for names in (payload["names"] for payload in payloads):
        for old in former:
            # Without names, a scheduler class sends all entries.
            if old.schedule.paused and old.entry and (names is None or old.entry in names):
                raise Refused(
                    f'the entry "{old.entry}" of beat_schedule is paused, '
                    f"but {BEAT_PROCESSOR} would send it",
                    remedy="first apply the application without the entry, or resume it: "
                    f"flowctl schedule resume {socket_name(old.processor, old.name)}",
                )


def _place_declared(
    entries: Sequence[BeatEntry],
    declared: Mapping[str, Sockets],
    sockets: Mapping[str, Sockets],
) -> list[BeatEntry]:
    """Give entries the sockets whose payload in the recipe names them; return the other entries.

    Exports have such payloads.
    """
    left = list(entries)
    free = [scheduled for scheduled in _declared_schedules(declared) if scheduled.entry]

    for entry, scheduled in _candidates(entries, free):
        if entry not in left or scheduled not in free:
            continue
        is_other_queue = scheduled.processor in sockets and scheduled.processor != entry.processor
        if is_other_queue or not _may_use(entry, scheduled.name, sockets[entry.processor]):
            raise Refused(
                f'the entry "{entry.name}" of beat_schedule would run twice, because it cannot use '
                f"{socket_name(scheduled.processor, scheduled.name)}",
                remedy="remove that schedule from the recipe",
            )

        sockets[entry.processor][scheduled.name] = entry.keys
        left.remove(entry)
        free.remove(scheduled)

    return left


def _declared_schedules(declared: Mapping[str, Sockets]) -> Iterator[_Applied]:
    for processor, sockets in declared.items():
        for name, keys in sockets.items():
            payload = json.loads(keys.get("payload", "null"))
            if isinstance(payload, dict):
                schedule = Schedule(cron=keys.get("cron", ""), every=keys.get("every", 0))
                yield _Applied(processor, name, keys.get("task", name), schedule, payload)


def _schedules(processors: Sequence[ProcessorSpec]) -> Iterator[_Applied]:
    for processor in processors:
        for socket in processor.sockets:
            if socket.schedule:
                value = json.loads(socket.schedule.payload)
                payload = value if isinstance(value, dict) else {}
                yield _Applied(processor.name, socket.name, socket.task, socket.schedule, payload)


def _is_scheduled(old: _Applied, sockets: Mapping[str, Sockets]) -> bool:
    return "payload" in sockets.get(old.processor, {}).get(old.name, {})


def _candidates(
    entries: Sequence[BeatEntry], former: Sequence[_Applied]
) -> list[tuple[BeatEntry, _Applied]]:
    """Return each entry with the schedules that may be its own, the most certain pairs first."""
    pairs = [(entry, old) for entry in entries for old in former if _may_be_same(entry, old)]
    return sorted(pairs, key=lambda pair: _likeness(*pair), reverse=True)


def _may_be_same(entry: BeatEntry, old: _Applied) -> bool:
    if old.entry == entry.name:
        return True
    if old.task != entry.keys["task"]:
        return False
    if old.entry is None:
        return old.name == name_of(old.task) or _is_named_after(entry, old.name)
    return _has_arguments(entry, old) and _has_times(entry, old)  # it was only renamed


def _likeness(entry: BeatEntry, old: _Applied) -> tuple[bool, ...]:
    """Return the signs that a schedule belongs to an entry, the strongest first."""
    return (
        old.entry == entry.name,
        old.processor == entry.processor,
        _has_arguments(entry, old) and _has_times(entry, old),
        old.name != name_of(old.task) and _is_named_after(entry, old.name),
        _has_arguments(entry, old),
        _has_times(entry, old),
    )


def _is_named_after(entry: BeatEntry, socket: str) -> bool:
    return bool(re.fullmatch(f"(beat-)*{name_of(entry.name)}", socket))


def _has_arguments(entry: BeatEntry, old: _Applied) -> bool:
    return {**entry.keys["payload"], CELERY: None} == {**old.payload, CELERY: None}


def _has_times(entry: BeatEntry, old: _Applied) -> bool:
    times = entry.keys.get("cron", ""), entry.keys.get("every", 0)
    return times == (old.schedule.cron, old.schedule.every)


def _may_use(entry: BeatEntry, name: str, sockets: Sockets) -> bool:
    """Return whether an entry can have the socket of this name."""
    is_of_task = name == name_of(entry.keys["task"])
    if name not in sockets:
        return not is_of_task or name == name_of(entry.name)
    # The priority of a socket would apply to the task's other calls, too.
    return is_of_task and "priority" not in entry.keys and "payload" not in sockets[name]


def _new_name(
    entry: BeatEntry, sockets: Sockets, used: Collection[str], declared: Collection[str]
) -> str:
    """Return the socket of the task if it is free, or else one named after the entry."""
    name = name_of(entry.name)
    of_task = name_of(entry.keys["task"])
    is_declared = name in declared and name not in sockets
    if not is_declared and of_task not in used and _may_use(entry, of_task, sockets):
        return of_task
    while name in sockets or name in used:
        name = name_of(f"beat-{name}")
    return name
