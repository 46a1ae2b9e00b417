"""Admission: the one step between the arrival of a call and its start.

Every call passes the same rules, whether it was delivered, run as an eager step or queued
in a local run. The first rule that returns a decision ends the check. Rules do no input or output:
the caller of `admit` commits the calls that ended, and passes those that needed the database to
`admit` again.

Before the rules, a call may wait in a `FieldLine` or a `ReturnedLine`. A held call passes the rules
twice; the second time, `call.place` is set. The README of agentd shows the states of a call, and
how to add a rule.
"""

from collections import deque
from collections.abc import Callable, Collection, Iterable, Sequence
from enum import Enum, auto
from itertools import chain, islice, takewhile
from math import inf
from operator import attrgetter

from msgspec import Struct

from agentd.execution.worker_timeouts import current
from agentd.worker.call.active_call import SUSPECT_AFTER, ActiveCall, CallState, TagCheck
from agentd.worker.call.builtin_processors import BuiltinProcessors
from agentd.worker.call.canvas_steps import bind
from agentd.worker.call.joins import arrival, is_join
from agentd.worker.call.none_inputs import has_unnamed_none, name_none
from agentd.worker.call.partitions import held_call_of
from agentd.worker.call.routing import EXPIRED, MAX_HOPS, CallEnd
from agentd.worker.call.tags import arriving_tags
from agentd.worker.call.unstarted import unscheduled
from agentd.worker.intake.canary_line import CanaryLine
from agentd.worker.intake.cancellations import CANCELLED, Cancellations
from agentd.worker.intake.executors import Executors
from agentd.worker.intake.field_line import FieldLine
from agentd.worker.intake.priorities import Backlogs
from agentd.worker.intake.rate import TokenBucket
from agentd.worker.intake.returned_line import ReturnedLine
from agentd.worker.intake.slow_rates import SlowRate, SlowRates, is_slow
from agentd.worker.intake.trials import Trials
from flowctl.base.clock import Clock
from flowctl.base.text.formatting import plural
from flowctl.errors import Malformed
from flowctl.model.calls.canvas import BOUND
from flowctl.model.calls.due_times import seconds_left
from flowctl.model.calls.held_calls import HeldCall
from flowctl.model.calls.joining import Arrival
from flowctl.model.calls.messages import RESULT_PLUG, Failure
from flowctl.model.calls.tag_requests import WITHHELD
from flowctl.model.calls.tags import TagRow, paths_checksum
from flowctl.model.calls.tickets import ABSENT
from flowctl.model.calls.values import Value
from flowctl.model.cluster.placement import Assignment
from flowctl.model.networks.flow import DEFAULT_MAX_ROUNDS, Argument, Task
from flowctl.model.networks.limits import Rate
from flowctl.planning.partitions import CATCH_UP, SECOND
from flowctl.portable.formats.references import MARK, SIGN

_CYCLE = Failure(type="cycle", message=f"it passed more than {MAX_HOPS} plugs")
_MAX_TAKEN_AGE = current().claim_lease / 2
_LATE_AFTER = CATCH_UP / SECOND
_tags = attrgetter("message.tags")
_SOON = 1e-6
_FETCHED_AHEAD = 8
_rank = attrgetter("route.rank")
# To look up a member takes as long as a call of a function.
_RECEIVED = CallState.RECEIVED
_WAITING = CallState.WAITING
_READY = CallState.READY
_CHECKED = (CallState.JOINING, CallState.LOOKING_UP)
_ARRIVING = (_RECEIVED, CallState.LOOKING_UP)


class Action(Enum):
    """A decision that needs no further data."""

    SKIP = auto()
    LOOK_UP = auto()
    COUNT_START = auto()
    CHECK_TAGS = auto()
    """Only for `START_RULES`: the call stays first until its `tag_check` is answered."""
    GIVE_BACK = auto()
    """Only for `START_RULES`: another worker may run the call."""
    FETCH = auto()
    """Only for `START_RULES`: the call stays first until its large values are on this host."""
    WAIT = auto()
    """Only for `START_RULES`: the call stays first, and those behind it wait, too."""
    STAND_ASIDE = auto()
    """Only for `START_RULES`: the call waits for its socket's rate; other sockets' calls pass."""
    AWAIT_TRIAL = auto()
    """Only for `START_RULES`: the call waits until its trial may begin; further calls pass."""


