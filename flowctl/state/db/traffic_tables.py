"""Tables of calls, events, schedules, the lease and other operational data.

The modules of `state/calls/` explain the tables of calls: `outbox.py`, `timers.py`, `partitions.py`
and `places.py` (`held_call`), `cancels.py` (`dropped`), `join_values.py` (`slot`, `firing`),
`gathers.py` (`gathering`), `run_rows.py` (`queued_call`, `finished_count`) and `call_owners.py`.
"""

from datetime import datetime
from enum import EnumType
from typing import Any

from peewee import BigIntegerField, BooleanField, CompositeKey, DoubleField, TextField

from flowctl.base.real_datetime import DATETIME
from flowctl.model.calls.approvals import Verdict
from flowctl.model.calls.call_columns import CALL_COLUMNS, CallColumn
from flowctl.model.calls.calls import Trait
from flowctl.model.calls.messages import Message, Outgoing
from flowctl.model.calls.tag_requests import TagAction
from flowctl.model.cluster.alerts import Alerting
from flowctl.model.cluster.charts import Traffic
from flowctl.model.cluster.due_records import StepOutcome, UpstreamRun
from flowctl.model.cluster.extensions import SchedulerExtensions
from flowctl.model.cluster.journal import Difference, Shift
from flowctl.model.cluster.requests import RequestKind
from flowctl.model.networks.commit import Checkout
from flowctl.model.networks.schedule import Catchup, Overlap
from flowctl.model.states import TERMINAL, CallStatus
from flowctl.state.db.fields import BytesColumn, EnumColumn, JsonColumn, TextColumn, TimeColumn
from flowctl.state.db.tables import Table

_UNRUN = "({0}worker = '' AND {0}started_at IS NULL AND {0}status IN ('failed', 'cancelled'))"
IS_UNRUN, CALL_IS_UNRUN = _UNRUN.format(""), _UNRUN.format("call.")
"""The SQL condition that a call ended without a worker; if its message returns, it runs."""
HAS_FAILED = "status || '' = 'failed'"
"""For calls that are selected by IDs: no database then reads all failures by their index."""
WAITS_UNSTARTED = "(status || '' = 'waiting' AND started_at IS NULL)"
"""The SQL condition that a call waits, but not for its composition; it uses no index.

A row of `slot` does not tell: a `latest` join keeps the values of calls that have run.
"""
STEP_MARK = "(step)"
"""Begins the `error` of a call that fails with a step; not every account may read `failure`."""
FAILS_WITH_STEP = f"(status = 'failed' AND substr(error, 1, {len(STEP_MARK)}) = '{STEP_MARK}')"
"""`Call.fails_with_step`."""
EXPECTED_MARK = "(expected)"
"""Begins the `error` of a failure that `is_expected`."""
HAS_EXPECTED_FAILURE = (
    f"(status = 'failed' AND substr(error, 1, {len(EXPECTED_MARK)}) = '{EXPECTED_MARK}')"
)
IS_UNFINISHED = "status <> 'finished'"
"""The SQL condition of the index on the status of calls; SQLite needs queries to repeat it."""
_OPEN_STATUSES = ", ".join(f"'{status}'" for status in CallStatus if status not in TERMINAL)
IS_OPEN_CALL = f"{IS_UNFINISHED} AND status IN ({_OPEN_STATUSES})"
"""The SQL condition that a recorded call has not ended."""
ADD_FINISHED = (
    "ON CONFLICT (run_id, writer) DO UPDATE SET calls = finished_count.calls + excluded.calls,"
    " last_call = COALESCE(NULLIF(excluded.last_call, ''), finished_count.last_call)"
)
"""The rule by which rows are added to `finished_count`."""
CLAIMS = "(SELECT call_id FROM call_owner WHERE queue <> '') AS claims"
"""The claimed calls, in place of a table in SQL."""
DEPENDENT_TABLES = (CLAIMS, "firing")
"""Tables whose rows for a `call_id` the commit of that call deletes."""
_PLAIN = {
    str: TextField,
    int: BigIntegerField,
    float: DoubleField,
    bool: BooleanField,
    # While freezegun is active, a column may have either class.
    **dict.fromkeys((datetime, *DATETIME), TimeColumn),
}


