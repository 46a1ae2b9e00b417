"""Listings and details of calls and events, and the details of runs."""

from collections.abc import Callable, Iterator, Sequence
from datetime import datetime

from msgspec.structs import replace

from flowctl.base.text.approval_links import hide_links_in_body
from flowctl.base.text.formatting import first_of, plural
from flowctl.errors import NotFound
from flowctl.model.calls.call_queries import CallFilter
from flowctl.model.calls.calls import Call, Event
from flowctl.model.calls.runs import RunStatus
from flowctl.model.calls.tags import cuts_of_tags
from flowctl.model.calls.values import Value
from flowctl.model.cuts import MOST_COUNTED, Cut, End, at_limit
from flowctl.model.states import TERMINAL, CallStatus
from flowctl.output.presenters.selection import Page, Selection
from flowctl.output.render.basics.searches import RowFilter, reverse, search
from flowctl.output.render.basics.table import (
    Sheet,
    Table,
    bounded_table,
    builtin,
    page_footer,
    tables,
)
from flowctl.output.render.calls import call_tables as traffic_views
from flowctl.output.render.calls.traces import separate_runs_text, trace_document
from flowctl.output.render.networks import flow_tables as flow_views
from flowctl.services.control import Control
from flowctl.services.object_names import scope
lazy from flowctl.services.calls import calls, due_labels, queued, run_states, run_summaries
lazy from flowctl.services.records import call_pages, events, input_search, separate_runs
lazy from flowctl.services.repairs import earlier_replays
lazy from flowctl.services.waits import waits

_EVENTS = 100
"""The least number of listed events."""
_CALLS_OF_RUN = 15
"""The most calls in the details of a run, so that its summary stays on the screen."""


def _list_calls(control: Control, selection: Selection) -> Table:
    first = max(0, selection.page - 1) * selection.rows
    call_filter = _limit_filter(
        selection.calls, scope(control, selection.network), selection.rows, first
    )
    call_filter, searched, cuts = _with_input_matches(control, call_filter)
    page, total = calls.page(control, call_filter)
    footer = page_footer(selection.page, selection.rows, total)
    if page and len(page) < total:
        cuts = (at_limit(len(page), _end(call_filter), total)._replace(note=footer), *cuts)
        footer = ""

    results = call_pages.small_results(control, page) if selection.results else None
    table = traffic_views.calls(
        page,
        control.clock.now(),
        results=results,
        footer="\n".join(filter(None, [footer, searched])),
        total=total,
    )
    return replace(table, cuts=cuts)


def _end(call_filter: CallFilter) -> End:
    if call_filter.sort:
        return "first"
    return "oldest" if call_filter.ascending else "newest"


def _search_calls(control: Control, selection: Selection, matching: RowFilter) -> Table:
    pages = _all_calls(control, selection, with_results=selection.results)
    skipped = (selection.page - 1) * selection.rows
    return search(pages, matching, selection.rows, _end(selection.calls), skipped)


def _with_input_matches(
    control: Control, call_filter: CallFilter
) -> tuple[CallFilter, str, tuple[Cut, ...]]:
    """Return the filter of the matches, with the note of a complete search or with its cut."""
    if not call_filter.input_text:
        return call_filter, "", ()

    matches, note, is_complete = input_search.resolve(control, call_filter)
    return (matches, note, ()) if is_complete else (matches, "", (Cut(note),))


def _limit_filter(call_filter: CallFilter, network: str, limit: int, offset: int) -> CallFilter:
    return replace(
        call_filter,
        network=call_filter.network or network,
        limit=limit,
        offset=offset,
        most=MOST_COUNTED,
    )


def _describe_call(control: Control, name: str) -> Sheet:
    located = queued.find(control, name)
    records = queued.records(control, located.call)
    if located.given:  # from the message of a queued call
        given = Value(hide_links_in_body(located.given.body), located.given.content_type)
        records = replace(records, given=given)
    return traffic_views.call_sheet(records, control.clock.now(), waits=located.waits)


