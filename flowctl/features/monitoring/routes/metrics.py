"""`/metrics`: the metrics of the cluster in the text format of Prometheus."""

import asyncio
import threading
from dataclasses import replace

from prometheus_client import generate_latest
from starlette.requests import Request
from starlette.responses import Response

from flowctl.api.access import check, token_of
from flowctl.base.clock import within
from flowctl.client.session import ClientSession
from flowctl.features.monitoring.services.cluster_metrics import ClusterMetrics
from flowctl.model.cluster.access import Right, Role

_FORMAT = "text/plain; version=0.0.4; charset=utf-8"
_MAX_AGE = 2.0
"""Seconds for which a reading answers further requests, such as those of a second Prometheus."""
_READ_TIMEOUT = 8.0
"""Seconds to wait for the database and the broker; Prometheus waits for ten by default."""


class MetricsHandler:
    """Answers requests.

    One reads at a time, so that scrapes never load the database more than once.
    """

    def __init__(self, session: ClientSession) -> None:
        self._session = session
        self._lock = threading.Lock()
        self._known: dict[tuple[str, ...], tuple[float, bytes]] = {}
        """The last text and its time, by the networks that it is limited to."""

    async def answer(self, request: Request) -> Response:
        """Return the metrics that the token permits."""
        return Response(await asyncio.to_thread(self._text, request), media_type=_FORMAT)

    def _text(self, request: Request) -> bytes:
        token = token_of(self._session, request)
        if token.role is not Role.METRICS:
            # Any network of the token will do: this checks only its role.
            check(token, Right.READ, next(iter(token.networks), ""))

        control = self._session.control.limit_to(token)
        control = replace(control, settings=replace(control.settings, network=""))
        now = control.clock.monotonic

        with within(_READ_TIMEOUT), self._lock:
            known = {
                networks: (at, text)
                for networks, (at, text) in self._known.items()
                if now() - at < _MAX_AGE
            }
            if control.networks not in known:
                known[control.networks] = now(), generate_latest(ClusterMetrics(control))
            self._known = known
            return known[control.networks][1]