_AWAIT_TRIAL = Action.AWAIT_TRIAL
_STAYS_FIRST = (Action.WAIT, Action.COUNT_START, Action.CHECK_TAGS, Action.FETCH)
Decision = CallEnd | Failure | Arrival | HeldCall | Action
"""What a rule decides.

It is an outcome, which may be retried; a refusal, which is not; a value for a join; a call to
store; or another action.
"""
Rule = Callable[[ActiveCall, "Admission"], Decision | None]


def refuse_cycle(call: ActiveCall, _admission: Admission) -> Decision | None:
    """Refuse a message that passed too many plugs, but not the absence that follows from this."""
    message = call.message
    return _CYCLE if message.hops > MAX_HOPS and message.content_type != ABSENT else None


def refuse_endless_loop(call: ActiveCall, _admission: Admission) -> Decision | None:
    """Refuse the round of a loop that exceeds the `max_rounds` of its task."""
    if not call.message.round:
        return None
    most = call.route.socket.spec.max_rounds or DEFAULT_MAX_ROUNDS
    if call.message.round < most:
        return None
    text = (
        f"the loop has not ended after {plural(most, 'round')}; "
        "if it needs more, raise `max_rounds` of the task and retry this call"
    )
    return Failure(type="cycle", message=text)


def end_cancelled(call: ActiveCall, admission: Admission) -> Decision | None:
    """End a call that was cancelled, or belongs to a cancelled run or canvas."""
    cancellations = admission.cancellations
    is_cancelled = cancellations.ids and cancellations.covers(call.message)
    return admission.fail(CANCELLED) if is_cancelled else None


def look_up_cancelled_copy(call: ActiveCall, admission: Admission) -> Decision | None:
    """Keep the copy of a cancelled call from ending it while another worker runs it.

    That end would start the handler of a step, or free a key as if its call had never started.
    """
    has_consequences = call.message.keyed or call.has_successor_on_failure
    is_copy = call.may_be_duplicate and call.place is None and has_consequences
    return Action.LOOK_UP if is_copy and end_cancelled(call, admission) else None


def resend_refused(call: ActiveCall, _admission: Admission) -> Decision | None:
    """Skip the function for the retry of a refused send: its key is checked again."""
    return Action.SKIP if call.message.resends else None


def pass_on_result(call: ActiveCall, admission: Admission) -> Decision | None:
    """End a message with a composition's outcome: it is no input, so no socket rule applies."""
    if call.message.plug != RESULT_PLUG:
        return None
    if call.state is _RECEIVED and call.may_be_duplicate:
        return Action.LOOK_UP
    now = admission.clock.now()
    return CallEnd(
        now, now, duration=0.0, result=Value(call.message.body, call.message.content_type)
    )


def refuse_without_time(call: ActiveCall, _admission: Admission) -> Decision | None:
    """Refuse a value that its plug could not delay, because it has no valid time."""
    plug = call.route.inbound
    if plug is None or not plug.spec.delay.until or call.message.content_type == ABSENT:
        return None
    if call.message.timed:
        return None
    try:
        seconds_left(plug.spec.delay, call.message, call.received_at)
    except Malformed as error:
        return Failure(type="malformed", message=str(error))
    return None


def refuse_expired(call: ActiveCall, admission: Admission) -> Decision | None:
    """Refuse a call whose message has expired."""
    return EXPIRED if call.message.expires and call.is_late(admission.clock.now()) else None


def join_value(call: ActiveCall, admission: Admission) -> Decision | None:
    """Store a value for a join, or refuse it if it does not fit the task."""
    if not is_join(call, admission.arguments):
        return None
    # A held or retried call has completed its join, and expires later with all its values.
    if call.place is None and call.message.attempt == 1 and refuse_expired(call, admission):
        return EXPIRED
    try:
        return arrival(call, admission.arguments(call))
    except Malformed as error:
        return Failure(type="malformed", message=str(error))


def skip_absent(call: ActiveCall, _admission: Admission) -> Decision | None:
    """Skip a message that announces a missing value."""
    return Action.SKIP if call.message.content_type == ABSENT else None


def hold_for_partition(call: ActiveCall, admission: Admission) -> Decision | None:
    """Store a call of a socket with partitions, unless it was just taken from the database."""
    if not (admission.has_partitions and call.is_to_be_held):
        return None
    bind(call, arguments := admission.arguments(call))
    return held_call_of(call, arguments)


def look_up_duplicate(call: ActiveCall, _admission: Admission) -> Decision | None:
    """Read the record of a call that may have ended, or may run in another worker."""
    return Action.LOOK_UP if call.may_be_duplicate else None


