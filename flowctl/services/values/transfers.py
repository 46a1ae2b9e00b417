"""Moves files into and out of the store, and keeps the values of a process from being collected."""

import errno
import logging
import threading
from collections.abc import Callable, Collection, Iterator
from contextlib import contextmanager, suppress
from pathlib import Path

from flowctl.base.failpoints import reach
from flowctl.base.text.approval_links import hide_links_in_chunks
from flowctl.base.text.formatting import size
from flowctl.errors import FlowError, NotFound, Unavailable
from flowctl.model.cluster.stored_values import DATABASE, StoredValue
from flowctl.services.control import Control
from flowctl.services.values.stores import open_value_store, store_errors, store_label

log = logging.getLogger(__name__)

RENEWAL = 2.0
"""Seconds between two reports of the values that a process holds."""


def put(control: Control, url: str, network: str, path: Path, *, may_link: bool = True) -> None:
    """Store a file whose name begins with the ID of its value, unless that value exists.

    Raises:
        Unavailable: the store is full or unreachable; nothing of the value stays in it.
        Misconfigured: this host cannot use the store.
    """
    values = control.store.values
    value = StoredValue(id=path.stem, store=url, size=path.stat().st_size)
    if (known := values.find([value.id]).get(value.id)) and known.is_complete:
        return

    with store_errors(control, url):
        store = open_value_store(control, url)
        # Record it first, so that the parts of an interrupted write are collected.
        values.begin(value, network)

        try:
            store.put(value.id, path, may_link=may_link)
            reach("value.written")
            if not values.complete(value):
                raise Unavailable("a part of a value was removed while it was written")
        except BaseException:
            with suppress(OSError, FlowError):  # else it is collected later
                if not any(stored.is_complete for stored in values.find([value.id]).values()):
                    store.delete(value)
                    values.discard(value.id)
            raise


def find(control: Control, value_id: str) -> StoredValue:
    """Return a stored value.

    Raises:
        NotFound: it does not exist, or the account may not read it.
    """
    value = control.store.values.find([value_id]).get(value_id)
    if value is None or not value.is_complete:
        raise _missing(value_id, "is not stored in this cluster, or was collected")
    return value


def get(control: Control, value_id: str, path: Path, *, may_link: bool = True) -> None:
    """Write a value to a file.

    Raises:
        NotFound: it does not exist, or its content is missing or incomplete.
        Unavailable: the store is unreachable.
        Misconfigured: this host cannot use the store.
    """
    value = find(control, value_id)
    path.unlink(missing_ok=True)
    if _hides_links(control, value):
        with path.open("wb") as file:
            file.writelines(chunks(control, value))
        return
    with _reading(control, value):
        open_value_store(control, value.store).get(value_id, path, may_link=may_link)
    _check_size(control, value, path.stat().st_size)


def chunks(control: Control, value: StoredValue) -> Iterator[bytes]:
    """Yield the content of a value; the errors are those of `get`."""
    content = _stored_chunks(control, value)
    yield from hide_links_in_chunks(content) if _hides_links(control, value) else content


def _hides_links(control: Control, value: StoredValue) -> bool:
    """Return whether the account may not read the links of approvals.

    In the database, the server masks them.
    """
    account = control.store.accounts.cached if value.store != DATABASE else None
    return account is not None and not account.reads_messages


def _stored_chunks(control: Control, value: StoredValue) -> Iterator[bytes]:
    length = 0
    with _reading(control, value):
        for chunk in open_value_store(control, value.store).chunks(value.id):
            length += len(chunk)
            yield chunk
    _check_size(control, value, length)


def chunks_for_dump(control: Control, value: StoredValue) -> Iterator[bytes]:
    """Yield what exists of a value.

    A value that was collected meanwhile, or is lost, must not prevent backups.
    """
    try:
        yield from chunks(control, value)
    except NotFound as error:
        if not value.unused_since:
            log.warning("%s", error.message)


@contextmanager
def _reading(control: Control, value: StoredValue) -> Iterator[None]:
    with store_errors(control, value.store):
        try:
            yield
        except FileNotFoundError as error:
            raise _missing(
                value.id, f"is missing in {store_label(control, value.store)}"
            ) from error
        except OSError as error:
            if error.errno not in (errno.ENOSPC, errno.EDQUOT):
                raise
            raise Unavailable(
                f"this host has no space for a value of {size(value.size)}"
            ) from error


def _check_size(control: Control, value: StoredValue, length: int) -> None:
    if length != value.size:
        location = store_label(control, value.store)
        raise _missing(value.id, f"has {length:,} of its {value.size:,} bytes in {location}")


def _missing(value_id: str, reason: str) -> NotFound:
    return NotFound("value", value_id, message=f"the large value {value_id} {reason}")


def delete_expired(control: Control) -> int:
    """Delete the expired values in the stores that this host can change; return their number."""
    deleted = 0
    unusable = set[str]()

    for value in control.store.values.expired():
        if value.store in unusable:
            continue
        try:
            with store_errors(control, value.store):
                open_value_store(control, value.store).delete(value)
        except FlowError as error:
            unusable.add(value.store)
            log.info("unused values are left to other hosts: %s", error.message)
        else:
            control.store.values.discard(value.id)
            deleted += 1

    return deleted


@contextmanager
def renewing(control: Control, held: Callable[[], Collection[str]]) -> Iterator[None]:
    """Report in a thread that the values with the IDs from `held` are in use.

    No collection could see that by itself.
    """
    ended = threading.Event()

    def renew() -> None:
        while not ended.wait(RENEWAL):
            if ids := held():
                with suppress(FlowError):  # no collection runs without the database either
                    control.store.values.mark_used(ids)

    threading.Thread(target=renew, name="values", daemon=True).start()
    try:
        yield
    finally:
        ended.set()