def _field(column: CallColumn) -> Any:
    plain: Any = TextColumn if Trait.FREE_TEXT in column.traits else _PLAIN.get(column.type)
    if plain:
        return plain(null=column.is_optional)
    kind = EnumColumn if isinstance(column.type, EnumType) else JsonColumn
    return kind(column.type, null=column.is_optional)


CallRow: Any = type(
    "CallRow",
    (Table,),
    {
        "seq": BigIntegerField(),
        **{column.name: _field(column) for column in CALL_COLUMNS},
        "processor": TextField(),
        "at": TimeColumn(),
        "error": TextColumn(),
        "input": TextField(),
        "input_type": TextField(),
    },
)
"""Calls: the fields of `Call`, the input, and columns for searches.

`error` is the failure in one line, and `at` the time by which calls are listed and expire.
An empty `input_type` means that the input is not recorded.
"""


class ResultRow(Table):
    """Results of calls."""

    call_id = TextField(primary_key=True)
    content_type = TextField()
    body = BytesColumn()


class StreamValueRow(Table):
    """Values that streams have passed on."""

    call_id = TextField()
    position = BigIntegerField()
    content_type = TextField()
    size = BigIntegerField()
    body = BytesColumn()

    class Meta:
        primary_key = CompositeKey("call_id", "position")


class TaskEntryRow(Table):
    """Entries of the result backend for Celery: the fields of `Entry`."""

    network = TextField()
    id = TextField()
    state = TextField()
    content_type = TextField()
    body = TextField()
    number = BigIntegerField()
    at = TimeColumn()

    class Meta:
        primary_key = CompositeKey("network", "id")


class RunTagRow(Table):
    """Tags of runs, with the socket that received them; `value` or `input_value` is empty."""

    run_id = TextField()
    name = TextField()
    value = TextField()
    input_value = TextField()
    network = TextField()
    socket = TextField()
    at = TimeColumn()
    call_id = TextField(default="")

    class Meta:
        primary_key = False


class QueuedCallRow(Table):
    """Calls that were sent in a run, and have no record yet."""

    run_id = TextField()
    call_id = TextField()
    queue = TextField()
    parent = TextField()
    cleans_up = BooleanField()

    class Meta:
        primary_key = CompositeKey("run_id", "call_id")


class FinishedCountRow(Table):
    """How many finished calls of a run each process has recorded."""

    run_id = TextField()
    writer = BigIntegerField()
    calls = BigIntegerField()
    last_call = TextField()

    class Meta:
        primary_key = CompositeKey("run_id", "writer")


class PartCountRow(Table):
    """How many parts of a run each process has started and ended; see `part_counts.py`."""

    run_id = TextField()
    socket = TextField()
    writer = BigIntegerField()
    done = BigIntegerField()
    total = BigIntegerField()
    failed = BigIntegerField()

    class Meta:
        primary_key = CompositeKey("run_id", "socket", "writer")


class PreviousQueueRow(Table):
    """Queues that 0.6.0 has used; `served_until` is the same in all rows."""

    queue = TextField(primary_key=True)
    served_until = TimeColumn()
    drained_at = TimeColumn()


class ReusedKeyRow(Table):
    """Keys whose first call was cancelled before it started, with the call that has the key now."""

    network = TextField()
    first_id = TextField()
    call_id = TextField()
    at = TimeColumn()

    class Meta:
        primary_key = CompositeKey("first_id", "network")


class SettlementRow(Table):
    """Repairs of calls, each with the call that does the work now."""

    call_id = TextField()
    kind = TextField()
    successor = TextField()
    run_id = TextField()
    at = TimeColumn()

    class Meta:
        primary_key = CompositeKey("call_id", "kind", "successor")


