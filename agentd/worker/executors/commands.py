"""Gives the remote control commands of an application to the processes that run them."""

from collections.abc import Sequence
from typing import Any

from agentd.execution.frames import Kind
from agentd.worker.executors.pool import Pool


class Commands:
    """Keeps commands while no process has loaded the code."""

    def __init__(self) -> None:
        self._waiting: list[Any] = []

    def deliver(self, commands: Sequence[Any], pools: Sequence[Pool]) -> None:
        """Send these commands, after those that were kept."""
        self._waiting += commands
        receivers = [(pool, executor) for pool in pools for executor in pool.main_processes()]
        if not (receivers and self._waiting):
            return
        for pool, executor in receivers:
            for command in self._waiting:
                executor.process.send(Kind.COMMAND, command)
            pool.flush(executor)
        self._waiting.clear()
