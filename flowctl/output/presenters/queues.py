"""Listings and details of queues."""

from collections.abc import Iterator, Sequence
from contextlib import suppress
from functools import partial

from msgspec.structs import replace

from flowctl.errors import Denied
from flowctl.model.addresses import QueueName
from flowctl.model.calls.messages import Message
from flowctl.model.summaries import QueueRow, urgency
from flowctl.output.presenters.selection import Page, Selection
from flowctl.output.render.basics.searches import RowFilter, search_objects
from flowctl.output.render.basics.table import Sheet, Table, bounded_table, builtin, tables
from flowctl.output.render.cluster.health import with_findings
from flowctl.output.render.networks import flow_tables as flow_views
from flowctl.services.control import Control
lazy from flowctl.output.render.calls import backlog_tags as tag_views
lazy from flowctl.output.render.calls import call_tables as traffic_views
lazy from flowctl.services.queues import (
    backlog_tags,
    hidden_messages,
    left_queues,
    queues,
    trash,
)
lazy from flowctl.services.waits import blocked_messages


def _queues(control: Control, which: Selection) -> Table:
    rows = blocked_messages.explain_queues(
        control, queues.list_queues(control, which.network), which.network
    )
    if which.is_for_people:
        rows = sorted((row for row in rows if not row.is_empty_dead_queue), key=urgency)
    trashed = trash.list_trash(control, which.network) if which.trash else []
    return flow_views.queues([*rows, *trashed], control.clock.now())


def message_table(
    control: Control,
    queue: QueueName,
    rows: int,
    matching: RowFilter | None = None,
    skipped: int = 0,
) -> Table:
    """Return the table of `read_messages`."""
    return read_messages(control, queue, rows, matching, skipped)[1]


def read_messages(
    control: Control, queue: QueueName, rows: int, matching: RowFilter | None, skipped: int
) -> tuple[list[Message], Table]:
    """Return the oldest messages of a queue that match, after the first `skipped`."""
    view = partial(traffic_views.messages, now=control.clock.now())
    if matching:
        selected = range(skipped, skipped + rows)
        pages = _all_messages(control, queue)
        return search_objects(pages, partial(view, is_page=True), matching, selected, "oldest")

    oldest = queues.oldest(control, queue, rows, skipped)
    return oldest.rows, bounded_table(oldest, view)


def message_pages(control: Control, queue: QueueName) -> Iterator[Table]:
    """Yield all messages of a queue, a table for each page."""
    return tables(
        _all_messages(control, queue),
        lambda page: traffic_views.messages(page, control.clock.now(), is_page=True),
    )


def _all_messages(control: Control, queue: QueueName) -> Iterator[Sequence[Message]]:
    return (hidden_messages.shown(control, queue, page) for page in queues.browse(control, queue))


def _queue(control: Control, name: str, *, with_messages: bool = True) -> Sheet:
    now = control.clock.now()
    full = queues.find(control, name)
    rows = [listed for listed in queues.list_queues(control) if listed.name == full]
    (row,) = blocked_messages.explain_queues(
        control, rows or [QueueRow(full, "", left_queues.LEFT, full)]
    )

    tags = backlog_tags.count(control, row)
    by_tag = [(tag_views.TITLE, tag_views.table(tags, now))] if tags.tags else []

    oldest: tuple[tuple[str, Table], ...] = ()
    with suppress(Denied):  # everyone may see the length of a queue
        if row.total and with_messages:
            first = queues.oldest(control, full, 10).referring_to(f"flowctl queue peek {full}")
            view = partial(traffic_views.messages, now=now)
            oldest = (("Oldest messages", bounded_table(first, view)),)

    sheet = flow_views.row_sheet("queue", full, flow_views.QUEUES, row, now, *by_tag, *oldest)
    sheet = replace(sheet, document=sheet.document | {"backlog": builtin(tags)})
    return with_findings(sheet, filter(None, [blocked_messages.finding(row)]))


PAGES = {
    "queue": Page(_queues, _queue, polled_sheet=partial(_queue, with_messages=False)),
}
"""Read by `kinds.py`, which imports this module by its name."""
