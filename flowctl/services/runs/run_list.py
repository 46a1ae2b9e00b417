"""Lists the runs that a filter selects, with their status, tags, progress and waits.

The database finds candidates by the most selective part of the filter: the version, the tags, the
status (`state/calls/run_search.py`), or else the newest calls. The state of each candidate then
decides whether the run is listed.

The first call of a run may have no record yet. `unstarted_runs.py` finds such a run if the call is
held, delayed or scheduled, and `queued_runs.py` if the call waits at the broker.
"""

import heapq
from collections.abc import Iterable, Iterator, Mapping, Sequence
from contextlib import suppress
from datetime import UTC, datetime, timedelta
from itertools import chain, islice
from typing import NamedTuple

from msgspec import structs

from flowctl.errors import InvalidInput, NotFound, StateDenied
from flowctl.model.addresses import SocketName, has_socket, queue_of
from flowctl.model.calls.call_queries import CallFilter
from flowctl.model.calls.calls import Call
from flowctl.model.calls.run_queries import OPEN, RunFilter
from flowctl.model.calls.runs import RunState, RunStatus
from flowctl.model.calls.tags import Match
from flowctl.model.calls.values import Value
from flowctl.model.cuts import Cut, at_limit
from flowctl.model.ids import CallId, RunId
from flowctl.model.listed_runs import ListedRun
from flowctl.model.summaries import RunRow
from flowctl.services.control import Control
from flowctl.services.object_names import scope
lazy from flowctl.services.calls import due_labels, run_summaries
lazy from flowctl.services.networks import sockets
lazy from flowctl.services.records import call_pages, events, tags
lazy from flowctl.services.repairs import earlier_replays, failed_calls
lazy from flowctl.services.runs import queued_runs, run_waits, unstarted_runs

MOST_APPROVALS = 100
"""The most approvals that the row of a run names."""
SEARCHED_CALLS = 20_000
"""The newest calls that are searched for one page."""
SEARCHED_RUNS = 5_000
"""The candidates that are checked for one page."""
SEARCHED_MESSAGES = 500
"""The newest messages of each queue that are searched for one page."""
CUT = "older runs were not searched"
_SKIPPED_LONG_RUNS = 4
"""How often the search for one page continues before the start of a long run."""
_FEW_MATCHES = 500
"""Up to so many runs with a tag are checked one by one."""
_NO_LIMIT = 2**31 - 1_000
_UNINDEXED_STATUSES = frozenset({RunStatus.DONE, RunStatus.UNKNOWN})
_LONG_AGO = datetime.min.replace(tzinfo=UTC)


class RunPage(NamedTuple):
    """The newest runs of a filter."""

    runs: list[ListedRun]
    is_cut: bool
    """Whether the search has ended at its limits, so that older runs may be missing."""
    has_more: bool = False
    """Whether further runs match."""
    queued: str = ""
    """A note about the queued runs that are not listed."""

    @property
    def cuts(self) -> tuple[Cut, ...]:
        """The reasons why matching runs may be missing."""
        cuts = []
        if self.has_more:
            note = f"only the {len(self.runs):,} most recently active are listed"
            cuts.append(at_limit(len(self.runs))._replace(note=note))
        if self.is_cut:
            cuts.append(Cut(f"{CUT}; add a filter, or list all with `flowctl ls runs -o json`"))
        if self.queued:
            cuts.append(Cut(self.queued))
        return tuple(cuts)


def newest(control: Control, run_filter: RunFilter, rows: int) -> RunPage:
    """Return up to `rows` runs; the run with the newest call is first."""
    search = _Search(control, run_filter, rows + 1)
    runs = list(islice(chain.from_iterable(search.pages()), rows + 1))
    has_more = len(runs) > rows
    listed = _with_details(control, runs[:rows])
    queued = search.queued.describe({run.id for run in listed})
    return RunPage(listed, search.is_cut and not has_more, has_more, queued)


def pages(control: Control, run_filter: RunFilter) -> Iterator[list[ListedRun]]:
    """Yield all runs of a filter."""
    return (_with_details(control, page) for page in _Search(control, run_filter, 0).pages())


