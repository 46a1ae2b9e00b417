"""Adds the URL `flowctl://` to kombu, and notices a sender in which another URL overrides it.

kombu has no entry point for transports, but loads those for serializers before Celery's first
connection. It does so in every project whose environment has flowctl, so this module changes
nothing for an application whose settings do not name flowctl.
"""

import sys
from contextlib import suppress

from kombu.transport import TRANSPORT_ALIASES

NO_SERIALIZER = (None, None, "application/x-flowctl")
"""What the entry point has to name; without an encoder and a decoder, kombu never uses it."""

TRANSPORT_ALIASES.setdefault("flowctl", "flowctl.celery:Transport")


def _check_first_send(**_details: object) -> None:
    """Warn of overridden settings; with those, Celery itself never imports `flowctl.celery`."""
    from celery import _state

    before_task_publish.disconnect(_check_first_send)
    if "flowctl.celery" in sys.modules:  # it watches each send
        return
    for app in list(_state._get_active_apps()):  # noqa: SLF001
        settings = (app.conf["broker_url"], app.conf["broker_transport"])
        if any(str(setting).startswith("flowctl") for setting in settings):
            from flowctl.celery.other_connections import warn_if_overridden

            warn_if_overridden(app)


if "celery" in sys.modules:
    with suppress(ImportError):  # Celery may be in the middle of importing its signals
        from celery.signals import before_task_publish

        before_task_publish.connect(_check_first_send)
