"""Deletes old records in small batches, which do not block other transactions.

The retention time of each kind is set by a user (`flowctl gc --keep`), else by an option of the
leading scheduler, else it is the default. It is stored in the state database.
"""

from collections.abc import Callable, Mapping, Sequence
from contextlib import suppress
from datetime import datetime, timedelta
from itertools import takewhile

from flowctl.base.system.polling import poll
from flowctl.base.text.formatting import duration
from flowctl.errors import BrokerUnavailable, Denied, InvalidInput
from flowctl.model.addresses import QueueName, SocketName, has_socket, queue_of, socket_queue
from flowctl.model.calls.call_queries import CallFilter
from flowctl.model.cluster.access import Right
from flowctl.model.cluster.retention import AGES, OF_NETWORKS, VALUES, Age, Collected
from flowctl.model.networks.flow import Track
from flowctl.model.networks.naming import nearest
from flowctl.services.control import Control
lazy from flowctl.services import change_log
lazy from flowctl.services.queues import backlog, left_queues, trash
lazy from flowctl.services.records import call_changes
lazy from flowctl.services.values import collection

_PAUSE = 0.01
"""Seconds between transactions, in which other threads get the connection that they share."""
LONGEST_QUEUED = timedelta(days=90)
"""What was cancelled is remembered for so long at least: its messages may still lie in queues."""


def ages(control: Control) -> list[Age]:
    """Return the retention time of each kind of record."""
    stored = {age.kind: age for age in control.store.retention.ages()}
    return [stored.get(kind, Age(kind=kind, seconds=seconds)) for kind, seconds in AGES.items()]


def kept_seconds(control: Control, kind: str) -> float:
    """Return the retention time of one kind of record."""
    return next(age.seconds for age in ages(control) if age.kind == kind)


def ends_keys_early(control: Control, kind: str, seconds: float) -> bool:
    """Return whether deleting records of this age ends keys before their present retention time."""
    return kind == "calls" and seconds < kept_seconds(control, kind)


def follow(control: Control, configured: Mapping[str, float]) -> list[Age]:
    """Store the options of the scheduler, and return the times in effect.

    The times that users have set have priority.
    """
    held = {age.kind: age for age in control.store.retention.ages()}
    news = {
        kind: seconds
        for kind, seconds in configured.items()
        if kind not in held or (not held[kind].who and held[kind].seconds != seconds)
    }
    if news:
        control.store.retention.propose(news)
    return ages(control)


def keep(control: Control, kind: str, seconds: float) -> None:
    """Set the retention time of a kind of record; 0 restores the time of the scheduler.

    Raises:
        InvalidInput: there is no such kind.
    """
    control.may_write()
    check([kind])
    who = control.who or "unknown"
    if seconds:
        control.store.retention.set_age(Age(kind=kind, seconds=seconds, who=who))
    else:
        control.store.retention.take_back(kind)
    held = f"for {duration(seconds)}" if seconds else "for the time set by the scheduler"
    command = f"flowctl gc --keep {kind}={f'{seconds:g}s' if seconds else ''}"
    change_log.note(control, "keep", command, (), f"{kind} are kept {held}")


def check(kinds: Sequence[str], network: str = "") -> None:
    """Refuse unknown kinds, and with a network the kinds that do not belong to one.

    Raises:
        InvalidInput: one is unknown, or does not belong to networks.
    """
    for kind in kinds:
        if kind not in AGES:
            near = nearest(kind, AGES)
            hint = f' (did you mean "{near}"?)' if near else ""
            raise InvalidInput(f'unknown kind of record "{kind}"{hint}', remedy=", ".join(AGES))
        if network and kind not in OF_NETWORKS:
            raise InvalidInput(
                f"{kind} belong to no network",
                remedy=f"with a network use {', '.join(OF_NETWORKS)}",
            )


def survey(control: Control, ages: Sequence[Age], network: str = "") -> list[Collected]:
    """Return the records that would be deleted now."""
    now = control.clock.now()
    return [
        _collection_row(
            age,
            collection.count_unused(control)
            if age.kind == VALUES
            else _count_older(control, age.kind, _before(now, age), network),
        )
        for age in ages
    ]


def collect(
    control: Control,
    ages: Sequence[Age],
    network: str = "",
    has_time: Callable[[], bool] = lambda: True,
    *,
    with_cancellations: bool = False,
) -> list[Collected]:
    """Delete old records; calls that remain when `has_time` is false are deleted the next time.

    The scheduler does this also in read-only mode, and only it deletes cancellations as well:
    operators may not.
    """
    # A worker may notice a jump backwards first, and its new records would then look old.
    control.store.refresh_clock()
    now = control.clock.now()
    collected: list[Collected] = []
    for age in ages:
        before = _before(now, age)
        if age.kind == "calls":
            count = _remove_calls(control, before, network, has_time, with_cancellations)
        else:
            count = _remove(control, age.kind, before, network)
        count += control.store.retention.expire(age.kind, before, network)
        collected.append(_collection_row(age, count))
    return collected


