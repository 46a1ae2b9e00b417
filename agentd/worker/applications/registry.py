"""The kinds of applications; no other module of the worker imports an implementation."""

from datetime import datetime

from agentd.worker.applications.celery.application import CeleryApplication
from agentd.worker.applications.django import DjangoApplication
from agentd.worker.applications.interface import Application
from agentd.worker.call.active_call import ActiveCall, active_call_of
from agentd.worker.call.routing import CallRoute
from agentd.worker.call.sent_calls import Sends
from flowctl.broker.base import Delivery
from flowctl.model.calls.commits import Finished
from flowctl.model.networks.flow import Source
from flowctl.portable.tasks.entries import Entry

_APP = Application()
_BY_FRAMEWORK = {"celery": CeleryApplication(), "django": DjangoApplication()}
# The tasks of each framework may send and read those of the other.
REQUESTS = {
    kind: handler
    for application in _BY_FRAMEWORK.values()
    for kind, handler in application.requests.items()
}


def application_of(source: Source) -> Application:
    """Return the kind of application that a processor runs."""
    return _BY_FRAMEWORK[source.framework] if source.target else _APP


def application_of_call(call: ActiveCall) -> Application:
    """Return the kind of application that runs a call."""
    return application_of(call.route.processor.spec.source)


def new_call(delivery: Delivery, route: CallRoute, received_at: datetime) -> ActiveCall:
    """Return the call for a delivery, as its application admits it."""
    call = active_call_of(delivery, route, received_at)
    application_of_call(call).admit(call)
    return call


def entries_of_sends(finished: Finished, sends: Sends) -> list[Entry]:
    """Return what the applications of these sends store for them."""
    applications = _BY_FRAMEWORK.values()
    return [entry for kind in applications for entry in kind.entries_of_sends(finished, sends)]
