"""Backups of the database together with the messages in queues, while the cluster runs.

A message moves from the outbox of the database to a queue, then to a worker, then into the record
of its call. The queues are read first and the database last, so whatever was in a queue is in the
backup, in one state or the other. What is sent from the outbox in between is kept in the database
(`state/requests/sent_messages.py`). A message that is in both was processed meanwhile, and is left
out.

RabbitMQ does not show messages that a worker has received, so the workers are asked for them
(`received_messages.py`). At the end, the backup waits until it has the message of each call that is
recorded as running: the call ends, or after some minutes its worker stores the message in the
database.
"""

import gzip
import io
import os
import threading
import zlib
from collections import Counter
from collections.abc import Callable, Collection, Generator, Iterator, Mapping
from contextlib import closing, contextmanager
from datetime import datetime, timedelta
from functools import partial
from socket import gethostname
from typing import Any, BinaryIO

from msgspec import Struct, structs

from flowctl import __version__
from flowctl.base.text.formatting import plural, size
from flowctl.broker.base import QueueSpec
from flowctl.errors import InvalidInput, Refused, SchemaMismatch, Unavailable
from flowctl.features.backup.services.received_messages import WorkerSurvey
from flowctl.model.addresses import QueueName, is_parked, replaced_queue
from flowctl.model.calls.call_queries import CallFilter
from flowctl.model.calls.messages import Outgoing
from flowctl.model.cluster.backups import MANUAL, BackupRecord
from flowctl.model.networks.stored_schedules import ScheduleFilter
from flowctl.services.control import Control, current_user
from flowctl.services.values.transfers import chunks_for_dump
from flowctl.services.waiting import ConditionState, until
from flowctl.state.backup.dump_format import DumpReader, Header, TableHeader
from flowctl.state.backup.dumps import Loaded
from flowctl.state.requests.message_spool import MessageSpool
from flowctl.state.requests.sent_messages import LEASE
lazy from flowctl.base.text import texts
lazy from flowctl.features.backup.services import task_files
lazy from flowctl.services.queues import backlog, parking, queues, storages
lazy from flowctl.services.values import collection
lazy from flowctl.state.db import catalogue

QUIET_PERIOD = 3.0
"""Seconds after which a received call is recorded as running, or is back in its queue."""
CALLS_TIMEOUT = 900.0
"""Seconds to wait for running calls; a worker stores the message of a call after five minutes."""
_SKEW = timedelta(seconds=5)
"""Maximum difference between the clocks of hosts."""
_LEVEL = 6
"""Compression level, that of `gzip`."""

Progress = Callable[[str], object]


class Contents(Struct, frozen=True, kw_only=True):
    """What a backup contains."""

    header: Header
    rows: dict[str, int]
    """The number of rows by table."""
    networks: tuple[str, ...]
    messages: dict[str, int]
    """The number of messages by queue."""
    kept: dict[str, list[dict[str, Any]]] = {}
    """The rows of the tables that the reader has requested, as they are stored."""


class Written(Struct, frozen=True):
    """What a backup has written."""

    rows: dict[str, int]
    """The number of rows by table."""
    missing_files: list[str]
    """Why files of tasks are missing."""


def message_count(rows: Mapping[str, int]) -> int:
    """Return the number of messages in a backup with these numbers of rows by table."""
    return sum(rows.get(table, 0) for table in _message_tables())


def _message_tables() -> list[str]:
    """Return the tables of which each row is a message."""
    return [
        table
        for table, declared in catalogue.TABLES.items()
        if declared.messages and declared.messages.is_counted
    ]


def ignore_progress(_sentence: str) -> None:
    """Show no progress."""


def write_packed(
    control: Control, stream: BinaryIO, report: Progress, *, credentials: str = ""
) -> Written:
    """Write a compressed backup; see `write`."""
    with gzip.GzipFile("", "wb", _LEVEL, stream, mtime=0) as packed:
        return write(control, packed.write, report, credentials=credentials)


