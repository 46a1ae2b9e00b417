"""Carries out the stored cancellations and deletions by tags, for the leading scheduler.

A *pass* goes through all runs of a request in portions, and the requests take turns. Each portion
can be repeated, so a new leader begins the pass again. Passes follow each other at growing
intervals, until no queued message may still get the tags, and no cancelled run is left to erase.
"""

import logging
from collections.abc import Iterator, Mapping, Sequence
from dataclasses import replace
from datetime import datetime, timedelta
from math import inf

from flowctl.errors import FlowError, StateUnavailable
from flowctl.model.calls.calls import Call
from flowctl.model.calls.cancellation_keys import Cancellable
from flowctl.model.calls.tag_requests import TagAction, TagRequest, TagRule
from flowctl.model.calls.tags import Match, input_rows
from flowctl.services.calls.cancellations import CONFIRM_TIMEOUT
from flowctl.services.control import Control
lazy from flowctl.services.queues import backlog
lazy from flowctl.services.records import tags
lazy from flowctl.services.runs import queued_item_tags, tagged_cancellations, tagged_deletions

log = logging.getLogger(__name__)

_SHORTEST_PAUSE = 1.0
_LONGEST_PAUSE = 600.0
_SECONDS_PER_RUN = 0.003
"""The time that a busy program needs for each run in its own pass."""
_LONGEST_LIFE = timedelta(days=90)
"""After this time, the rule of a cancellation may be deleted, too."""


class RequestPasses:
    """The passes of one leader.

    Workers record the tags of the calls that they hold within `settling` seconds, so no
    cancellation ends earlier.
    """

    def __init__(self, control: Control, settling: float = CONFIRM_TIMEOUT) -> None:
        self._control = control
        self._settling = settling
        self._passes: dict[str, Iterator[None]] = {}
        self._due_at: dict[str, float] = {}
        self._timers_read_at: dict[str, datetime] = {}
        """For each request, since when no earlier call with unknown tags enters a queue."""
        self.due_in = inf
        """Seconds after the last `run` until the next portion is due."""

    def run(self) -> int:
        """Do one portion of each request that is due; return the number of requests."""
        clock = self._control.clock
        requests = self._control.store.traffic.tag_requests.unfinished()
        self._due_at = {one.id: self._due_at.get(one.id, self._first_due(one)) for one in requests}
        self._passes = {id_: begun for id_, begun in self._passes.items() if id_ in self._due_at}

        for request in requests:
            if self._due_at[request.id] <= clock.monotonic():
                self._advance(request)

        self.due_in = max(0.0, min(self._due_at.values(), default=inf) - clock.monotonic())
        return len(requests)

    def run_all(self) -> None:
        """Make a whole pass of each request now, as a local run does whenever it is idle."""
        for request in self._control.store.traffic.tag_requests.unfinished():
            for _ in self._pass(request):
                pass

    def _first_due(self, request: TagRequest) -> float:
        """Return when to begin: not during the pass of a program, which reports what it did."""
        wait = self._settling - self._age(request).total_seconds() if request.passes else 0.0
        return self._control.clock.monotonic() + min(wait, self._settling)

    def _advance(self, request: TagRequest) -> None:
        begun = self._passes.pop(request.id, None) or self._pass(request)
        try:
            next(begun)
        except StopIteration:
            pass
        except StateUnavailable:
            raise
        except FlowError as error:  # the other requests must not wait for this one
            log.warning("the request to %s by tags is repeated later: %s", request.action, error)
        else:
            self._passes[request.id] = begun
            return

        pause = min(max(self._age(request).total_seconds() / 2, _SHORTEST_PAUSE), _LONGEST_PAUSE)
        self._due_at[request.id] = self._control.clock.monotonic() + pause

    def _age(self, request: TagRequest) -> timedelta:
        return self._control.clock.now() - request.at

    def _pass(self, request: TagRequest) -> Iterator[None]:
        """Go through the runs of a request; yields between the portions."""
        control = _in_network(self._control, request.network)
        requests = control.store.traffic.tag_requests
        rules = _cancellations_up_to(control, request)

        is_last = not rules or self._record_last_tags(control, request)

        spared = requests.spared_runs()
        own_spared = {id_ for at, id_ in spared if at == request.at} | {request.spared_run}
        # Workers do not know keys, and only a program has searched the queues for them already.
        in_queues = request.action is TagAction.CANCEL and not request.passes
        matches = tags.matches(control, request.selector, tags.ALL, in_queues=in_queues)
        if self._is_left_to_program(request, len(matches)):
            return

        for index, portion in enumerate(tags.portions(matches)):
            if index:
                yield
            sent = {str(match.run_id): match.at for match in portion}
            sent |= requests.run_starts(list(sent))
            earlier = [match for match in portion if sent[match.run_id] < request.at]
            if request.action is TagAction.CANCEL:
                ids = [match.run_id for match in earlier if match.run_id not in own_spared]
                tagged_cancellations.cancel_stored(control, request, ids, own_spared)
            else:
                cancelled = {
                    id_
                    for id_, sent_at in sent.items()
                    if any(sent_at < rule.at and (rule.at, id_) not in spared for rule in rules)
                }
                others = [match for match in earlier if match.run_id != request.spared_run]
                is_last &= _delete(control, request, others, cancelled)
                is_last &= not _may_hide_earlier_send(control, request, sent)

        if request.action is TagAction.DELETE:
            tagged_deletions.erase_expired(control, request.selector, request.at)
        if is_last or self._age(request) > _LONGEST_LIFE:
            requests.finish(request)
            self._timers_read_at.pop(request.id, None)
        else:
            requests.count_pass(request)

    def _is_left_to_program(self, request: TagRequest, runs: int) -> bool:
        """Return whether the pass of a program may last so long; both would do all the work."""
        waited = max(CONFIRM_TIMEOUT, self._age(request).total_seconds())
        return request.passes == 1 and runs * _SECONDS_PER_RUN > waited

    def _record_last_tags(self, control: Control, request: TagRequest) -> bool:
        """Record the tags of waiting calls; return whether no earlier call can get any later."""
        # First: a message that leaves its queue meanwhile gets its tags too late for this pass.
        is_old_enough = self._age(request).total_seconds() >= self._settling
        is_complete = is_old_enough and not self._has_unread_calls(control, request)

        _record_waiting_tags(control, request)
        self._timers_read_at.setdefault(request.id, control.clock.now())
        return is_complete

    def _has_unread_calls(self, control: Control, request: TagRequest) -> bool:
        """Return whether an earlier message may be queued whose tags are unknown."""
        sockets = queued_item_tags.tagging_sockets(control, request.selector)
        by_name = {str(socket.name): socket for socket in sockets}
        receivers = {socket.queue: (socket, "") for socket in sockets}
        for plug in control.store.flows.plugs(request.network):
            if plug.spec.target in by_name:
                receivers[plug.queue] = by_name[plug.spec.target], plug.name

        # A worker has recorded the tags of a held call.
        depths = backlog.due_depths(control, receivers)
        filled = [queue for queue, depth in depths.items() if depth.total > depth.held]
        read_at = self._timers_read_at.get(request.id)
        if not filled or read_at is None:
            return bool(filled)

        # A later message has come after all earlier ones, unless its queue has several parts.
        priorities, switches = control.store.queue_parts.read()
        if any(queue in priorities or queue in switches for queue in filled):
            return True
        received_by = control.clock.now() - timedelta(seconds=self._settling)
        has_received = control.store.traffic.tag_requests.has_received
        return not all(has_received(*receivers[queue], read_at, received_by) for queue in filled)