def collect_now(control: Control, selected: Sequence[Age], network: str = "") -> list[Collected]:
    """Delete old records for a user, and write an entry into the history if there were any.

    Raises:
        Refused: they include calls or messages that have not expired, and that another person
            locked.
    """
    control.refuse_readonly()
    now = control.clock.now()
    kept = {age.kind: age.seconds for age in ages(control)}

    for age in selected:
        if age.kind in ("calls", "trash"):
            control.may_write(Right.OPERATE, *([network] if network else control.limits()))
        else:
            control.may_write()

        if age.seconds >= kept[age.kind]:
            continue
        if age.kind == "calls":
            older = CallFilter(network=network, until=_before(now, age), all_records=True)
            call_changes.check_locks_of(control, older)
        elif age.kind == "trash":
            thrown = control.store.journal.trash(_before(now, age))
            change_log.check_locks(control, (f"queue/{record.origin}" for record in thrown))

    collected = collect(control, [age for age in selected if age.kind != VALUES], network)
    # For a user, all unused values go at once: their retention time only spreads the work of the
    # scheduler.
    collected += [
        _collection_row(age, collection.collect_now(control))
        for age in selected
        if age.kind == VALUES
    ]

    if counts := ", ".join(f"{part.kind}: {part.count:,}" for part in collected if part.count):
        result = f"old records deleted ({counts})"
        change_log.note(control, "gc", "flowctl gc", (), result, network=network)
    return collected


def release_space(control: Control) -> int:
    """Return the space of deleted records to the disk, and the number of bytes.

    Raises:
        Refused: that is not possible now.
    """
    control.refuse_readonly()
    return control.store.disk_space.release()


def _before(now: datetime, age: Age) -> datetime:
    return now - timedelta(seconds=age.seconds)


def _count_older(control: Control, kind: str, before: datetime, network: str) -> int:
    repeating = _repeating_sockets(control, before, network) if kind == "calls" else []
    return control.store.retention.older(kind, before, network, repeating)


def _repeating_sockets(control: Control, before: datetime, network: str) -> list[QueueName]:
    """Return the sockets, as recorded, in whose queues the repeat of an older key may wait."""
    repeated = control.store.retention.with_repeated_keys(before, network)
    recorded = [
        queue_of(name, SocketName(socket)) for name, socket in repeated if has_socket(socket)
    ]
    if not recorded:
        return []

    # Without the record of its key, a repeat that is still queued would run.
    history = control.store.renaming.history()
    present = {queue: history.present(queue) for queue in recorded}
    filled = set(present.values())
    with suppress(BrokerUnavailable, Denied):
        filled = {
            name for name, depth in backlog.due_depths(control, filled).items() if depth.total
        }
    return [queue for queue in recorded if present[queue] in filled]


def _collection_row(age: Age, count: int) -> Collected:
    return Collected(kind=age.kind, older_than=age.seconds, who=age.who, count=count)


def _remove(control: Control, kind: str, before: datetime, network: str) -> int:
    store = control.store
    if kind == "events":
        return _remove_events(control, before, network)
    if kind == "samples":
        return store.scheduling.expire(before)
    if kind == VALUES:
        return collection.collect(control, before)
    if kind == "trash":
        return trash.expire(control, before)
    if count := store.journal.expire(before, network):
        store.project_files.delete_unused(network)
    return count


def _remove_events(control: Control, before: datetime, network: str) -> int:
    try:
        left_queues.record_unparked(control, before, network)
    except BrokerUnavailable:
        return 0  # they are needed to find the queues that have no reader
    return control.store.events.expire(before, network)


def _remove_calls(
    control: Control,
    before: datetime,
    network: str,
    has_time: Callable[[], bool],
    with_cancellations: bool,
) -> int:
    traffic = control.store.traffic
    if with_cancellations:
        forgotten_before = min(before, control.clock.now() - LONGEST_QUEUED)
        traffic.runs.forget_cancelled(forgotten_before)
        traffic.cancels.forget_dropped(forgotten_before)

    traffic.entries.expire(before, network)
    total = traffic.calls.expire(
        before,
        network=network,
        with_cancellations=with_cancellations,
        repeating=_repeating_sockets(control, before, network),
        turns=takewhile(lambda _: has_time(), poll(_PAUSE)),
    )

    if has_time():
        _remove_unused_tags(control, before, network)
    return total


def _remove_unused_tags(control: Control, before: datetime, network: str) -> None:
    """Delete the tags of runs that have left no record.

    Other tags are deleted with the last call of their run.
    """
    store = control.store
    if not store.tags.has_older(before):
        return
    store.tags.expire(min(before, control.clock.now() - LONGEST_QUEUED), network)
    if untracked := [
        socket_queue(processor.network, processor.name, socket.name)
        for processor in store.flows.processors(network)
        if processor.spec.track is not Track.ALL
        for socket in processor.spec.sockets
    ]:
        store.tags.expire(before, network, untracked)