def give_back_paused(call: ActiveCall, admission: Admission) -> Decision | None:
    """Give back a call whose socket was paused while the call was prepared."""
    is_paused = admission.paused and call.route.socket.name in admission.paused
    return Action.GIVE_BACK if is_paused else None


def give_back_unloaded(call: ActiveCall, admission: Admission) -> Decision | None:
    """Give back a call of a new function that no executor has, such as an eager step."""
    missing = admission.missing_tasks
    return Action.GIVE_BACK if missing and call.route.socket.spec.task in missing else None


def limit_rate(call: ActiveCall, admission: Admission) -> Decision | None:
    """Hold calls until the rates of their socket and of the processor allow the next one."""
    if admission.socket_rates:
        socket_rate = admission.socket_rates.get(call.route.socket.name)
        if socket_rate and socket_rate.refuses(admission.now):
            return Action.STAND_ASIDE
    rate = admission.rate
    return Action.WAIT if rate.per_second and rate.refuses(admission.now) else None


def limit_slow_rate(call: ActiveCall, admission: Admission) -> Decision | None:
    """Hold a call until its reserved start, or give it back if the next start is far away."""
    slow_rates = admission.slow_rates
    if not slow_rates.all:
        return None

    socket = call.route.socket
    now = admission.now
    rates = slow_rates.of_call(socket.name)
    if all(rate.allows(now) for rate in rates):
        return None
    if slow_rates.pause_far(rates, now):
        return Action.GIVE_BACK

    if not any(rate.is_coming(now) for rate in rates):
        # A busy worker leaves the start to the others. A batch fills while executors are busy.
        if not (socket.spec.batch or admission.executors_of(call).has_room()):
            return Action.WAIT
        admission.reserve_start(rates)
    return Action.STAND_ASIDE if socket.name in slow_rates.of_sockets else Action.WAIT


def give_back_delayed(call: ActiveCall, admission: Admission) -> Decision | None:
    """Give back a held call that a rate has delayed, so that its limit counts the real start.

    The `rate` of a limit counts a call when it is taken. The tokens that it has waited for are
    still there when it, or another held call, is taken next.
    """
    if call.place is None or not _has_rate_in_limit(call):
        return None
    if admission.now - call.delivered <= _LATE_AFTER:
        return None
    rates = admission.rate, admission.socket_rates.get(call.route.socket.name)
    has_waited = any(rate and rate.refused_at >= call.delivered for rate in rates)
    return Action.GIVE_BACK if has_waited else None


def _has_rate_in_limit(call: ActiveCall) -> bool:
    limit = call.route.socket.spec.limit
    return bool(limit and limit.rate)


def give_back_stale(call: ActiveCall, admission: Admission) -> Decision | None:
    """Give back a held call taken so long ago that its lease may be over, as in a frozen worker."""
    is_stale = call.place and admission.now - call.delivered > _MAX_TAKEN_AGE
    return Action.GIVE_BACK if is_stale else None


def give_back_former_batch(call: ActiveCall, admission: Admission) -> Decision | None:
    """Give back a call for a batch whose socket was renamed, moved or removed meanwhile."""
    socket = call.route.socket
    is_former = socket.spec.batch and admission.batch_tasks.get(socket.name) != socket.spec.task
    return Action.GIVE_BACK if is_former else None


def wait_for_priority(call: ActiveCall, admission: Admission) -> Decision | None:
    """Hold calls while messages of a higher priority may wait at the broker."""
    backlogs = admission.backlogs
    return Action.WAIT if backlogs.is_used and backlogs.holds_back(call) else None


def end_unscheduled(call: ActiveCall, admission: Admission) -> Decision | None:
    """Cancel a scheduled call that was still queued when its schedule was paused or removed."""
    message = call.message
    if not message.scheduled or message.attempt > 1 or call.is_recorded or call.parts:
        return None
    if message.schedule_id:  # see `ended_schedules.py`
        return None
    sockets = admission.assignment.sockets if admission.assignment else ()
    socket = next((present for present in sockets if present.id == call.route.socket.id), None)
    if socket is None or message.sent_at is None:
        return None
    schedule = socket.spec.schedule
    if (schedule and not schedule.paused) or message.sent_at >= socket.timed_at:
        return None
    return admission.fail(unscheduled(call, is_paused=schedule is not None))


def end_cancelled_by_tags(call: ActiveCall, admission: Admission) -> Decision | None:
    """End a call that has the tags of a cancellation, if its run began before that."""
    withheld = admission.cancellations.rules.withheld
    if withheld and call.message.id in withheld and not call.message.cleans_up:
        return WITHHELD if call.message.canvas else admission.fail(CANCELLED)

    if (check := call.tag_check) is None:
        return None
    if not check.is_answered:
        return Action.WAIT if check.is_requested else Action.CHECK_TAGS
    return admission.fail(CANCELLED) if check.refusal is CANCELLED else check.refusal


