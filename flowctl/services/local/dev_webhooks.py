"""Serves the webhooks of `flowctl dev` on this machine, by a process of `flowctl serve`."""

import os
import re
import socket
import subprocess
import sys
from contextlib import suppress
from functools import partial

from flowctl.base.daemons.hardening import end_with_parent
from flowctl.base.system.polling import poll
from flowctl.errors import Misconfigured
from flowctl.services.control import Control
lazy from flowctl.services.networks import webhook_addresses

_START_TIMEOUT = 60.0
_SERVING = re.compile(r"^serving (http://\S+:(\d+))$", re.MULTILINE)


class WebhookServer:
    """It starts with the first webhook, and ends with the thread that has started it."""

    def __init__(self, control: Control) -> None:
        self._control = control
        self._log = control.settings.paths.logs / "webhooks.out"
        self._port_file = control.settings.paths.data / "webhook-port"
        """Keeps the addresses the same at the next start, for tunnels and test clients."""
        self._process: subprocess.Popen[bytes] | None = None
        self._address = ""

    def addresses(self, network: str) -> dict[str, str]:
        """Return the address of each webhook of a network by its socket, and serve them.

        Raises:
            Misconfigured: the server does not start.
        """
        paths = webhook_addresses.paths(self._control, network)
        if paths and (self._process is None or self._process.poll() is not None):
            self._start()
        return {name: self._address + path for name, path in paths.items()}

    def close(self) -> None:
        """End the server."""
        if self._process:
            self._process.kill()
            self._process.wait()

    def _start(self) -> None:
        command = [sys.executable, "-P", "-m", "flowctl", "serve", "--port", str(self._port())]
        with self._log.open("wb") as log:
            self._process = subprocess.Popen(
                command,
                env=os.environ | self._control.settings.environment(),
                stdin=subprocess.DEVNULL,
                stdout=log,
                stderr=log,
                start_new_session=True,
                preexec_fn=partial(end_with_parent, os.getpid()),
            )

        for _ in poll(0.05, timeout=_START_TIMEOUT):
            has_ended = self._process.poll() is not None
            if serving := _SERVING.search(self._log.read_text()):
                self._address = serving[1]
                self._port_file.write_text(serving[2])
                return
            if has_ended:
                break

        self.close()
        reason = "; ".join(self._log.read_text().splitlines()[-2:]).removeprefix("error: ")
        raise Misconfigured(f"webhooks are not served: {reason or 'the server does not start'}")

    def _port(self) -> int:
        """Return the port of the last start if it is free, and else 0 for any."""
        with suppress(OSError, ValueError, OverflowError):
            port = int(self._port_file.read_text())
            socket.create_server(("127.0.0.1", port)).close()
            return port
        return 0
