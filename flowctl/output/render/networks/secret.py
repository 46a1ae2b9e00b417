"""Table of secrets."""

from collections.abc import Sequence
from datetime import datetime
from typing import Any

from flowctl.base.text.formatting import age
from flowctl.model.addresses import address_of
from flowctl.model.networks.secret import ListedSecret
from flowctl.output.render.basics.table import Field, Table, build


def secrets(listed: Sequence[ListedSecret], now: datetime) -> Table:
    """Return the table of secrets; their names can be used with `flowctl secret`."""
    return build(
        "secrets",
        _SECRETS,
        listed,
        now,
        name=lambda secret: address_of(secret.network, secret.name),
    )


def _format_updated(value: Any, now: datetime) -> str:
    return age(value, now) if value else "no value"


_SECRETS = (
    Field("name"),
    Field("network"),
    Field("used_by", show=lambda value, _now: ", ".join(value) or "-"),
    Field("updated_at", show=_format_updated, title="UPDATED"),
    Field("updated_by", show=lambda value, _now: value or "-"),
)