class OutboxRow(Table):
    """Committed messages that are not known to be sent."""

    message_id = TextField()
    attempt = BigIntegerField()
    owner = TextField()
    queue = TextField()
    created_at = TimeColumn()
    outgoing = JsonColumn(Outgoing)

    class Meta:
        primary_key = CompositeKey("message_id", "attempt", "queue")


class TimerRow(Table):
    """Messages that wait for a delay or a retry; `run_id` and `canvas` are for cancellations."""

    message_id = TextField()
    attempt = BigIntegerField()
    queue = TextField()
    due_at = TimeColumn()
    place = BigIntegerField()
    in_trash = BigIntegerField()
    run_id = TextField()
    canvas = TextField()
    message = JsonColumn(Message)

    class Meta:
        primary_key = CompositeKey("message_id", "attempt", "queue")


class ParkedMessageRow(Table):
    """Dead letters, the trash, and messages without a consumer; `place` is their order."""

    message_id = TextField()
    queue = TextField()
    digest = TextField()
    place = BigIntegerField()
    run_id = TextField()
    message = JsonColumn(Message)

    class Meta:
        primary_key = CompositeKey("message_id", "queue", "digest")


class QueueTraitRow(Table):
    """What is known of the messages in a queue: a priority, `expires`, `hidden` or a switch."""

    queue = TextField()
    trait = TextField()

    class Meta:
        primary_key = CompositeKey("queue", "trait")


class RateStartRow(Table):
    """The last start within each slow rate; `RateRequest` explains the columns."""

    network = TextField()
    owner = TextField()
    agent = TextField()
    at = TimeColumn()

    class Meta:
        primary_key = CompositeKey("network", "owner", "agent")


class HeldCallRow(Table):
    """Calls that await their partition, their turn or a decision.

    The columns are the fields of `HeldCall`, and the place of the call.
    """

    seq = BigIntegerField()
    call_id = TextField()
    attempt = BigIntegerField()
    socket = TextField()
    queue = TextField()
    reason = TextField()
    partition = TextField()
    since = TimeColumn()
    due_at = TimeColumn(null=True)
    run_id = TextField()
    canvas = TextField()
    priority = BigIntegerField()
    limit_name = TextField()
    limit_partition = TextField()
    fair_partition = TextField()
    limit_by = TextField()
    turn = BigIntegerField()
    next_start = BigIntegerField()
    lease = TextField()
    starts = BigIntegerField()
    successor = TextField()
    message = JsonColumn(Message, null=True)

    class Meta:
        primary_key = False


class DebounceWinnerRow(Table):
    """Debounced calls that have passed their wait: the fields of `debounce_winners.Winner`."""

    call_id = TextField(primary_key=True)
    socket = TextField()
    digest = TextField()
    sent_at = TimeColumn()
    successor = TextField()


class DecisionRow(Table):
    """Decisions about the calls of approvals: the fields of `Decision`."""

    call_id = TextField(primary_key=True)
    verdict = EnumColumn(Verdict)
    who = TextField()
    comment = TextField()
    at = TimeColumn()
    is_released = BigIntegerField()
    """1 once its call has left the held calls; 2 while an event is reserved for a wait."""
    person = TextField()


class DroppedRow(Table):
    """Cancelled calls, runs and canvases, in the order in which workers read them."""

    seq = BigIntegerField()
    id = TextField()
    at = TimeColumn()

    class Meta:
        primary_key = False


class TagRequestRow(Table):
    """Cancellations and deletions by tags that the scheduler has not completed."""

    id = TextField(primary_key=True)
    network = TextField()
    action = EnumColumn(TagAction)
    selector = JsonColumn(tuple[str, ...])
    is_forced = BooleanField()
    spared_run = TextField()
    at = TimeColumn()
    passes = BigIntegerField()


