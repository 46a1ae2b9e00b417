"""The conversions of `fields.py` that a sender needs, which imports no peewee."""

from collections.abc import Callable
from datetime import datetime, timedelta

import msgspec
from msgspec.structs import replace

from flowctl.base import decoding
from flowctl.base.real_datetime import EPOCH
from flowctl.errors import Misconfigured
from flowctl.model.networks.flow import SocketSpec
from flowctl.model.networks.webhooks import Webhook

_MICROSECOND = timedelta(microseconds=1)
_EXACT = 2**32 * 1_000_000
"""Microseconds (until the year 2106) up to which a float of seconds is exact to the microsecond."""


def micros(moment: datetime) -> int:
    """Return an aware time as microseconds since 1970."""
    quick = round(moment.timestamp() * 1e6)
    return quick if 0 <= quick < _EXACT else (moment - EPOCH) // _MICROSECOND


def moment(value: int) -> datetime:
    """Return the aware UTC time of microseconds since 1970."""
    return EPOCH + timedelta(microseconds=value)


def read_json[T](decode: Callable[[str], T], text: str, column: str) -> T:
    """Return the value of a column with JSON.

    Raises:
        Misconfigured: a later version has written it.
    """
    try:
        return decode(text)
    except msgspec.MsgspecError as error:
        raise Misconfigured(
            f"the database contains a {column} that this version of flowctl cannot read: {error}",
            remedy="upgrade flowctl on this host",
        ) from error


class _ReplacedWebhook(msgspec.Struct):
    replaced_webhook: Webhook | None = None


def with_present_webhook(spec: SocketSpec, text: str) -> SocketSpec:
    """Return a decoded socket with the webhook of its stored text; see `SocketSpecColumn`."""
    if '"replaced_webhook"' not in text:
        return spec
    webhook = decoding.decode(text, _ReplacedWebhook).replaced_webhook
    return replace(spec, webhook=webhook or spec.webhook)