def _in_network(control: Control, network: str) -> Control:
    return replace(control, settings=replace(control.settings, network=network))


def _cancellations_up_to(control: Control, request: TagRequest) -> list[TagRule]:
    """Return the cancellations up to a request that concern all its runs."""
    if request.action is TagAction.CANCEL:
        return [request.rule]
    digests = request.rule.digests
    rules = control.store.traffic.tag_requests.rules(request.network)
    return [rule for rule in rules if rule.at <= request.at and rule.digests <= digests]


def _record_waiting_tags(control: Control, request: TagRequest) -> None:
    """Record the tags in the inputs of steps, and of calls that a caller has delayed."""
    queued_item_tags.record(control, request.selector)
    for socket in queued_item_tags.tagging_sockets(control, request.selector):
        messages = control.store.traffic.tag_requests.untagged_timers(socket.queue)
        parameters = socket.task.arguments if socket.task else ()
        if rows := input_rows(socket, [(message, message) for message in messages], parameters):
            control.store.tags.add(rows, control.clock.now())


def _delete(
    control: Control, request: TagRequest, matches: Sequence[Match], cancelled: set[str]
) -> bool:
    """Erase the work that had ended or was cancelled at the request; return whether none is left.

    `cancelled` are the runs that a cancellation by tags had concerned by then.
    """
    deletion = tagged_deletions.plan(control, request.selector, matches, force=request.is_forced)

    def is_due(run_id: str, own: Sequence[Call]) -> bool:
        return run_id in cancelled or _was_over(control, run_id, own, request.at)

    # Of a run without records, as with `track`, only the tags are left.
    due = [work for work in deletion.ended if not work.calls or is_due(work.run_id, work.calls)]
    _, reopened = tagged_deletions.erase(control, request.selector, due)

    calls = control.store.traffic.calls
    return not reopened and not any(is_due(id_, calls.run(id_)) for id_ in deletion.open_runs)


def _may_hide_earlier_send(
    control: Control, request: TagRequest, sent: Mapping[str, datetime]
) -> bool:
    """Return whether a run that looks later than a request is cancelled, and has no stored start.

    A cancellation moves a delayed call to its queue. Until a worker records that call, only the end
    of its delay is stored, although the call may have been sent before the request.
    """
    traffic = control.store.traffic
    later = [
        Cancellable(id_, run_id=id_, cleans_up=False) for id_ in sent if sent[id_] >= request.at
    ]
    cancelled = set(traffic.cancels.find_cancelled(later)) if later else set()
    return bool(cancelled and cancelled - traffic.tag_requests.run_starts(cancelled).keys())


def _was_over(control: Control, run_id: str, calls: Sequence[Call], at: datetime) -> bool:
    """Return whether these calls of a run had all ended or were cancelled at a time."""
    later = [call for call in calls if call.finished_at is None or call.finished_at > at]
    if calls and not later:
        return True

    candidates = [Cancellable(run_id, run_id=run_id, cleans_up=False)]
    candidates += [Cancellable.of_record(call) for call in later if call.id != str(run_id)]
    cancellations = control.store.traffic.cancels.find_cancelled(candidates)
    in_time = {id_ for id_, cancellation in cancellations.items() if cancellation.at <= at}
    return run_id in in_time or (bool(later) and in_time.issuperset(call.id for call in later))
