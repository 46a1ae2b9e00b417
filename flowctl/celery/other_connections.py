"""Reports the tasks that senders publish over a connection with another transport."""

import logging
import os
from typing import Any

from celery import _state
from celery.app.amqp import AMQP

from flowctl.errors import Misconfigured
from flowctl.portable.celery.other_brokers import overriding_url, uses_flowctl, watched

log = logging.getLogger("flowctl.celery")


def watch_sends() -> None:
    """Watch all applications that use flowctl; Celery's signals do not name the connection."""
    create = AMQP._create_task_sender  # noqa: SLF001

    def create_watched(amqp: Any) -> Any:
        if problem := overriding_url(amqp.app):
            raise Misconfigured(problem)
        send = create(amqp)
        return watched(send) if _names_flowctl(amqp.app) else send

    AMQP._create_task_sender = create_watched  # noqa: SLF001
    for app in list(_state._get_active_apps()):  # noqa: SLF001
        if "amqp" in vars(app):  # it may have sent already
            vars(app.amqp).pop("send_task_message", None)


def warn_if_overridden(app: Any) -> None:
    """Log that an application which names flowctl sends its tasks to another broker."""
    if problem := overriding_url(app):
        log.warning("%s", problem)
    elif os.environ.get("CELERY_BROKER_URL") and _names_flowctl(app) and not uses_flowctl(app):
        log.warning(
            "the variable CELERY_BROKER_URL overrides broker_url, so tasks go to "
            "another broker instead of flowctl: remove CELERY_BROKER_URL"
        )


def _names_flowctl(app: Any) -> bool:
    """Return whether an application uses flowctl, or would without `CELERY_BROKER_URL`."""
    return uses_flowctl(app) or str(app.conf["broker_url"]).startswith("flowctl://")
