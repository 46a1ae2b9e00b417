"""Deletes the stored values that nothing refers to.

A search reads all payloads of the database, then all queues, then the database again, in the order
in which messages move. Workers and senders report the values that they hold every two seconds. A
value is unused when searches have missed it for a while, and nobody has reported it meanwhile. It
then expires. If this host cannot change its store, as a scheduler without the keys for secrets,
workers delete its content.
"""

from collections.abc import Iterator, Sequence
from contextlib import contextmanager, suppress
from datetime import datetime, timedelta
from functools import cache, partial

from flowctl.base.system.polling import poll
from flowctl.errors import BrokerUnavailable, FlowError
from flowctl.model.calls.messages import Outgoing
from flowctl.model.cluster.access import DAEMONS, Right
from flowctl.model.cluster.stored_values import DATABASE, StoredValue
from flowctl.portable.formats.references import ids_in
from flowctl.services.control import Control
from flowctl.services.values.stores import ValueStore, open_value_store
from flowctl.services.values.transfers import RENEWAL, delete_expired
lazy from flowctl.services.queues import queues

LEAST_AGE = 2.5 * RENEWAL
"""Seconds between the two searches that precede a deletion at least."""


def _find_unused(control: Control) -> tuple[list[StoredValue], list[StoredValue]]:
    """Return the values that a search misses, and those that it finds.

    Queues are read only if needed.
    """
    values = control.store.values
    expired = {value.id for value in values.expired()}
    stored = [value for value in values.list_values() if value.id not in expired]
    missing = {value.id for value in stored} - values.referenced() if stored else set()

    def take(copies: list[Outgoing]) -> None:
        missing.difference_update(*(ids_in(copy.message.body) for copy in copies))

    if missing:
        control.broker.export(queues.every_queue(control), take)
    if missing:
        missing -= values.referenced()
    unused = [value for value in stored if value.id in missing]
    return unused, [value for value in stored if value.id not in missing]


def count_unused(control: Control) -> int:
    """Return how many values are unused now.

    Accounts that cannot search get the number of the last search.
    """
    if _may_search(control):
        with suppress(BrokerUnavailable):
            return len(_find_unused(control)[0]) + len(control.store.values.expired())
    return sum(bool(value.unused_since) for value in control.store.values.list_values())


def _may_search(control: Control) -> bool:
    """Return whether all references can be read: a backup holds the messages that it reads."""
    values = control.store.values
    if not values.usage() or control.limits() or values.is_backup_running():
        return False
    account = control.store.accounts.cached
    if (
        account
        and account.role not in DAEMONS
        and (account.hides_payloads or not account.may(Right.ADMINISTER, ""))
    ):
        return False
    return not getattr(control.broker, "is_requested", False)


def collect(control: Control, before: datetime) -> int:
    """Delete the values that have been unused since a time, and return their number."""
    if not _may_search(control):
        return 0
    before = min(before, control.clock.now() - timedelta(seconds=LEAST_AGE))
    marks = [value.unused_since for value in _search(control)]
    if not any(mark and mark <= before for mark in marks):
        return delete_expired(control)
    # Workers report the messages that they received during the search; other readers return theirs.
    _pause(control)
    control.store.values.expire([value.id for value in _search(control)], before)
    return delete_expired(control)


def collect_now(control: Control) -> int:
    """Delete all values that are unused now, and return their number.

    This takes some seconds if there are any.
    """
    if not _may_search(control):
        return 0
    if not _search(control):
        return delete_expired(control)
    _pause(control)
    return collect(control, control.clock.now())


@contextmanager
def deleting_released(control: Control) -> Iterator[None]:
    """Delete the values whose last references the `with` block deletes; that takes some seconds.

    If this account cannot search all references, the scheduler deletes the values later.
    """
    values = control.store.values
    used_before = values.referenced() if _may_search(control) else set()
    yield
    released = used_before and used_before - values.referenced()
    if not released:
        return
    with suppress(BrokerUnavailable):
        # As in `collect`: workers report the values that they hold between the searches.
        _search(control)
        first_search = control.clock.now()
        _pause(control)
        unused = [value.id for value in _search(control) if value.id in released]
        values.expire(unused, first_search)
        delete_expired(control)


def contents_outside(control: Control) -> list[tuple[ValueStore, StoredValue]]:
    """Return the values in other stores than the database.

    They are for `delete_contents`, after their rows are gone.
    """
    # The schema is not that of this program, so the table of values may be unreadable.
    if len(set(control.store.schema())) > 1:
        return []
    contents = []
    opened = cache(partial(open_value_store, control))
    for value in control.store.values.list_values():
        if value.store != DATABASE:
            with suppress(FlowError, OSError):
                contents.append((opened(value.store), value))
    return contents


def delete_contents(contents: Sequence[tuple[ValueStore, StoredValue]]) -> None:
    """Delete values from their stores, as far as these can be reached."""
    unusable: set[str] = set()
    for store, value in contents:
        try:
            if value.store not in unusable:
                store.delete(value)
        except OSError:
            unusable.add(value.store)


def _search(control: Control) -> list[StoredValue]:
    """Record which values are used and which are not; return the unused ones."""
    unused, used = _find_unused(control)
    if found_again := [value.id for value in used if value.unused_since]:
        control.store.values.mark_used(found_again)
    if new := [value.id for value in unused if not value.unused_since]:
        control.store.values.mark_unused(new, control.clock.now())
    return unused


def _pause(control: Control) -> None:
    """Wait for `LEAST_AGE` seconds."""
    for _ in poll(LEAST_AGE, attempts=2, clock=control.clock):
        pass