class SlotRow(Table):
    """Values that wait in joins."""

    seq = BigIntegerField()
    socket = TextField()
    key = TextField()
    argument = TextField()
    call_id = TextField()
    message = JsonColumn(Message)
    content_type = TextField()
    field = TextField()

    class Meta:
        primary_key = False


class GatheringRow(Table):
    """Number of values that arrived for each gather."""

    socket = TextField()
    key = TextField()
    arrived = BigIntegerField()
    total = BigIntegerField()

    class Meta:
        primary_key = CompositeKey("socket", "key")


class FiringRow(Table):
    """Input values of calls that joins started."""

    call_id = TextField()
    position = BigIntegerField()
    socket = TextField()
    key = TextField()
    argument = TextField()
    message = JsonColumn(Message)
    content_type = TextField()

    class Meta:
        primary_key = CompositeKey("call_id", "position")


class EventRow(Table):
    """Events."""

    id = BigIntegerField()
    at = TimeColumn()
    kind = TextField()
    object = TextColumn()
    action = TextField()
    note = TextColumn()
    network = TextField()
    run_id = TextField()

    class Meta:
        primary_key = False


class LeaseRow(Table):
    """Roles that one process has at a time: `leader` and `backup`."""

    name = TextField(primary_key=True)
    holder = TextField()
    term = BigIntegerField()
    expires_at = TimeColumn()
    extensions = JsonColumn(SchedulerExtensions)


class SchedulerRow(Table):
    """Scheduler processes; `expires_at` of one that has stopped equals `heartbeat_at`."""

    holder = TextField(primary_key=True)
    name = TextField()
    hostname = TextField()
    pid = BigIntegerField()
    release = TextField()
    heartbeat_at = TimeColumn()
    expires_at = TimeColumn()
    alerting = JsonColumn(Alerting, null=True)


class CallOwnerRow(Table):
    """The worker that runs each call; `queue` and `message` are set only while it is claimed."""

    call_id = TextField(primary_key=True)
    worker = TextField()
    expires_at = TimeColumn()
    queue = TextField()
    message = JsonColumn(Message, null=True)


class CallStartRow(Table):
    """The last start of each call with `at_most_once`; see `calls/call_starts.py`."""

    call_id = TextField(primary_key=True)
    network = TextField()
    attempt = BigIntegerField()
    token = TextField()
    at = TimeColumn()
    recovered_at = TimeColumn(null=True)


class ScheduleRow(Table):
    """Schedules, with the position of the scheduler in each; see `fleet/schedules.py`."""

    id = TextField(primary_key=True)
    socket = TextField()
    key = TextField()
    cron = TextField()
    every = DoubleField()
    once_at = TextField()
    timezone = TextField()
    catchup = EnumColumn(Catchup)
    overlap = EnumColumn(Overlap)
    paused = BooleanField()
    payload = TextField()
    tags = TextField()
    timed_at = TimeColumn()
    handled_until = TimeColumn()
    check_at = TimeColumn(null=True)
    is_held = BooleanField()
    period = TextField()
    after_tasks = TextField()
    ready_by = TextField()


class FireRow(Table):
    """The due times of schedules, with their outcomes; see `fleet/due_records.py`."""

    socket = TextField()
    due_at = TimeColumn()
    call_id = TextField()
    sent_at = TimeColumn(null=True)
    waiting_since = TimeColumn(null=True)
    backfill = BooleanField()
    schedule_id = TextField(null=True)
    outcome = TextField()
    reason = TextColumn()
    period = TextField()
    backfill_id = TextField()
    ended_at = TimeColumn(null=True)
    version = BigIntegerField()
    result = BytesColumn(null=True)
    result_type = TextField()
    steps = JsonColumn(tuple[StepOutcome, ...])
    upstream = JsonColumn(tuple[UpstreamRun, ...])
    tag_digests = TextField()
    alert_until = TimeColumn(null=True)
    follows_gap = BooleanField()

    class Meta:
        primary_key = CompositeKey("socket", "due_at")


