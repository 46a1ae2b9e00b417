"""Health of this scheduler over HTTP."""

import json
from http import HTTPStatus
from http.server import ThreadingHTTPServer

from flowctl.base.clock import Clock
from flowctl.base.daemons import health_server
from flowctl.base.daemons.health_server import Page
from schedulerd.daemon import Daemon

STALE = 30.0
"""Seconds without a sign of the main thread after which it counts as stuck, as for systemd."""


def serve(daemon: Daemon, host: str, port: int, clock: Clock) -> ThreadingHTTPServer:
    """Serve the health until the process ends; port 0 picks a free one.

    Raises:
        Misconfigured: the port cannot be opened.
    """

    def health() -> Page:
        is_stuck = clock.monotonic() - daemon.active_at > STALE
        status = HTTPStatus.SERVICE_UNAVAILABLE if is_stuck else HTTPStatus.OK
        document = {"status": "red" if is_stuck else "green", "sentence": daemon.sentence}
        return Page(status, "application/json", json.dumps(document).encode() + b"\n")

    return health_server.serve({"/": health, "/health": health}, host, port)