def note_manual(control: Control, at: datetime, file: str) -> None:
    """Record a backup that a user has made on this machine."""
    record = BackupRecord(kind=MANUAL, host=gethostname(), since=at, good_at=at, file=file)
    control.store.backups.put(record)


def write(
    control: Control, put: Callable[[bytes], object], report: Progress, *, credentials: str = ""
) -> Written:
    """Write a backup of the database, of all queues and of the files of tasks.

    Raises:
        Refused: another backup is being made.
        TimedOut: messages that workers have received may be missing.
    """
    control.may_write()
    control.store.check_schema()
    written = 0

    def put_counted(data: bytes) -> None:
        nonlocal written
        written += len(data)
        report(f"reading the database: {size(written)}")
        put(data)

    with (
        _sent_messages_kept(control) as check,
        closing(MessageSpool(control.clock.now())) as messages,
    ):
        _read_queues(control, messages, report)
        missing_files = task_files.renew_copies(control, report)
        check()

        read_value = partial(chunks_for_dump, control)
        rows = control.store.dumps.back_up(
            put_counted, messages, __version__, read_value, credentials
        )
    return Written(rows, missing_files)


@contextmanager
def _sent_messages_kept(control: Control) -> Iterator[Callable[[], None]]:
    """Keep the messages that are sent meanwhile.

    The yielded function checks that none is missing.
    """
    sent = control.store.sent_messages
    ended = threading.Event()
    holder = f"{current_user()}, process {os.getpid()}"
    lost: list[str] = []

    def renew() -> None:
        while not lost and not ended.wait(LEASE / 8):
            try:
                if not sent.renew_backup(holder):
                    lost.append("it was interrupted for too long")
            except Unavailable:
                continue  # tried again; a lease that expires meanwhile is noticed

    def check() -> None:
        if lost or not sent.renew_backup(holder):
            raise Unavailable("the backup is incomplete: it was interrupted", remedy="repeat it")

    sent.keep_sent(holder)
    thread = threading.Thread(target=renew, name="backup-lease", daemon=True)
    thread.start()
    try:
        yield check
    finally:
        ended.set()
        thread.join()
        sent.forget_sent(holder)


def _read_queues(control: Control, messages: MessageSpool, report: Progress) -> None:
    names = queues.every_queue(control)
    _copy(control, names, messages, report)
    if control.settings.broker.startswith("embedded:"):
        return  # its file also contains what workers have received
    workers = WorkerSurvey(control, report)
    workers.request_reports()
    report("reading queues again")
    # Queues without a consumer too: workers cancel theirs while all of their executors are in long
    # calls.
    _copy(control, names, messages, report)
    workers.complete(
        names, lambda queue_names: _copy(control, queue_names, messages, report), messages.contains
    )
    workers.end()
    _wait_for_calls(control, messages, report)


def _copy(
    control: Control, names: Collection[QueueName], messages: MessageSpool, report: Progress
) -> None:
    count = 0
    # The name of a task's own queue may end like that of a temporary one, and must stay.
    own = queues.model_queue_names(control)

    def with_home(copy: Outgoing) -> Outgoing:
        # The scheduler moves messages aside while it replaces a queue, and then returns them.
        if copy.queue in own:
            return copy
        return structs.replace(copy, queue=replaced_queue(copy.queue))

    def take(batch: list[Outgoing]) -> None:
        nonlocal count
        messages.take(list(map(with_home, batch)))
        count += len(batch)
        report(f"reading queues: {plural(count, 'message')}")

    control.broker.export(names, take)


def _wait_for_calls(control: Control, messages: MessageSpool, report: Progress) -> None:
    """Wait until the message of each running call is in the database or in `messages`."""
    received = control.clock.now() + _SKEW
    quiet_at = control.clock.monotonic() + QUIET_PERIOD

    def look() -> ConditionState:
        running = control.store.sent_messages.running_elsewhere(received)
        left = [call_id for call_id in running if not messages.contains(call_id)]
        message = f"waiting for {plural(len(left), 'running call')}, for at most five minutes"
        report(message)
        remedy = "set FLOWCTL_CLAIM_AFTER of the agents to a shorter time, and repeat the backup"
        return ConditionState(not left and control.clock.monotonic() >= quiet_at, message, remedy)

    until(look, control.clock, timeout=CALLS_TIMEOUT, longest=0.5)


