"""Carries out `flowctl alerts test`, with the settings, files and network of the scheduler."""

import logging
import threading

from flowctl.base import decoding
from flowctl.errors import FlowError
from flowctl.features.alerts.services.alerts import TEST_TIMEOUT
from flowctl.features.monitoring.jobs.event_adaptors import Adaptors, AlertAdaptor
from flowctl.model.cluster.alerts import ChannelQuery, ChannelReport, ChannelResult
from flowctl.model.cluster.requests import Request, RequestKind
from flowctl.services.control import Control
from flowctl.services.daemon_requests import respond

log = logging.getLogger(__name__)


def accept(control: Control, adaptors: Adaptors, term: int) -> int:
    """Follow changed channels, and start the requested tests in threads; return their number."""
    adaptors.read_channels()
    requests = control.store.requests.accept(control.clock.now(), term, RequestKind.CHANNEL_TEST)
    for request in requests:
        arguments = (control, adaptors.channels(), request)
        threading.Thread(target=_answer, args=arguments, name="channel test", daemon=True).start()
    return len(requests)


def _answer(control: Control, channels: list[AlertAdaptor], request: Request) -> None:
    try:
        pattern = decoding.decode(request.body, ChannelQuery).pattern
        exact = [channel for channel in channels if channel.place == pattern]
        chosen = exact or [channel for channel in channels if pattern in channel.place]
        results = _send_all(control, chosen, request.requester)
        known = tuple(channel.place for channel in channels)
        respond(control.store, request.id, ChannelReport(known, results))
    except (FlowError, ValueError) as error:
        log.warning("cannot answer the test of channels by %s: %s", request.requester, error)


def _send_all(
    control: Control, channels: list[AlertAdaptor], requester: str
) -> tuple[ChannelResult, ...]:
    errors = dict.fromkeys(channels, f"no response within {TEST_TIMEOUT:g} s")

    def send(channel: AlertAdaptor) -> None:
        errors[channel] = channel.send_test(requester)

    # Not a pool: the scheduler would wait for a hanging channel when it exits.
    threads = [threading.Thread(target=send, args=(channel,), daemon=True) for channel in channels]
    deadline = control.clock.monotonic() + TEST_TIMEOUT
    for thread in threads:
        thread.start()
    for thread in threads:
        thread.join(max(0.0, deadline - control.clock.monotonic()))
    return tuple(ChannelResult(channel.place, errors[channel]) for channel in channels)