def lazy_pages(control: Control, run_filter: RunFilter, likely: int) -> Iterator[list[ListedRun]]:
    """Yield the same, but read long queues to their ends only after about `likely` runs."""
    # These selectors apply after the messages are read, and no note counts what they miss.
    is_narrow = run_filter.calls.tags or run_filter.calls.until
    search = _Search(control, run_filter, 0, most_messages=0 if is_narrow else likely)
    seen: set[str] = set()
    for page in search.pages():
        seen.update(run.id for run in page)
        yield _with_details(control, page)

    if search.queued.describe(seen):
        for page in pages(control, run_filter):
            yield [run for run in page if run.id not in seen]


def inputs(control: Control, call_ids: Sequence[str]) -> dict[str, Value | None]:
    """Return the beginnings of the inputs of calls; none if payloads are hidden."""
    with suppress(StateDenied):
        return control.store.traffic.calls.inputs(call_ids, cut=True) if call_ids else {}
    return {}


def approvals_of(control: Control, run_id: RunId) -> Sequence[CallId]:
    """Return the first calls of a run that wait for a decision."""
    with suppress(StateDenied):  # an account that may only call
        return control.store.traffic.run_search.undecided([run_id], MOST_APPROVALS).get(run_id, [])
    return []


def _batches[T](values: Iterable[T], size: int) -> Iterator[list[T]]:
    remaining = iter(values)
    return iter(lambda: list(islice(remaining, size)), [])


def _last_activity(run: RunRow) -> datetime:
    return (run.began_at or _LONG_AGO) + timedelta(seconds=max(0.0, run.seconds or 0.0))


def _merged(*sources: Iterable[RunRow]) -> Iterator[RunRow]:
    return iter(heapq.merge(*sources, key=_last_activity, reverse=True))


def _with_full_names(control: Control, calls: CallFilter) -> CallFilter:
    """Return a filter with its network, and with the full name of its task."""
    call_filter = sockets.in_filter(
        control, structs.replace(calls, network=scope(control, calls.network))
    )
    if has_socket(call_filter.socket) and not call_filter.network:  # the index of sockets needs one
        with suppress(NotFound, InvalidInput):  # the task was removed, or several networks have it
            return structs.replace(
                call_filter, network=sockets.find(control, call_filter.socket).network
            )
    return call_filter


