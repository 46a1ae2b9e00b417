"""The listing and the details of alerts."""

from __future__ import annotations

from flowctl.features.alerts.services import alerts
from flowctl.features.alerts.text import alerts as alert_views
from flowctl.presenters.selection import Page, Selection
from flowctl.render.basics.table import Sheet, Table
from flowctl.render.networks import flow_tables as flow_views
from flowctl.services.control import Control


def _alerts(control: Control, which: Selection) -> Table:
    return alert_views.alerts(alerts.list_alerts(control, which.network), control.clock.now())


def _alert(control: Control, name: str) -> Sheet:
    alert = alerts.find(control, name)
    now = control.clock.now()
    return flow_views.row_sheet("alert", name, alert_views.ALERTS, alert, now)


PAGES = {"alert": Page(_alerts, _alert)}
