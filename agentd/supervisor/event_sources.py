"""Threads that wait for signals, exits and builds, and put them into the daemon's queue."""

import select
import signal
import threading
from collections.abc import Callable, Container
from pathlib import Path
from queue import SimpleQueue
from typing import NamedTuple

from agentd.machine.daemon_actions import BuildCanary, BuildEnvironment
from agentd.machine.inputs import (
    BuildFailure,
    BuildInputsChanged,
    Built,
    BuiltEnvironment,
    CanaryBuild,
    Input,
    Key,
)
from agentd.provisioning.codefiles import build_inputs
from flowctl.base.daemons.hardening import keep_capabilities
from flowctl.base.system import wakeup
from flowctl.base.system.waker import Waker
from flowctl.errors import FlowError
from flowctl.model.addresses import QueueName
from flowctl.model.cluster.placement import Assignment

BUILDS_AT_ONCE = 2


class ProcessEnded(NamedTuple):
    """The worker process of a deployment has ended."""

    key: Key


class SignalReceived(NamedTuple):
    """This process received a signal."""

    number: int


class StatusFileChanged(NamedTuple):
    """A worker has written its status file."""


QueueItem = Input | ProcessEnded | SignalReceived | StatusFileChanged
"""An element of the daemon's queue."""


class Watcher(threading.Thread):
    """Waits for exits of workers, signals and changes of status files."""

    def __init__(
        self,
        inbox: SimpleQueue[QueueItem],
        watch_queues: Callable[[Key, frozenset[QueueName]], None] = lambda _key, _queues: None,
    ) -> None:
        super().__init__(name="watcher", daemon=True)
        self._inbox = inbox
        self.watch_queues = watch_queues
        """Reports messages in these queues, and in no others, for an idle deployment."""
        self._epoll = select.epoll()
        self._keys: dict[int, Key] = {}
        self._signals = Waker()
        self._numbers: tuple[signal.Signals, ...] = ()
        self._wakeup_pipe = -1

    def watch(self, pidfd: int, key: Key) -> None:
        """Report the exit of this process once."""
        self._keys[pidfd] = key
        self._epoll.register(pidfd, select.EPOLLIN | select.EPOLLONESHOT)

    def watch_signals(self, *numbers: signal.Signals) -> None:
        """Report these signals; call it from the main thread."""
        self._numbers = numbers
        self._epoll.register(self._signals, select.EPOLLIN)
        for number in numbers:
            signal.signal(number, _ignore)
        self._signals.wake_on_signals()

    def watch_pipe(self, wakeup_pipe: Path) -> None:
        """Report changes of status files; without the pipe they are seen at the next tick."""
        self._wakeup_pipe = wakeup.try_open_pipe(wakeup_pipe)
        if self._wakeup_pipe >= 0:
            self._epoll.register(self._wakeup_pipe, select.EPOLLIN)

    def run(self) -> None:
        """Wait for events until the process ends."""
        while True:
            for number, _ in self._epoll.poll():
                if number == self._signals.fileno():
                    self._read_signals()
                elif number == self._wakeup_pipe:
                    wakeup.drain(number)
                    self._inbox.put(StatusFileChanged())
                else:
                    self._inbox.put(ProcessEnded(self._keys.pop(number)))

    def _read_signals(self) -> None:
        for number in self._signals.drain():
            if number in self._numbers:  # the others have a handler that does their work
                self._inbox.put(SignalReceived(number))


def _ignore(number: int, frame: object) -> None:
    """Do nothing: the wakeup descriptor reports a signal only if it has a handler."""


class Builders:
    """Builds environments in threads, a few at a time."""

    def __init__(
        self, build: Callable[[Assignment], BuiltEnvironment], inbox: SimpleQueue[QueueItem]
    ) -> None:
        self._build = build
        self._inbox = inbox
        self._slots = threading.Semaphore(BUILDS_AT_ONCE)
        self._failed: dict[Key, tuple[BuildEnvironment, tuple[object, ...]]] = {}
        """Failed builds, with a digest of the local files that they read."""

    def build(self, command: BuildEnvironment | BuildCanary) -> None:
        """Build in a separate thread, which always puts a result into the queue."""
        if isinstance(command, BuildEnvironment):
            self._failed.pop(command.key, None)
        name = f"build {command.key}"
        threading.Thread(target=self._run, args=(command,), name=name, daemon=True).start()

    @property
    def has_failed(self) -> bool:
        """Whether there are failed builds that `changed_inputs` would check."""
        return bool(self._failed)

    def changed_inputs(self, present: Container[Key]) -> list[BuildInputsChanged]:
        """Return the failed builds whose local files have changed since, each once.

        Those of deployments that are not in `present` are forgotten.
        """
        changed = []
        for key, (command, before) in list(self._failed.items()):
            if key not in present:
                del self._failed[key]
            elif build_inputs(command.assignment.processor.spec) != before:
                del self._failed[key]
                changed.append(BuildInputsChanged(key, command.version))
        return changed

    def _run(self, command: BuildEnvironment | BuildCanary) -> None:
        environment = None
        reason = "build: unexpected error, see the log of agentd"
        before: tuple[object, ...] = ()

        keep_capabilities()  # a build runs foreign code
        try:
            with self._slots:
                before = build_inputs(command.assignment.processor.spec)
                environment = self._build(command.assignment)
                reason = ""
        except (FlowError, OSError) as error:
            reason = describe_failure(error)
            if isinstance(command, BuildEnvironment):
                self._failed[command.key] = command, before
        finally:
            self._inbox.put(_answer(command, environment, reason))


def _answer(
    command: BuildEnvironment | BuildCanary, environment: BuiltEnvironment | None, reason: str
) -> Input:
    if isinstance(command, BuildCanary):
        return CanaryBuild(command.key, command.rollout, environment, reason)
    if environment is None:
        return BuildFailure(command.key, command.version, reason)
    return Built(command.key, command.version, environment)


def describe_failure(error: FlowError | OSError) -> str:
    """Return why a build failed, with its remedy and the path of its log."""
    remedy = error.remedy if isinstance(error, FlowError) else ""
    log = getattr(error, "log", "")
    lines = [f"build: {error}", remedy, f"log: {log}" if log else ""]
    return "\n".join(filter(None, lines))