class _Search:
    """One pass over the candidates of a filter, for `rows` runs; 0 is for all."""

    def __init__(
        self, control: Control, run_filter: RunFilter, rows: int, most_messages: int = 0
    ) -> None:
        self._control = control
        self._run_filter = run_filter
        self._call_filter = _with_full_names(control, run_filter.calls)
        self._rows = rows
        self._most_messages = most_messages
        self._max_candidates = max(SEARCHED_RUNS, rows) if rows else _NO_LIMIT
        self._batch_size = min(max(rows, 50), call_pages.ROWS) if rows else call_pages.ROWS
        self._waits = run_waits.WaitReader(control)
        self._history = control.store.renaming.history()
        self._matches: dict[str, Match] = {}
        self._unstarted_states: dict[str, RunState | None] = {}
        self.queued = queued_runs.QueuedRuns(
            control, structs.replace(run_filter, calls=self._call_filter)
        )
        self.is_cut = False

    def pages(self) -> Iterator[list[ListedRun]]:
        """Yield the matching runs, without their details."""
        candidates = self._candidates()
        for batch in _batches(islice(candidates, self._max_candidates), self._batch_size):
            yield self._select(batch)
        self.is_cut |= next(candidates, None) is not None

    def _candidates(self) -> Iterator[RunRow]:
        call_filter = self._call_filter
        if call_filter.version:
            return self._by_newest_calls()

        statuses = self._searched_statuses()
        if call_filter.tags:
            has_other_index = bool(statuses or call_filter.socket)
            limit = _FEW_MATCHES if has_other_index else self._max_candidates
            stored = self._control.store.tags
            matches = stored.matches(
                call_filter.tags, call_filter.network, limit + 1, call_filter.until
            )
            # The key of a queued call is in no table.
            matches = matches or tags.queued_matches(
                self._control, call_filter.tags, call_filter.network, limit
            )
            self._matches = {match.run_id: match for match in matches}
            if not has_other_index or len(matches) <= limit:
                return self._rows_of([match.run_id for match in matches])

        # Queues are read before records, so that a run which starts meanwhile is not missed.
        queued = self._queued_rows()
        others = (run for run in self._stored_rows(statuses) if run.id not in self.queued.named)
        return _merged(queued, others)

    def _queued_rows(self) -> Iterator[RunRow]:
        needs_old_runs = not self._rows or self._call_filter.until
        messages = self._max_candidates if needs_old_runs else max(SEARCHED_MESSAGES, self._rows)
        self.queued.read(self._most_messages or messages)
        named = self.queued.named
        oldest_first = sorted(named, key=lambda run_id: (named[run_id].since or _LONG_AGO, run_id))
        return self._rows_of(oldest_first[::-1])

    def _stored_rows(self, statuses: set[RunStatus]) -> Iterator[RunRow]:
        if statuses:
            with suppress(StateDenied):  # an account that may only call
                return self._rows_of(self._by_status(statuses))
        return self._by_newest_calls()

    def _searched_statuses(self) -> set[RunStatus]:
        """Return statuses of which each matching run has a call; empty if there are none."""
        if self._run_filter.waits:
            return {
                status for kind in self._run_filter.waits for status in run_waits.STATUSES[kind]
            }
        statuses = set(self._run_filter.statuses)
        return set() if statuses & _UNINDEXED_STATUSES else statuses

    def _by_status(self, statuses: Iterable[RunStatus]) -> list[RunId]:
        search = self._control.store.traffic.run_search
        return search.candidates(set(statuses), self._call_filter, self._max_candidates + 1)

    def _by_newest_calls(self) -> Iterator[RunRow]:
        call_filter = self._call_filter
        unstarted: list[RunId] = []
        if not (call_filter.version or call_filter.tags):
            with suppress(StateDenied):  # an account that may only call
                search = self._control.store.traffic.run_search
                unstarted = search.unstarted(call_filter.network, self._rows or _NO_LIMIT)
        listed = set[str](unstarted)
        recorded = (
            run for run in self._recorded(call_filter, _SKIPPED_LONG_RUNS) if run.id not in listed
        )
        for run in _merged(self._rows_of(unstarted), recorded):
            if self._rows:  # only a page can get a run twice
                listed.add(run.id)
            yield run

    def _recorded(self, call_filter: CallFilter, jumps: int) -> Iterator[RunRow]:
        """Yield the runs of the newest calls.

        A few long runs may contain all `SEARCHED_CALLS`. The search then continues before the start
        of the longest run, up to `jumps` times.
        """
        control = self._control
        searched_calls = SEARCHED_CALLS if self._rows else 0
        longest = None
        for run in call_pages.runs(
            control, call_filter.network, far=searched_calls, having=call_filter
        ):
            longest = run if longest is None or run.calls > longest.calls else longest
            yield run

        if (
            not searched_calls
            or control.store.traffic.calls.count(structs.replace(call_filter, most=searched_calls))
            <= searched_calls
        ):
            return

        beside = () if self.is_cut else self._beside_long_runs()
        self.is_cut = True
        if jumps and longest and longest.began_at:
            earlier = self._recorded(
                structs.replace(call_filter, until=longest.began_at), jumps - 1
            )
            yield from _merged(beside, earlier)

    def _beside_long_runs(self) -> Iterator[RunRow]:
        """Yield the open runs and the last runs of each task, which long runs may hide."""
        call_filter = self._call_filter
        store = self._control.store
        if call_filter.version or call_filter.tags or call_filter.socket:
            return
        socket_keys = [
            (socket.network, socket.name) for socket in store.flows.sockets(call_filter.network)
        ]
        with suppress(StateDenied):  # an account that may only call
            latest = store.traffic.run_search.latest_of_sockets(socket_keys, self._rows)
            yield from _merged(self._rows_of(latest), self._rows_of(self._by_status(OPEN)))

    def _rows_of(self, run_ids: Sequence[RunId]) -> Iterator[RunRow]:
        """Yield the rows of runs in their order, without those that have ceased to exist."""
        for batch in _batches(run_ids, self._batch_size):
            rows = {row.id: row for row in self._control.store.traffic.calls.run_totals(batch)}
            if missing := [run_id for run_id in batch if run_id not in rows]:
                rows |= {row.id: row for row in self._unstarted_rows(missing)}
            yield from (rows[run_id] for run_id in batch if run_id in rows)

    def _unstarted_rows(self, run_ids: Sequence[RunId]) -> Iterator[RunRow]:
        queued = self.queued.named
        runs = {run_id: queued[run_id] for run_id in run_ids if run_id in queued}
        if others := [run_id for run_id in run_ids if run_id not in queued]:
            runs |= unstarted_runs.read(self._control, others, self._matches)
        for run_id, run in runs.items():
            self._unstarted_states[run_id] = run.state
            network, socket = self._waits.target(run.queue)
            yield RunRow(run_id, network, socket, 0, 0, 0, run.since, None)

    def _select(self, candidates: Sequence[RunRow]) -> list[ListedRun]:
        """Return the candidates that match, with their states."""
        run_filter = self._run_filter
        rows = [row for row in candidates if self._has_matching_start(row)]

        states = {RunId(row.id): self._unstarted_states.pop(row.id, None) for row in candidates}
        states |= self._control.store.traffic.runs.states(row.id for row in rows)
        rows = [row.with_state(states[RunId(row.id)]) for row in rows]
        rows = [row for row in rows if not run_filter.statuses or row.status in run_filter.statuses]

        waits = self._waits.of_runs([state for row in rows if (state := states[RunId(row.id)])])
        now = self._control.clock.now()
        runs = [
            ListedRun(
                **structs.asdict(row.lasting_until(now)),
                task=self._waits.task(row.network, row.socket),
                ended=state.ended if (state := states[RunId(row.id)]) else 0,
                unrecorded=state.unrecorded if state else 0,
                waiting=waits.get(RunId(row.id), ()),
                running_at=self._waits.running_tasks(state)
                if state and row.status is RunStatus.RUNNING
                else (),
                only_running=_only_running(state)
                if state and row.status is RunStatus.RUNNING
                else "",
            )
            for row in rows
        ]

        if not run_filter.waits:
            return runs
        return [run for run in runs if any(wait.kind in run_filter.waits for wait in run.waiting)]

    def _has_matching_start(self, run: RunRow) -> bool:
        call_filter = self._call_filter
        began_at = run.began_at
        if not self._run_filter.includes_start(began_at):
            return False
        if not call_filter.socket:
            return True
        queue = queue_of(run.network, run.socket)
        selected = queue_of(call_filter.network or run.network, SocketName(call_filter.socket))
        return selected in (queue, self._history.present(queue, began_at))