def check_input(call: ActiveCall, admission: Admission) -> Decision | None:
    """Bind and validate the input once, and answer a call that needs no executor."""
    if call.state is not _WAITING:
        return None

    if call.input.content_type == BOUND or (call.message.passes_none and has_unnamed_none(call)):
        if not admission.executors.has_loaded():  # the parameters of the task are not known
            return Action.WAIT
        name_input = name_none if call.message.passes_none else bind
        name_input(call, admission.arguments(call))

    if SIGN in call.input.body and MARK in call.input.body:
        if call.needs_values:
            return Action.FETCH
        if isinstance(call.fetched, Failure):
            return admission.fail(call.fetched)

    if call.route.is_builtin and (
        outcome := admission.builtin.answer(call, admission.arguments(call))
    ):
        return outcome

    call.move(CallState.SUSPECT if call.suspect or call.starts_once else _READY)
    return None


def count_start(call: ActiveCall, admission: Admission) -> Decision | None:
    """Record the start of a suspect call, or one that starts once, when an executor is free."""
    if call.state is _READY:
        return None
    if call.refusal:
        return admission.fail(call.refusal)
    if call.trial and not admission.trials.admits(call, admission.now):
        return Action.AWAIT_TRIAL
    if call.verdict:
        return call.verdict
    is_next = call.state is CallState.SUSPECT and admission.executors_of(call).has_room()
    return Action.COUNT_START if is_next else Action.WAIT


ARRIVAL_RULES: list[Rule] = [
    refuse_cycle,
    look_up_cancelled_copy,
    end_cancelled,
    resend_refused,
    refuse_endless_loop,
    pass_on_result,
    refuse_without_time,
    join_value,
    skip_absent,
    hold_for_partition,
    look_up_duplicate,
]
"""Applied once, when a call arrives."""
START_RULES: list[Rule] = [
    refuse_expired,
    give_back_paused,
    give_back_unloaded,
    limit_rate,
    limit_slow_rate,
    give_back_delayed,
    give_back_stale,
    give_back_former_batch,
    wait_for_priority,
    end_cancelled,
    end_unscheduled,
    end_cancelled_by_tags,
    check_input,
    count_start,
]
"""Applied to the first waiting call, at each attempt to start it."""


class Decisions(Struct):
    """The calls that rules kept from starting, by what is to be done with them."""

    ended: list[tuple[ActiveCall, CallEnd]] = []
    refused: list[tuple[ActiveCall, Failure]] = []
    skipped: list[ActiveCall] = []
    arrivals: list[tuple[ActiveCall, Arrival]] = []
    holds: list[tuple[ActiveCall, HeldCall]] = []
    lookups: list[ActiveCall] = []
    starts: list[ActiveCall] = []
    cleared: list[ActiveCall] = []
    """Running calls that have passed their trial."""
    tag_checks: list[tuple[ActiveCall, TagCheck]] = []
    stale: list[ActiveCall] = []
    fetches: list[ActiveCall] = []
    """The first waiting call, if it needs its large values, and some behind it."""
    reads: list[ActiveCall] = []
    """Calls that wait until `add_fields` has got the values of their `unread` fields."""
    early: list[tuple[ActiveCall, float]] = []
    """Calls whose messages are to be delayed by so many seconds."""
    tags: list[TagRow] = []
    """To be recorded before anything else is written for the calls."""

    def add(self, call: ActiveCall, decision: Decision) -> None:
        """Add a call, and move it to the state that follows from the decision."""
        match decision:
            case CallEnd():
                call.move(CallState.ENDED)
                self.ended.append((call, decision))
            case Failure():
                call.move(CallState.ENDED)
                self.refused.append((call, decision))
            case Arrival():
                call.move(CallState.JOINING)
                self.arrivals.append((call, decision))
            case HeldCall():
                call.move(CallState.STORING)
                self.holds.append((call, decision))
            case Action():
                self._add_action(call, decision)

    def add_tags(self, call: ActiveCall, rows: list[TagRow]) -> None:
        """Add the tags of a call.

        A repeated key may have another input, so these wait until it is known to run.
        """
        if call.state is CallState.STORING and call.message.keyed and not call.message.again:
            call.keyed_tags = rows
        elif call.state is not CallState.LOOKING_UP:
            self.tags += rows

    def _add_action(self, call: ActiveCall, action: Action) -> None:
        match action:
            case Action.SKIP:
                call.move(CallState.ENDED)
                self.skipped.append(call)
            case Action.LOOK_UP:
                call.move(CallState.LOOKING_UP)
                self.lookups.append(call)
            case Action.COUNT_START:
                call.move(CallState.COUNTING)
                self.starts.append(call)
            case Action.CHECK_TAGS:
                assert call.tag_check
                call.tag_check.is_requested = True
                self.tag_checks.append((call, call.tag_check))
            case Action.GIVE_BACK:
                self.stale.append(call)
            case Action.WAIT | Action.STAND_ASIDE | Action.FETCH | Action.AWAIT_TRIAL:
                assert call.state is not _RECEIVED, "only a start rule can let a call wait"