def describe_run(control: Control, name: str) -> Sheet:
    """Return everything about one run."""
    now = control.clock.now()
    run_calls = queued.run(control, name)
    state = run_states.of_call(control, run_calls[0])
    row = traffic_views.summarize_run(run_calls).with_state(state).lasting_until(now)
    row = replace(row, running=state.count(RunStatus.RUNNING))
    tagged = due_labels.tags_of(control, row.id)
    reasons = first_of(traffic_views.omissions(run_calls))

    properties = flow_views.properties(traffic_views.RUNS, row, now)
    parts = run_summaries.parts(control, row.id)
    if parts:
        properties = (*properties, ("parts", run_summaries.describe_parts(parts)))

    replayed = earlier_replays.of_ids(control, [row.id]).get(row.id, [])
    if replayed:
        properties = (*properties, ("replayed as", first_of([id_[:12] for id_ in replayed])))

    separate = separate_runs.started_by(control, run_calls)
    if separate.count:
        started = separate_runs_text(separate).removeprefix("started ")
        properties = (*properties, ("started", started))

    cuts = calls.cuts_of_trace(control, run_calls)
    properties += tuple(("joins", cut.note) for cut in cuts)

    document = trace_document(
        run_calls,
        waits=waits.explain(control, run_calls),
        tags=tagged,
        state=state,
        separate=separate,
    )
    return Sheet(
        kind="run",
        name=row.id,
        properties=tuple((key, reasons if key == "partial" else text) for key, text in properties)
        + traffic_views.tags_property(tagged),
        document=document | {"parts": builtin(parts), "replayed_as": replayed},
        tables=(("Calls", traffic_views.calls(_most_telling(run_calls), now)),),
        texts=_omitted_calls(row.id, len(run_calls) - _CALLS_OF_RUN),
        cuts=cuts + cuts_of_tags([tagged]),
    )


def _most_telling(run_calls: Sequence[Call]) -> list[Call]:
    """Return up to `_CALLS_OF_RUN` calls in their order; failed and running ones are preferred."""
    ranks = {CallStatus.FAILED: 0, CallStatus.RETRYING: 1, CallStatus.RUNNING: 1}

    def rank(call: Call) -> int:
        return ranks.get(call.status, 3 if call.status in TERMINAL else 2)

    chosen = {call.id for call in sorted(run_calls, key=rank)[:_CALLS_OF_RUN]}
    return [call for call in run_calls if call.id in chosen]


def _omitted_calls(run_id: str, count: int) -> tuple[tuple[str, str], ...]:
    text = f"{plural(count, 'more call')}: flowctl trace {run_id[:12]}"
    return (("Not listed", text),) if count > 0 else ()


def _list_events(control: Control, selection: Selection) -> Table:
    query = events.EventQuery(network=selection.network)
    return event_table(control, query, max(selection.rows, _EVENTS), selection.matching)


def event_table(
    control: Control,
    query: events.EventQuery,
    rows: int,
    matching: RowFilter | None = None,
    render: Callable[[Sequence[Event], datetime], Table] = traffic_views.events,
) -> Table:
    """Return the newest events that match, oldest of them first."""

    def view(page: Sequence[Event]) -> Table:
        return render(page, control.clock.now())

    if matching:
        return reverse(search(tables(events.newest_pages(control, query), view), matching, rows))
    return bounded_table(events.listed(control, query, rows), view)


def _search_events(control: Control, selection: Selection, matching: RowFilter) -> Table:
    return _list_events(control, replace(selection, matching=matching))


def _describe_event(control: Control, name: str) -> Sheet:
    number = int(name) if name.isdigit() else 0
    matches = events.after(control, events.EventQuery(), number - 1, 1)
    if not number or not matches or matches[0].id != number:
        raise NotFound("event", name, remedy="flowctl events")
    now = control.clock.now()
    return flow_views.row_sheet("event", name, traffic_views.EVENTS, matches[0], now)


def _all_calls(
    control: Control, selection: Selection, *, with_results: bool = True
) -> Iterator[Table]:
    call_filter = selection.calls
    call_filter = replace(
        call_filter, network=call_filter.network or scope(control, selection.network)
    )
    calls.refuse_slow(call_filter)
    call_filter, searched, cuts = _with_input_matches(control, call_filter)

    def view(page: Sequence[Call]) -> Table:
        results = call_pages.small_results(control, page) if with_results else None
        table = traffic_views.calls(page, control.clock.now(), results=results, footer=searched)
        return replace(table, cuts=cuts)

    return tables(call_pages.pages(control, call_filter), view)


def _all_events(control: Control, selection: Selection) -> Iterator[Table]:
    pages = events.pages(control, events.EventQuery(network=selection.network))
    return tables(pages, lambda page: traffic_views.events(page, control.clock.now()))


PAGES = {
    "call": Page(_list_calls, _describe_call, _all_calls, _search_calls),
    "event": Page(_list_events, _describe_event, _all_events, _search_events),
}
"""Read by `kinds.py`, which imports this module by its name."""