def restore(
    control: Control, stream: BinaryIO, name: str, *, replace: bool, report: Progress
) -> Loaded:
    """Restore a backup, or a dump of the database, into an empty cluster without running daemons.

    With `replace`, what the cluster contains is deleted. The restored messages are in the outbox:
    the scheduler sends them when it starts.

    Raises:
        InvalidInput: the file is damaged; nothing was changed.
        Refused: the cluster is not empty, or daemons are running.
    """
    control.may_write()
    former: list[QueueName] = []
    values = collection.contents_outside(control) if replace else []
    if control.store.schema()[0]:  # version 0: the database has no tables yet
        _refuse_daemons(control)
        former = list(_replaced_queues(control)) if replace else []

    def check() -> None:
        if not replace and (left := _count_waiting(control)):
            raise Refused(
                f"the broker is not empty: {plural(left.total(), 'message')} in {', '.join(left)}",
                remedy="use another broker, or add --replace to delete them",
            )

    with closing(lines(stream, name)) as read:
        counted = _count_lines(read, report)
        loaded = control.store.dumps.restore(counted, name, replace=replace, check=check)
    if replace:
        # After the database: until then, the former messages can still be needed.
        control.broker.clear({*former, *queues.every_queue(control)})
        collection.delete_contents(values)
    _declare(control)
    return loaded


def restore_into_new_servers(control: Control, stream: BinaryIO, name: str) -> None:
    """Restore a backup into servers that were installed for it, unless that was done.

    Messages in the broker stay: senders may have reached it already.
    """
    if not control.store.schema()[0]:
        with closing(lines(stream, name)) as read:
            control.store.dumps.restore(read, name)
    _declare(control)


def describe_repeated_work(control: Control, loaded: Loaded) -> str:
    """Return a warning if daemons would start work that the original cluster has, too.

    The text is empty if there is no such work.
    """
    schedules = [socket.spec.schedule for socket in control.store.flows.sockets()]
    counts = {
        "message": max(0, message_count(loaded.rows) - _count_parked(control)),
        "schedule": sum(not schedule.paused for schedule in schedules if schedule)
        + control.store.schedules.count(ScheduleFilter()),
    }
    work = " and ".join(plural(count, noun) for noun, count in counts.items() if count)
    if not work:
        return ""
    return (
        f"daemons here will run {work}, also if the original cluster has run or still runs them;"
        " start none in a rehearsal, and keep those of the original stopped"
    )


def _count_parked(control: Control) -> int:
    """Return the number of messages that run only if a user brings them back."""
    parked, timers = control.store.traffic.parked, control.store.timers
    present = queues.model_queue_names(control)
    unconsumed = [name for name in parked.queues() if is_parked(name) or name not in present]
    in_trash = timers.counts([name for name in timers.queues() if is_parked(name)])
    return sum(parked.counts(unconsumed).values()) + sum(in_trash.values())


def _count_lines(read: Iterator[str], report: Progress) -> Iterator[str]:
    """Yield lines, and report how many there were."""
    for number, line in enumerate(read):
        if not number % 1000:
            report(f"restoring: {plural(number, 'row')}")
        yield line


def content(control: Control) -> str:
    """Return what a restoration with `replace` deletes; empty if there is no database yet.

    Raises:
        Refused: daemons are running.
    """
    if not control.store.schema()[0]:
        return ""
    _refuse_daemons(control)  # their workers get no messages while queues are read
    networks = plural(len(control.store.flows.networks()), "network")
    calls = plural(control.store.traffic.calls.count(CallFilter(all_records=True)), "call")
    messages = sum(_replaced_queues(control).values())
    return f"{networks}, {calls} and {plural(messages, 'message')}"


