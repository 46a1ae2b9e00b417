"""What a worker needs of an application. The methods here are those for an `App` or a module."""

from collections.abc import Callable, Collection, Mapping, Sequence
from datetime import datetime
from typing import Any, ClassVar

from agentd.worker.call.active_call import ActiveCall
from agentd.worker.call.routing import CallEnd
from agentd.worker.call.sent_calls import Sends
from flowctl.model.calls.commits import Finished
from flowctl.model.networks.flow import SocketSpec, Source
from flowctl.portable.tasks.entries import Entry
from flowctl.services.control import Control

RequestHandler = Callable[[Control, str, Any], object]
"""Gets the network of the call, and the unchecked head of its request; returns the answer."""


class Application:
    """One kind of application; it has no state."""

    expects_forks = False
    """Whether its code is written for processes that are forked after the import."""
    shares_import = False
    """Whether its scheduler may be forked from the import of another processor."""
    lists_running_inputs = False
    """Whether it shows the inputs of running calls, so that long ones must be recorded early."""
    requests: ClassVar[Mapping[str, RequestHandler]] = {}
    """The further requests of running calls, by kind."""

    def setup(
        self, _source: Source, _sockets: Sequence[SocketSpec], _tasks: Collection[str]
    ) -> dict[str, Any]:
        """Return its entries of the SETUP frame."""
        return {}

    def is_scheduler(self, _task: str) -> bool:
        """Return whether a task is its scheduler, which waits for due times and starts runs."""
        return False

    def admit(self, call: ActiveCall) -> None:
        """Adjust a new call to what its input says."""

    def must_run_again(self, _call: ActiveCall, _outcome: CallEnd) -> bool:
        """Return whether a failed call starts again, whatever its `retry` says."""
        return False

    def prepare_outcome(self, call: ActiveCall, outcome: CallEnd) -> None:
        """Adjust an outcome before it is routed."""

    def complete(self, call: ActiveCall, finished: Finished, outcome: CallEnd | None) -> None:
        """Add to the commit of a call that has failed or has entries; None: it has not run."""

    def entries_of_sends(self, _finished: Finished, _sends: Sends) -> list[Entry]:
        """Return what is stored for its tasks among the sends of a call of any application."""
        return []

    def offer_commands(self, control: Control, network: str, names: Sequence[str]) -> None:
        """Tell senders of the remote control commands that the executors have reported."""

    def take_commands(
        self, _control: Control, _network: str, _deployment: str, _since: datetime
    ) -> Sequence[Any]:
        """Return the commands that were sent since a time, and that a deployment has not taken."""
        return ()

    def reply_to_command(self, control: Control, network: str, head: Any) -> None:
        """Store the reply of an executor to such a command; `head` is unchecked."""
