"""Chooses the store of large values for the whole cluster."""

from __future__ import annotations

import tempfile
from pathlib import Path

from msgspec import structs

from flowctl.config.paths import expand
from flowctl.errors import InvalidInput, Unavailable
from flowctl.model.cluster.stored_values import (
    DATABASE,
    DEFAULT,
    StoredValue,
    StoreSetting,
    StoreUsage,
)
from flowctl.model.networks.secret import Secret
from flowctl.portable.references import new_value_id
from flowctl.services import change_log
from flowctl.services.access import secret_values
from flowctl.services.control import Control
from flowctl.services.values import buckets, stores


def usage(control: Control) -> list[StoreUsage]:
    """Return the current store, and the earlier ones that still have values."""
    current = stores.current_store(control)
    found = {current: StoreUsage(store=current, values=0, size=0)}
    found |= {item.store: item for item in control.store.values.usage()}
    return [
        structs.replace(item, store=stores.place_of(control, url), is_current=url == current)
        for url, item in found.items()
    ]


def set_store(control: Control, url: str) -> str:
    """Check that a store works, and let it get all new values, and return its place; earlier values stay.

    Raises:
        InvalidInput: the address is invalid, or credentials are missing.
        Unavailable: it cannot be written or read; nothing was changed.
    """
    control.may_write()
    credentials = None
    if url.startswith("s3://"):
        credentials = _prepare_bucket(control, url)
    elif url not in (DEFAULT, DATABASE):
        url = _prepare_directory(control, url)
    setting = StoreSetting(url=url, credentials=credentials, set_at=control.clock.now())
    control.store.values.configure(setting)
    change_log.note(
        control, "update", f"flowctl store set {url}", (), f"values are stored in {url}"
    )
    return stores.place_of(control, stores.resolve(control, url))


def _prepare_bucket(control: Control, url: str) -> Secret:
    buckets.parse(url)
    if not (credentials := buckets.credentials_here()):
        raise InvalidInput(
            "a bucket needs credentials",
            remedy=f"set {' and '.join(buckets.VARIABLES)} for this command; they are stored as a secret",
        )
    _try(control, url, buckets.Bucket(url, credentials))
    return secret_values.encrypt(control, "cluster", "value-store", credentials)


def _prepare_directory(control: Control, name: str) -> str:
    if not name.startswith(("/", "~", ".")):
        raise InvalidInput(
            f'invalid store "{name.partition("://")[0]}"',
            remedy=f"use the path of a directory, s3://BUCKET/PREFIX, {DATABASE} or {DEFAULT}",
        )
    folder = expand(name).absolute()
    with stores.store_errors(control, str(folder)):
        folder.mkdir(mode=0o770, exist_ok=True)
        (folder / stores.SIGN).touch()
    _try(control, str(folder), stores.Directory(folder))
    return str(folder)


def _try(control: Control, url: str, store: stores.ValueStore) -> None:
    """Write, read and delete a value."""
    value = StoredValue(id=new_value_id(), store=url, size=0)
    with stores.store_errors(control, url), tempfile.NamedTemporaryFile(buffering=0) as file:
        file.write(value.id.encode())
        store.put(value.id, Path(file.name), may_link=False)
        read = b"".join(store.chunks(value.id))
        store.delete(value)
    if read != value.id.encode():
        raise Unavailable(f"the value store {url} does not return what was written")