class FormerRunRow(Table):
    """The due times of the runs that a later run has replaced in `fire`."""

    call_id = TextField(primary_key=True)
    socket = TextField()
    due_at = TimeColumn()
    period = TextField()


class BackfillRow(Table):
    """Requests to run past due times; see `fleet/backfills.py`."""

    id = TextField(primary_key=True)
    socket = TextField()
    period = TextField()
    times = JsonColumn(list[int])
    total = BigIntegerField()
    released = BigIntegerField()
    at_once = BigIntegerField()
    paused = BooleanField()
    again = BooleanField()
    from_step = TextField()
    requested_at = TimeColumn()
    resumed_at = TimeColumn()


class SampleRow(Table):
    """Measurements."""

    at = TimeColumn()
    kind = TextField()
    object = TextField()
    metric = TextField()
    value = DoubleField()
    traffic = JsonColumn(Traffic, null=True)

    class Meta:
        primary_key = False


class JournalRow(Table):
    """Changes by users."""

    id = BigIntegerField()
    at = TimeColumn()
    who = TextColumn()
    interface = TextField(column_name="face")
    command = TextColumn()
    batch = TextField()
    action = TextField()
    network = TextField()
    objects = JsonColumn(tuple[str, ...])
    result = TextColumn()
    differences = JsonColumn(tuple[Difference, ...])
    shift = JsonColumn(Shift | None)
    undoes = BigIntegerField()
    undone_by = BigIntegerField()
    version = BigIntegerField()
    comment = TextColumn()
    # With a default, peewee would name it in the inserts of senders, which fail before the
    # migration.
    is_of_deleted = BooleanField()
    checkout = JsonColumn(Checkout, null=True)

    class Meta:
        primary_key = False


class TrashRow(Table):
    """Queues of purged messages."""

    queue = TextField(primary_key=True)
    origin = TextField()
    at = TimeColumn()
    who = TextColumn()
    entry = BigIntegerField()


class RetentionRow(Table):
    """Retention times."""

    kind = TextField(primary_key=True)
    seconds = DoubleField()
    who = TextColumn()


class AlertRow(Table):
    """Raised alerts."""

    rule = TextField()
    kind = TextField()
    network = TextField()
    object = TextField()
    severity = TextField()
    at = TimeColumn()
    value = DoubleField()
    sentence = TextColumn()

    class Meta:
        primary_key = False


class AlertChannelRow(Table):
    """The channels for alerts, with encrypted URLs."""

    name = TextField(primary_key=True)
    address = TextColumn()
    identity = TextField()
    key_id = TextField()
    encrypted = TextField()
    updated_by = TextColumn()
    updated_at = TimeColumn()


class RulebookRow(Table):
    """Custom alert rules."""

    name = TextField(primary_key=True)
    body = TextField()


class WorkerReportRow(Table):
    """What the worker process of each deployment has read; a value is null until it is reported."""

    network = TextField()
    deployment = TextField()
    worker = TextField()
    pid = BigIntegerField()
    last_cancellation = BigIntegerField(null=True)
    expires_at = TimeColumn()
    plugs_checksum = BigIntegerField(null=True)
    release = TextField(default="")

    class Meta:
        primary_key = CompositeKey("network", "deployment")


class AccountHostRow(Table):
    """The hosts for which each account of agents may write."""

    account = TextField()
    host = TextField()

    class Meta:
        primary_key = CompositeKey("account", "host")


class DaemonRequestRow(Table):
    """Requests to agents, workers and the scheduler."""

    id = TextField(primary_key=True)
    kind = EnumColumn(RequestKind)
    body = TextField()
    requester = TextField()
    expires_at = TimeColumn()
    is_accepted = BooleanField()


class DaemonResponseRow(Table):
    """Responses that the sender of the request has not taken yet."""

    id = BigIntegerField()
    request_id = TextField()
    body = TextField()

    class Meta:
        primary_key = False