def _only_running(state: RunState) -> str:
    """Return the running call of a run, unless it has none or several."""
    running = [calls for calls in state.waits if calls.status is RunStatus.RUNNING]
    return running[0].call if state.count(RunStatus.RUNNING) == 1 else ""


def _with_details(control: Control, runs: Sequence[ListedRun]) -> list[ListedRun]:
    """Return runs with their tags, parts, approvals, latest failures and replays."""
    run_ids = [run.id for run in runs]
    run_tags = tags.of_runs(control, run_ids)
    due = due_labels.labels(control, run_ids)
    parts = run_summaries.parts_of_runs(
        control, [run.id for run in runs if run.calls + run.open > 1]
    )
    replayed = earlier_replays.of_ids(
        control, (run.id for run in runs if run.status is not RunStatus.DONE)
    )

    approvals: Mapping[RunId, Sequence[CallId]] = {}
    failures: dict[str, Call] = {}
    reported: dict[str, object] = {}
    with suppress(StateDenied):  # an account that may only call
        search = control.store.traffic.run_search
        # An undecided approval would outrank the status `QUEUED`.
        waiting = [run.id for run in runs if run.waiting and run.status is not RunStatus.QUEUED]
        approvals = search.undecided(waiting, MOST_APPROVALS)
        failed = search.latest_failures([run.id for run in runs if run.failed])
        calls = control.store.traffic.calls.find(failed)
        failures = {call.run_id: call for call in failed_calls.not_retried(control, calls)}
        running = (run for run in runs if run.only_running)
        reported = {
            run.id: events.latest_data(control, run.only_running, is_masked=True) for run in running
        }

    return [
        structs.replace(
            run,
            due=due.get(run.id),
            tags=tuple(run_tags.get(run.id, ())),
            parts=parts.get(run.id, {}),
            approvals=tuple(approvals.get(RunId(run.id), ())),
            failure=failures.get(run.id),
            reported=reported.get(run.id),
            replayed_as=tuple(replayed.get(run.id, ())),
        )
        for run in runs
    ]
