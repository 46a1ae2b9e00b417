"""The channels of a scheduler: those that the cluster stores, and those in its own settings."""

import logging
from collections.abc import Iterable
from dataclasses import dataclass, field
from typing import TYPE_CHECKING

from flowctl.base.config.adaptor_urls import redact_url, secrets_in
from flowctl.base.system import entry_points
from flowctl.base.text.formatting import one_line, printable
from flowctl.errors import FlowError, Misconfigured, Refused
from flowctl.model.cluster.alerts import StoredChannel, is_watchdog
from flowctl.services.control import Control
lazy from flowctl.features.alerts.services.alert_channels import open_channel
lazy from flowctl.services import secret_keys
lazy from flowctl.services.access.redaction import Redactor

if TYPE_CHECKING:
    from flowctl.features.alerts.services.alert_channels import Channel

log = logging.getLogger(__name__)

GROUP = "flowctl.adaptors"
"""Entry point group of adaptors.

Each is a function that takes a URL and returns one that delivers documents.
"""
FOR_ALERTS = frozenset({"slack", "smtp", "smtps", "socket", "watchdog"})
"""The names of the adaptors in `alert_channels.py`, which takes time to import."""


@dataclass(frozen=True)
class ChannelSource:
    """An opened channel, or the reason why this host cannot use it."""

    place: str
    """How logs, alerts and users name it: its stored name, or its URL without secrets."""
    url: str = field(default="", repr=False)
    channel: Channel | None = field(default=None, compare=False)
    fault: str = ""

    @property
    def gets_alerts(self) -> bool:
        """False for a watchdog, which is only told that the cluster works."""
        return not is_watchdog(self.url)


def open_all(control: Control, stored: Iterable[StoredChannel]) -> list[ChannelSource]:
    """Return the stored channels, and then those of the settings; this needs no server.

    A stored channel replaces the same one in the settings, so that nobody gets a message twice.
    """
    sources = [_open_stored(control, channel) for channel in stored]
    identities = {source.channel.identity for source in sources if source.channel}
    for url in filter(is_channel, dict.fromkeys(control.settings.adaptors)):
        place = unique_label(url, [source.place for source in sources])
        source = open_source(control, url, place)
        if source.channel and source.channel.identity in identities:
            log.info("%s in the setting adaptors is replaced by a stored channel", place)
        else:
            sources.append(source)
    return sources


def unique_label(url: str, taken: Iterable[str]) -> str:
    """Return a URL without secrets, with a number if others differ only in what is hidden."""
    place = redact_url(url)
    earlier = sum(other == place or other.startswith(f"{place}(") for other in taken)
    return f"{place}({earlier + 1})" if earlier else place


def open_source(control: Control, url: str, place: str) -> ChannelSource:
    """Return the channel of a URL with one of the names in `FOR_ALERTS`."""
    try:
        return ChannelSource(place, url, open_channel(control, adaptor_name(url), url))
    except (FlowError, ValueError) as error:
        return ChannelSource(place, url, fault=without_secrets(reason_of(error), url))


def _open_stored(control: Control, stored: StoredChannel) -> ChannelSource:
    file = control.settings.secret_keys
    try:
        if stored.key_id not in secret_keys.read(file):
            return ChannelSource(stored.name, fault=f"{file} lacks the key {stored.key_id}")
        url = secret_keys.PrivateKeys(file).decrypt(stored.secret)
    except Misconfigured as error:
        return ChannelSource(stored.name, fault=error.message)
    except Refused:
        return ChannelSource(stored.name, fault="its encrypted URL is damaged; set it again")
    source = open_source(control, url, stored.name)
    # A change by SQL would leave the former address in the list of channels.
    if source.channel and source.channel.identity != stored.identity:
        return ChannelSource(stored.name, fault="its encrypted URL was replaced; set it again")
    return source


def is_channel(url: str) -> bool:
    """Return whether a URL of the setting `adaptors` is a channel for alerts."""
    name = adaptor_name(url)
    # An installed adaptor of such a name was there first.
    return name in FOR_ALERTS and name not in entry_points.installed(GROUP)


def adaptor_name(url: str) -> str:
    """Return the name of the adaptor; a URL without a scheme may be a part of a secret."""
    return redact_url(url).partition(":")[0].partition("+")[0]


def reason_of(error: Exception) -> str:
    """Return the words for an error of a channel."""
    if isinstance(error, ValueError | OSError | RuntimeError):
        return str(error)
    return error.message if isinstance(error, FlowError) else f"{type(error).__name__}: {error}"


def without_secrets(text: str, url: str) -> str:
    """Return a text as one line, without the secrets in the URL of an adaptor."""
    redactor = Redactor([*secrets_in(url)] if url else [])
    return one_line(printable(" ".join(redactor.text(text).split())), 600)
