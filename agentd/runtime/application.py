"""What an executor needs of the application whose tasks it runs.

That is a module with an `App` or plain functions (`app_tasks.py`), a Celery application
(`celery_tasks/`), or a project with `django.tasks` (`django_tasks/`). `applications.py` loads the
right one. `agentd/worker/applications/` has the counterpart for workers.
"""

from __future__ import annotations

from abc import ABC, abstractmethod
from collections.abc import Callable, Sequence
from typing import TYPE_CHECKING, Any, NamedTuple

from .tasks import Task
from .values import Fault

if TYPE_CHECKING:
    from .sends import Sends


class Host(NamedTuple):
    """What an application gets from its executor."""

    setup: dict[str, Any]
    """The head of the SETUP frame (`wire.py`)."""
    sends: Sends
    wait: Callable[[Any], Any]
    """Runs an awaitable in the event loop of the executor, and returns its result."""
    is_shared: bool
    """Whether the process is that of a test, whose state must be left alone."""


class Application(ABC):
    """Imported code. The executor calls `prepare`, `task`, `start` and `stop` in this order."""

    name = ""
    """The module that is reported for its tasks."""
    owner: Any = None
    """The module or instance that has its functions, if there is one."""
    starts_calls = True
    """Whether its tasks read their input and make their outcome, in their method `start`."""

    def prepare(self) -> None:  # noqa: B027
        """Finish the import; executors may be forked afterwards."""

    @abstractmethod
    def task(self, name: str) -> Task:
        """Return the task of a socket; raises Fault if there is none, or if it is faulty."""

    def faulty_task(self, _name: str) -> Task:
        """Return what is reported for a task whose override or annotations are invalid."""
        return Task(lambda: None)

    def module_of(self, _task_name: str) -> str:
        """Return the module that is reported for a task which names none itself."""
        return self.name

    def start(self, tasks: Sequence[Task]) -> None:  # noqa: B027
        """Get ready for calls of these tasks, in the process that runs them."""

    def reset(self) -> None:  # noqa: B027
        """Undo what other processors of a local run have changed in the process."""

    def commands(self) -> list[str]:
        """Return the names of its remote control commands."""
        return []

    def run_command(self, _command: dict[str, Any]) -> dict[str, Any] | None:
        """Run one of `commands`; return its reply, if the sender waits for one."""
        return None

    def stop(self) -> None:  # noqa: B027
        """Run its code for a shutdown; a second call does nothing."""


def refuse_override(host: Host, name: str) -> None:
    """Raise Fault if the worker has source text for a task that is no function of a module."""
    if name in (host.setup.get("overrides") or ()):
        message = f'"{name}" is a task of Celery or Django, so it cannot be overridden'
        raise Fault("override", message)