def _replaced_queues(control: Control) -> dict[QueueName, int]:
    """Return the number of messages in each queue of a cluster that may not be migrated."""
    try:
        names = queues.every_queue(control)
        depths = backlog.depths(control, names)
    except SchemaMismatch:  # its dead letters and its trash are still at the broker
        trash = [purge.queue for purge in control.store.journal.trash()]
        names = [*(row.name for row in queues.rows_of(control)), *trash, *control.broker.queues()]
        depths = storages.BrokerMessages(control).depths(names)

    return {name: depths[name].total if name in depths else 0 for name in names}


def _count_waiting(control: Control) -> Counter[str]:
    """Return the number of messages in each queue of the broker."""
    counts: Counter[str] = Counter()
    control.broker.export(
        queues.every_queue(control), lambda batch: counts.update(copy.queue for copy in batch)
    )
    return counts


def _refuse_daemons(control: Control) -> None:
    if running := control.store.fleet.running_daemons():
        raise Refused(
            f"daemons are running: {', '.join(running)}",
            remedy="stop them on all hosts (`flowctl down`, or systemctl stop); after a crash, "
            "wait 15 seconds",
        )


def _declare(control: Control) -> None:
    """Declare all queues, and park the dead letters and the trash that a broker has had."""
    flows = control.store.flows
    specs = queues.specs_of(flows.sockets(), flows.plugs())
    known = {spec.name for spec in specs}
    queues.declare(control, specs)
    others = [name for name in queues.every_queue(control) if name not in known]
    queues.declare(control, [QueueSpec(name=name) for name in others if not is_parked(name)])
    parking.park_outbox(control)


def contents(stream: BinaryIO, name: str, *, keep: Collection[str] = ()) -> Contents:
    """Read a whole backup and return what it contains, with the rows of the tables in `keep`.

    Raises:
        InvalidInput: it is damaged.
    """
    counts: Counter[str] = Counter()
    networks: list[str] = []
    messages: Counter[str] = Counter()
    kept: dict[str, list[dict[str, Any]]] = {table: [] for table in keep}

    with closing(lines(stream, name)) as read:
        reader = DumpReader(read, name)
        header = reader.header()
        line = reader.next()

        # Each table has a header, then a JSON array for each row. The last line counts the rows.
        while not line.startswith('{"rows"'):
            part = reader.read(line, TableHeader)
            collectors = {
                "network": ("name", networks.append),
                **dict.fromkeys(_message_tables(), ("queue", _adder(messages))),
            }
            column, add = collectors.get(part.table, ("", None))

            while (line := reader.next()).startswith("["):
                counts[part.table] += 1
                if add:
                    add(str(reader.read(line, list[Any])[part.columns.index(column)]))
                if part.table in kept:
                    values = reader.read(line, list[Any])
                    kept[part.table].append(dict(zip(part.columns, values, strict=False)))

        reader.end(line, counts.total())

    return Contents(
        header=header,
        rows=dict(counts),
        networks=tuple(sorted(networks)),
        messages=dict(messages),
        kept=kept,
    )


def _adder(counter: Counter[str]) -> Callable[[str], None]:
    def add(name: str) -> None:
        counter[name] += 1

    return add


def lines(stream: BinaryIO, name: str) -> Generator[str]:
    """Yield the lines of a backup or dump, compressed or not.

    Raises:
        InvalidInput: the file is damaged or incomplete.
    """
    buffered = io.BufferedReader(stream)  # type: ignore[type-var]
    is_packed = buffered.peek(2)[:2] == b"\x1f\x8b"
    plain: Any = gzip.GzipFile(fileobj=buffered) if is_packed else buffered
    try:
        yield from texts.lines(plain, name)
    except (EOFError, OSError, zlib.error) as error:
        raise InvalidInput(
            f"{name} is damaged or incomplete: {error}; nothing was changed"
        ) from error
    finally:
        buffered.detach()  # the caller closes its stream
