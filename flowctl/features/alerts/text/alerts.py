"""Tables of alerts, alert rules, channels and their tests."""

from datetime import datetime
from functools import partial
from typing import Any

from flowctl.base.text.formatting import NOTHING, age, duration
from flowctl.features.alerts.rules.alert_rules import limit_text
from flowctl.output.render.basics.table import Field, attributes, build

ALERTS = (
    Field("severity"),
    Field("at", show=age, title="SINCE"),
    Field("sentence", title="WHAT"),
    Field("rule"),
    *attributes("object kind network", wide=True),
    Field("value", wide=True, right=True),
)
alerts = partial(build, "alerts", ALERTS)


def _length(value: Any, _now: datetime) -> str:
    return duration(value) if value else NOTHING


RULES = (
    *attributes("name kind metric"),
    Field("limit", limit_text),
    Field("hold", show=_length, title="FOR"),
    *attributes("objects severity enabled"),
    Field("clear", wide=True),
    Field("quiet", show=_length, wide=True),
)
rules = partial(build, "rules", RULES)

CHANNELS = (
    *attributes("name address"),
    Field("updated_at", show=age, title="UPDATED"),
    Field("updated_by"),
)
channels = partial(build, "channels", CHANNELS)

RESULTS = (
    Field("channel"),
    Field("status", lambda result: "failed" if result.error else "delivered"),
    Field("error"),
)
channel_results = partial(build, "channels", RESULTS, name=lambda result: result.channel)
