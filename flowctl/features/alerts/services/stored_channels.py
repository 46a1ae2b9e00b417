"""Set, list and delete the channels that are stored in the cluster, for all its schedulers.

The URL of a channel is encrypted like the value of a secret.
"""

import re
from collections.abc import Callable

from msgspec import structs

from flowctl.base.config.adaptor_urls import redact_url
from flowctl.errors import InvalidInput, NotFound
from flowctl.model.cluster.alerts import (
    CHANNEL_NETWORK,
    StoredChannel,
    channel_secret_name,
)
from flowctl.model.cluster.journal import Entry
from flowctl.recipe.syntax.scalars import NAME
from flowctl.services.control import Control
lazy from flowctl.features.alerts.services import channel_sources
lazy from flowctl.services import change_log
lazy from flowctl.services.access import secret_values

LONGEST_URL = 8192
"""Characters; web servers accept no longer ones."""
FORMS = (
    "smtp://USER:PASSWORD@HOST:587?to=ADDRESS, slack+https://HOST/PATH, "
    "socket:NETWORK/PROCESSOR.SOCKET or watchdog+https://HOST/PATH"
)


def list_channels(control: Control) -> list[StoredChannel]:
    """Return the stored channels, by name.

    Raises:
        Denied: the user is limited to networks; a channel names recipients and other networks.
    """
    control.may_read_all_networks()
    return list(control.store.alerts.channels())


def find(control: Control, name: str) -> StoredChannel:
    """Return a stored channel.

    Raises:
        NotFound: it does not exist.
    """
    for channel in list_channels(control):
        if channel.name == name:
            return channel
    raise NotFound("channel", name, remedy="flowctl alerts channels")


def check_name(name: str) -> None:
    """Raise `InvalidInput` unless a channel can have this name."""
    if not re.fullmatch(NAME, name):
        # Not repeated in the message: it may be the URL, with a password.
        raise InvalidInput(
            "invalid name of a channel",
            remedy="use letters, digits, - and _; the URL is read from a prompt or from stdin",
        )


def set_channel(control: Control, name: str, url: str) -> StoredChannel:
    """Add a channel or replace its URL; the schedulers use it without a restart.

    Raises:
        InvalidInput: the name or the URL is invalid.
        Refused: another channel has the same receiver and alerts, or the cluster has no key yet.
    """
    control.may_write()
    check_name(name)
    url = url.strip()
    identity = _identity_of(control, url)

    secret = secret_values.encrypt(control, CHANNEL_NETWORK, channel_secret_name(name), url)
    channel = StoredChannel(
        name=name,
        address=_address_of(url),
        identity=identity,
        key_id=secret.key_id,
        encrypted=secret.encrypted,
        updated_by=secret.updated_by,
        updated_at=secret.updated_at,
    )

    result = f"channel {name} set to {channel.address}"
    _record(control, "update", name, result, lambda: control.store.alerts.save_channel(channel))
    return channel


def delete(control: Control, name: str) -> None:
    """Delete a channel.

    Raises:
        NotFound: it does not exist.
    """
    control.may_write()
    check_name(name)
    result = f"channel {name} deleted"
    _record(control, "delete", name, result, lambda: control.store.alerts.delete_channel(name))


def _identity_of(control: Control, url: str) -> str:
    if len(url) > LONGEST_URL:
        raise InvalidInput(f"the URL has {len(url):,} characters; the limit is {LONGEST_URL:,}")
    if len(url.split()) != 1:
        raise InvalidInput("expected one URL without spaces", remedy=f"use {FORMS}")
    if channel_sources.adaptor_name(url) not in channel_sources.FOR_ALERTS:
        raise InvalidInput("unknown kind of channel", remedy=f"use {FORMS}")
    source = channel_sources.open_source(control, url, redact_url(url))
    if source.channel is None:
        raise InvalidInput(f"invalid channel: {source.fault}")
    return source.channel.identity


def _address_of(url: str) -> str:
    """Return a valid URL without its secrets, but with its recipients and options."""
    before, _, options = url.partition("#")
    # The query of a webhook may be a token.
    query = "" if "+http" in url.partition(":")[0].lower() else before.partition("?")[2]
    return redact_url(url) + (query and f"?{query}") + (options and f"#{options}")


def _record(control: Control, action: str, name: str, result: str, act: Callable[[], None]) -> None:
    """Change a channel by `act`, and add that to the history, in one transaction."""
    verb = {"update": "set-channel", "delete": "rm-channel"}[action]

    def work() -> tuple[None, Entry | None]:
        act()
        if control.author is None:
            return None, None
        entry = change_log.entry_of(control, action, f"flowctl alerts {verb} {name}", "")
        return None, structs.replace(entry, objects=(f"channel/{name}",), result=result)

    control.store.journal.keep(work)
