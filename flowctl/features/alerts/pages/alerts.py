"""The listing and the details of alerts, and of their stored channels."""

from flowctl.features.alerts.text import alerts as alert_views
from flowctl.output.presenters.selection import Page, Selection
from flowctl.output.render.basics.table import Sheet, Table
from flowctl.output.render.networks import flow_tables as flow_views
from flowctl.services.control import Control
lazy from flowctl.features.alerts.services import alerts, stored_channels


def _alerts(control: Control, which: Selection) -> Table:
    return alert_views.alerts(alerts.list_alerts(control, which.network), control.clock.now())


def _alert(control: Control, name: str) -> Sheet:
    alert = alerts.find(control, name)
    now = control.clock.now()
    return flow_views.row_sheet("alert", name, alert_views.ALERTS, alert, now)


def _channels(control: Control, _which: Selection) -> Table:
    return alert_views.channels(stored_channels.list_channels(control), control.clock.now())


def _channel(control: Control, name: str) -> Sheet:
    channel = stored_channels.find(control, name)
    now = control.clock.now()
    return flow_views.row_sheet("channel", name, alert_views.CHANNELS, channel, now)


PAGES = {"alert": Page(_alerts, _alert), "channel": Page(_channels, _channel)}
