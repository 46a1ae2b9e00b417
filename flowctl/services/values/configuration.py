"""Chooses the store of large values for the whole cluster."""

import tempfile
from pathlib import Path
from typing import NamedTuple

from msgspec import structs

from flowctl.base.config.paths import expand
from flowctl.errors import InvalidInput, Unavailable
from flowctl.model.cluster.stored_values import (
    DATABASE,
    DEFAULT,
    StoredValue,
    StoreSetting,
    StoreUsage,
)
from flowctl.model.networks.secret import Secret
from flowctl.portable.formats.references import new_value_id
from flowctl.services.control import Control
lazy from flowctl.services import change_log
lazy from flowctl.services.access import secret_values
lazy from flowctl.services.values import bucket_clients, buckets, stores


class ChosenStore(NamedTuple):
    """The store of new values."""

    place: str
    needs_host_credentials: bool
    """Whether it is a bucket without stored credentials."""


def usage(control: Control) -> list[StoreUsage]:
    """Return the current store, and the earlier ones that still have values."""
    current = stores.current_store(control)
    by_store = {current: StoreUsage(store=current, values=0, size=0)}
    by_store |= {row.store: row for row in control.store.values.usage()}
    return [
        structs.replace(row, store=stores.store_label(control, url), is_current=url == current)
        for url, row in by_store.items()
    ]


def set_store(control: Control, url: str) -> ChosenStore:
    """Check that a store works, and let it get all new values; earlier values stay.

    Raises:
        InvalidInput: the address is invalid, or credentials are missing.
        Misconfigured: the settings of AWS on this host are invalid, or their credentials are
            refused.
        Unavailable: it cannot be written or read; nothing was changed.
    """
    control.may_write()
    credentials = None
    is_bucket = url.startswith("s3://")
    if is_bucket:
        url = _bucket_url(control, url)
        credentials = _prepare_bucket(control, url)
    elif url not in (DEFAULT, DATABASE):
        url = _prepare_directory(control, url)

    setting = StoreSetting(url=url, credentials=credentials, set_at=control.clock.now())
    control.store.values.configure(setting)
    change_log.note(
        control, "update", f"flowctl store set {url}", (), f"values are stored in {url}"
    )

    location = stores.store_label(control, stores.resolve(control, url))
    return ChosenStore(location, needs_host_credentials=is_bucket and credentials is None)


def _bucket_url(control: Control, url: str) -> str:
    """Return a URL with the endpoint and the region that are configured here.

    Other hosts may lack them.
    """
    added = bucket_clients.configured_options(url, buckets.parse(url)[2])
    is_known = any(setting.url == url for setting in control.store.values.settings())
    if not added or (is_known and "endpoint" not in added):  # new credentials for its values
        return url
    return buckets.with_options(url, added)


def _prepare_bucket(control: Control, url: str) -> Secret | None:
    """Test a bucket, and return the credentials to store; temporary ones would expire."""
    credentials = bucket_clients.lasting_credentials()
    if (bucket := buckets.new_bucket(url, credentials)) is None:
        raise InvalidInput(
            "a bucket needs credentials",
            remedy=f"set {' and '.join(bucket_clients.VARIABLES)} to store them as a secret, "
            "or use a profile or role of AWS",
        )
    _test_store(control, url, bucket)
    if not credentials:
        return None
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
    _test_store(control, str(folder), stores.Directory(folder))
    return str(folder)


def _test_store(control: Control, url: str, store: stores.ValueStore) -> None:
    """Write, read and delete a value."""
    value = StoredValue(id=new_value_id(), store=url, size=0)
    with stores.store_errors(control, url), tempfile.TemporaryDirectory() as folder:
        file = Path(folder, value.id)
        file.write_bytes(value.id.encode())

        store.put(value.id, file, may_link=False)
        read = b"".join(store.chunks(value.id))
        store.delete(value)
    if read != value.id.encode():
        raise Unavailable(f"the value store {url} does not return what was written")
