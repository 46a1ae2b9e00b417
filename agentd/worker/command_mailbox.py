"""Reads the remote control commands of an application from the database.

A worker does so only if its executors have reported such commands.
"""

from collections.abc import Callable, Sequence
from typing import Any

from agentd.execution.identity import Identity
from agentd.worker.applications.interface import Application
from flowctl.services.control import Control


class CommandMailbox:
    """`read` runs in the committer's thread, and gives the commands to `receive`."""

    def __init__(
        self, control: Control, identity: Identity, receive: Callable[[Sequence[Any]], None]
    ) -> None:
        self._control = control
        self._identity = identity
        self._receive = receive
        self._started_at = control.clock.now()
        """The import of this worker is newer than the commands from before."""
        self.application = Application()
        self.names: tuple[str, ...] = ()
        """The commands that the executors know."""
        self._registered: tuple[str, ...] = ()

    def read(self) -> None:
        """Take the new commands from the database."""
        if not (names := self.names):
            return
        network = self._identity.network
        deployment = self._identity.deployment
        if names != self._registered:
            self.application.offer_commands(self._control, network, names)
            self._registered = names
        commands = self.application.take_commands(
            self._control, network, deployment, self._started_at
        )
        if commands:
            self._receive(commands)