class Admission:
    """The calls of one processor that wait for their start, and what the rules read."""

    def __init__(self, executors: Executors, clock: Clock, *, is_local: bool = False) -> None:
        self.executors = executors
        self.clock = clock
        self._is_local = is_local
        """Whether this is the only worker that there will be, so that it keeps all rates itself."""

        self.waiting: deque[ActiveCall] = deque()
        """In the order in which they start."""
        self.batch_tasks: dict[str, str] = {}
        """The functions of the sockets with batches, by their names."""
        self.rate_limited: dict[str, list[ActiveCall]] = {}
        """The calls that wait for the rate of their socket, by its name."""
        self.reading = FieldLine(self.arguments)
        self._returned_line = ReturnedLine()
        self.trials = Trials()

        self.paused: frozenset[str] = frozenset()
        """The names of the paused sockets."""
        self.missing_tasks: Collection[str] = ()
        """The functions that no executor has loaded; their queues are not consumed."""
        self._has_paths = False
        """Whether a socket or plug names a field of its values."""

        self.canary: CanaryLine | None = None
        self.assignment: Assignment | None = None
        self.has_partitions = False
        self.tasks: tuple[Task, ...] = ()
        self._tag_paths: dict[str, int] = {}
        """The `paths_checksum` of each socket that takes tags from inputs."""

        self.cancellations = Cancellations()
        self.backlogs = Backlogs()
        self.builtin = BuiltinProcessors(clock)
        self._begin_without_rates()

    def _begin_without_rates(self) -> None:
        self.rate = TokenBucket(None)
        self.socket_rates: dict[str, TokenBucket] = {}
        self.slow_rates = SlowRates()
        self.reserve_start: Callable[[Sequence[SlowRate]], None] = lambda _rates: None
        """Requests a start within these rates from the database, without waiting for the answer."""
        self.now = 0.0
        """The time that `admit` was given."""

    def assign(self, assignment: Assignment) -> bool:
        """Set the processor and its sockets; return whether its limits changed."""
        had_partitions = self.has_partitions
        self.assignment = assignment
        self.has_partitions = any(socket.spec.has_partitions for socket in assignment.sockets)
        self.paused = frozenset(socket.name for socket in assignment.sockets if socket.paused)
        self.batch_tasks = {
            socket.name: socket.spec.task for socket in assignment.sockets if socket.spec.batch
        }

        self._tag_paths = {
            socket.name: paths_checksum(socket.spec.tags)
            for socket in assignment.sockets
            if socket.spec.tags
        }
        is_joined = any(socket.spec.join.field for socket in assignment.sockets)
        is_delayed = any(plug.spec.delay.until for plug in assignment.inbound)
        self._has_paths = self.has_partitions or bool(self._tag_paths) or is_joined or is_delayed

        before = (self.rate, self.socket_rates)
        workers = assignment.workers
        self.rate = self._bucket(self.rate, assignment.processor.spec.rate, workers)
        self.socket_rates = {
            socket.name: self._bucket(self.socket_rates.get(socket.name), socket.spec.rate, workers)
            for socket in assignment.sockets
            if self._needs_bucket(socket.spec.rate, workers)
        }
        has_changed = not self._is_local and self.slow_rates.assign(assignment)
        has_changed |= before != (self.rate, self.socket_rates)
        return has_changed or had_partitions != self.has_partitions

    def _needs_bucket(self, rate: Rate | None, workers: int) -> bool:
        return rate is not None and (self._is_local or not is_slow(rate, workers))

    def _bucket(self, present: TokenBucket | None, rate: Rate | None, workers: int) -> TokenBucket:
        """Return the bucket for a rate: the present one, with its tokens, if it is unchanged."""
        rate = rate if self._needs_bucket(rate, workers) else None
        if present and present.limits == (rate, workers):
            return present
        return TokenBucket(rate, workers, is_even=self._is_local)

    @property
    def has_work(self) -> bool:
        """Whether `admit` may start or end a call without a new one."""
        is_arriving = self.reading.entries or self._returned_line.entries
        is_aside = self.rate_limited or self.canary or self.trials.current or self.trials.waiting
        return bool(self.waiting or is_aside or is_arriving)

    def set_canary(self, line: CanaryLine | None) -> None:
        """Begin or end a rollout; the calls that waited for the former canary go first."""
        former = self.canary
        self.canary = line
        waiting = [*(former.waiting if former else ()), *self.waiting]
        self.waiting.clear()
        self.put_back(waiting)

    def admit(self, calls: Collection[ActiveCall], now: float) -> Decisions:
        """Add calls that are new or back from the database, and start all that can start."""
        self.now = now
        decisions = Decisions()

        if self._has_paths or self.reading.entries:
            calls = self._with_fields(calls, decisions)
        calls = self._returned_line.pass_on(calls)
        tags = self._unrecorded_tags(calls)
        self.cancellations.rules.match(calls, self.arguments)

        for call in calls:
            if call.state is not _RECEIVED:
                self._resume(call, decisions)
                continue

            for rule in ARRIVAL_RULES:
                if (decision := rule(call, self)) is not None:
                    decisions.add(call, decision)
                    break
            else:
                self._line_up(call)

        is_aside = self.rate_limited or self.canary or self.trials.current or self.trials.waiting
        if is_aside or self.backlogs.is_used or self.slow_rates.all:
            self._sort_waiting(calls, decisions)
        self._start_waiting(self.waiting, self.executors, decisions)

        for call, rows in tags:
            decisions.add_tags(call, rows)
        return decisions

    def _with_fields(self, calls: Collection[ActiveCall], decisions: Decisions) -> list[ActiveCall]:
        """Return the calls whose fields the rules all see; the others follow in a later `admit`."""
        passed = self.reading.pass_on(calls, lambda call: end_cancelled(call, self), self.clock.now)
        decisions.reads = passed.reads
        decisions.early = passed.early
        for call, _ in passed.early:
            call.move(CallState.ENDED)
        ready = []
        for call in passed.ready:
            if call.state is _RECEIVED and isinstance(call.fetched, Failure):
                decisions.add(call, call.fetched)
            else:
                ready.append(call)
        return ready

    def _sort_waiting(self, calls: Collection[ActiveCall], decisions: Decisions) -> None:
        """Order the waiting calls after these have arrived, and start those of the canary."""
        if self.trials.current or self.trials.waiting:
            decisions.cleared = self.trials.end_current(self.now)
            self.put_back(self.trials.take_next(self.now))
        for socket in [
            name for name in self.rate_limited if not self._socket_delay(name, self.now)
        ]:
            self.put_back(self.rate_limited.pop(socket))
        if self.slow_rates.of_processor:
            last_starts = self.slow_rates.last_starts
            self.waiting = deque(
                sorted(self.waiting, key=lambda call: last_starts.get(call.route.socket.name, -inf))
            )
        if line := self.canary:
            self.waiting = line.take_from(self.waiting, calls)
        if self.backlogs.is_used:
            self.backlogs.note(calls)
            self.waiting = deque(sorted(self.waiting, key=_rank))
            if line:
                line.waiting = deque(sorted(line.waiting, key=_rank))
        if line and line.waiting and line.executors.has_loaded():
            self._start_waiting(line.waiting, line.executors, decisions)

    def _unrecorded_tags(
        self, calls: Collection[ActiveCall]
    ) -> list[tuple[ActiveCall, list[TagRow]]]:
        if not (self._tag_paths or any(map(_tags, calls))):
            return []
        tagged = []
        for call in calls:
            message = call.message
            paths = self._tag_paths.get(call.route.socket.name, 0)
            # A message that is sent again may have an edited input.
            is_missing = message.tags or (paths and (message.tagged != paths or message.again))
            is_input = call.place is None and message.plug != RESULT_PLUG
            if is_missing and is_input and call.state in _ARRIVING:
                tagged.append((call, arriving_tags(call, self.arguments(call))))
        return tagged

    def _resume(self, call: ActiveCall, decisions: Decisions) -> None:
        # In any other state it was cancelled or returned meanwhile.
        if call.state is CallState.COUNTING and not call.refusal:  # else `count_start` ends it
            call.move(_READY)
        elif call.state is CallState.JOINING and call.forwarded is not None:
            decisions.add(call, Action.SKIP)
        elif call.state is CallState.JOINING and (held := hold_for_partition(call, self)):
            decisions.add(call, held)
        elif call.state is CallState.LOOKING_UP and look_up_cancelled_copy(call, self):
            decisions.add(call, self.fail(CANCELLED))
        elif call.state in _CHECKED and (outcome := self._outcome_of_check(call)):
            decisions.add(call, outcome)
        elif call.state in _CHECKED:
            self._line_up(call)

    def _outcome_of_check(self, call: ActiveCall) -> Decision | None:
        if call.state is CallState.LOOKING_UP and (passed_on := pass_on_result(call, self)):
            return passed_on
        return self.fail(call.refusal) if call.refusal else call.answer

    def _line_up(self, call: ActiveCall) -> None:
        """Let a call wait for its start: first if it replaces one that `give_back_delayed` refused.

        Behind the calls of other sockets, the processor's rate would delay it again, for ever.
        """
        call.move(_WAITING)
        if call.place and _has_rate_in_limit(call) and self.rate.release():
            self.put_back([call])
        else:
            self.waiting.append(call)

    def _start_waiting(
        self, waiting: deque[ActiveCall], executors: Executors, decisions: Decisions
    ) -> None:
        take = executors.take
        has_rates = self.socket_rates or self.rate.per_second or self.slow_rates.all
        while waiting:
            call = waiting[0]
            decision = None
            for rule in START_RULES:
                if (decision := rule(call, self)) is not None:
                    decisions.add(call, decision)
                    # It stays first while it is counted, so that no other takes the free
                    # executor.
                    is_dequeued = decision not in _STAYS_FIRST
                    break
            else:
                is_dequeued = take(call)

            if not is_dequeued:
                if decision is not None:
                    self._include_next(waiting, decision, decisions)
                return

            waiting.popleft()
            if decision is _AWAIT_TRIAL:
                self.trials.waiting.append(call)
            elif has_rates:
                self._apply_rates(call, decision)

    def _include_next(
        self, waiting: deque[ActiveCall], decision: Decision, decisions: Decisions
    ) -> None:
        """Apply what the first call waits for to those behind it, where one by one is slow."""
        if decision is Action.FETCH:
            decisions.fetches += islice(waiting, _FETCHED_AHEAD)
        elif decision is Action.COUNT_START:
            for call in self._starting_with_first(waiting):
                if call.suspect and call.state is _WAITING and not (call.starts_once or call.trial):
                    call.suspect = False
                    decisions.starts.append(call)

    def _starting_with_first(self, waiting: deque[ActiveCall]) -> Iterable[ActiveCall]:
        """Return the calls that are expected to start together with the first."""
        socket = waiting[0].route.socket
        if socket.spec.batch:
            # After several crashes each call starts alone, so that only the faulty one fails.
            members = takewhile(
                lambda call: call.lost_starts <= SUSPECT_AFTER and not call.place,
                (call for call in waiting if call.route.socket.name == socket.name),
            )
            return islice(members, 1, socket.spec.batch.size)

        assignment = self.assignment
        if assignment and assignment.processor.spec.calls_per_executor > 1:
            return islice(waiting, 1, assignment.deployment.concurrency)
        return ()

    def _apply_rates(self, call: ActiveCall, decision: Decision | None) -> None:
        """Keep a call that waits for the rate of its socket, or else count it.

        One that is given back or has expired leaves its token to the next call. Otherwise a held
        call that waits longer than `_MAX_TAKEN_AGE` for each token would never start. After
        `give_back_delayed`, the processor's token is reserved, since any socket could use it.
        """
        socket = call.route.socket.name
        if decision is Action.STAND_ASIDE:
            self.rate_limited.setdefault(socket, []).append(call)
        elif decision is Action.GIVE_BACK:
            if give_back_delayed(call, self):
                self.rate.reserve()
        elif decision is not EXPIRED:
            if socket in self.socket_rates:
                self.socket_rates[socket].take()
            if self.rate.per_second:
                self.rate.take()
            if self.slow_rates.all:
                self.slow_rates.take(socket, self.now)

    def _socket_delay(self, socket: str, now: float) -> float:
        return self.socket_rates[socket].wait(now) if socket in self.socket_rates else 0.0

    def delay(self, now: float) -> float:
        """Return the seconds for which the rules let no call start."""
        return self.rate.wait(now)

    def next_start(self, now: float) -> float:
        """Return the seconds until a rate lets a waiting call start; 0 if none waits for a rate."""
        fast = self.rate_limited.keys() - self.slow_rates.of_sockets.keys()
        delays = [max(_SOON, self._socket_delay(socket, now)) for socket in fast]
        if self.slow_rates.all and (start := self.slow_rates.next_start(self.now)) < inf:
            delays.append(max(_SOON, start - now))

        is_waiting = self.waiting or (self.canary and self.canary.waiting)
        if is_waiting and (delay := self.delay(now)):
            delays.append(delay)
        return min(delays, default=0.0)

    def max_prefetch_of_socket(
        self, socket: str, running: Sequence[ActiveCall], most: int, seconds: float
    ) -> int:
        """Return how many calls a socket's rate lets a worker hold for `seconds`, up to `most`."""
        running_count = sum(call.route.socket.name == socket for call in running)
        if rate := self.socket_rates.get(socket):
            return min(most, rate.max_prefetch(running_count, seconds))
        if slow_rate := self.slow_rates.of_sockets.get(socket):
            return min(most, slow_rate.max_prefetch(running_count, self.clock.monotonic()))
        return most

    def socket_wait(self, socket: str, now: float) -> float:
        """Return the seconds until the buckets let a call of a socket start."""
        return max(self._socket_delay(socket, now), self.delay(now))

    def can_start(self, now: float) -> bool:
        """Return whether a call waits that the buckets let start."""
        if any(not self._socket_delay(socket, now) for socket in self.rate_limited):
            return True
        return bool(self.waiting) and not self.delay(now)

    def is_limited(self, now: float) -> bool:
        """Return whether any rate would delay a call."""
        is_paused = self.slow_rates.pause_end(now) < inf
        return is_paused or any(rate.wait(now) for rate in (self.rate, *self.socket_rates.values()))

    def put_back(self, calls: Sequence[ActiveCall]) -> None:
        """Let calls that an executor did not start go first."""
        line = self.canary
        for call in reversed(calls):
            (line.waiting if line and line.gets(call) else self.waiting).appendleft(call)

    def withdraw(self, *, keeps_canary: bool = False) -> list[ActiveCall]:
        """Remove and return all waiting calls; `keeps_canary` leaves its line's recent ones."""
        aside = self.canary.withdraw(self.now, only_overdue=keeps_canary) if self.canary else []
        calls = [*chain.from_iterable(self.rate_limited.values()), *aside, *self.waiting]
        self.rate_limited.clear()
        self.waiting.clear()
        return self.trials.withdraw() + calls

    def withdraw_arriving(self, sockets: Collection[str] | None = None) -> list[ActiveCall]:
        """Remove and return the calls that no rule has seen yet: all, or those of some sockets."""
        return self._returned_line.withdraw(sockets) + self.reading.withdraw(sockets)

    def withdraw_of(self, sockets: Collection[str]) -> list[ActiveCall]:
        """Remove and return the waiting calls of some sockets."""
        calls = self.withdraw()
        self.put_back([call for call in calls if call.route.socket.name not in sockets])
        return [call for call in calls if call.route.socket.name in sockets]

    def withdraw_paused(self) -> list[ActiveCall]:
        """Remove and return the calls of paused sockets, except those that are to be held."""
        paused = self.withdraw_of(self.paused)
        sockets = self.assignment.sockets if self.assignment else ()
        unheld = {
            socket.name for socket in sockets if socket.paused and not socket.spec.has_partitions
        }
        return paused + self.withdraw_arriving(unheld)

    def withdraw_cancelled(self) -> Decisions:
        """End the waiting calls that were cancelled, before the start rules reach them."""
        decisions = Decisions()
        kept = []
        for call in self.withdraw():
            if (decision := end_cancelled(call, self)) is None:
                kept.append(call)
            else:
                decisions.add(call, decision)
        self.put_back(kept)
        return decisions

    def executors_of(self, call: ActiveCall) -> Executors:
        """Return the executors of the side that gets a call."""
        line = self.canary
        return line.executors if line and line.gets(call) else self.executors

    def arguments(self, call: ActiveCall) -> tuple[Argument, ...]:
        """Return the parameters of the function that a call is for."""
        name = call.route.socket.spec.task
        line = self.canary
        tasks = line.tasks if line and line.tasks and line.gets(call) else self.tasks
        return next((task.arguments for task in tasks if task.name == name), ())

    def fail(self, failure: Failure) -> CallEnd:
        """Return the outcome of a call that fails before its start."""
        now = self.clock.now()
        return CallEnd(started_at=now, finished_at=now, duration=0.0, failure=failure)
