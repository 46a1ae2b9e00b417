"""A Celery application, as its worker sees it."""

from collections.abc import Collection, Mapping, Sequence
from datetime import datetime
from typing import Any, ClassVar

from agentd.worker.applications.celery import outcomes
from agentd.worker.applications.celery.hidden_retries import hidden_like
from agentd.worker.applications.interface import Application, RequestHandler
from agentd.worker.call.active_call import ActiveCall
from agentd.worker.call.routing import CallEnd
from flowctl.base import decoding
from flowctl.errors import Denied, Refused, StateDenied
from flowctl.model.calls.commits import Finished
from flowctl.model.calls.hidden_inputs import is_hidden_by_sender
from flowctl.model.ids import CallId
from flowctl.model.networks.flow import SocketSpec, Source
from flowctl.portable.celery.names import BEAT_TASK, OTHER_TASKS
from flowctl.portable.celery.own_tasks import is_own_task
from flowctl.services.calls import celery_commands
from flowctl.services.control import Control
lazy from flowctl.services.calls.celery_control import answer as answer_control
lazy from flowctl.services.queues.celery_queues import count as count_queues


def _count(control: Control, network: str, head: Any) -> object:
    queue = decoding.convert(head, str)
    try:
        return count_queues(control, network, queue)
    except Denied as error:  # it is no outage
        raise Refused(f'the account of this agent may not count the queue "{queue}"') from error


def _control(control: Control, network: str, head: Any) -> object:
    """Return the replies to a command of `app.control`, for the call's network only."""

    def revoke(call_id: CallId, interrupts: bool) -> None:
        control.store.traffic.cancels.revoke(call_id, interrupts, network)

    command = decoding.convert(head, dict[str, Any])
    try:
        return answer_control(control, network, command, revoke)
    except StateDenied as error:  # it is no outage
        raise Refused(
            f"the account of this agent may not {command['method']}; do it outside of a task"
        ) from error


class CeleryApplication(Application):
    """Serves the result backend, beat and remote control."""

    expects_forks = True
    shares_import = True
    lists_running_inputs = True  # for `inspect().active()`
    requests: ClassVar[Mapping[str, RequestHandler]] = {"count": _count, "control": _control}

    def setup(
        self, source: Source, sockets: Sequence[SocketSpec], tasks: Collection[str]
    ) -> dict[str, Any]:
        """Return the command lines, and a queue by which an executor finds that of its worker."""
        queues = (socket.celery_queue for socket in sockets)
        return {
            "celery": source.celery,
            "celery_queue": min(filter(None, queues), default=""),
            "is_beat": set(tasks) - {OTHER_TASKS} == {BEAT_TASK},
        }

    def is_scheduler(self, task: str) -> bool:
        """Return whether a task is the check of beat."""
        return task == BEAT_TASK

    def admit(self, call: ActiveCall) -> None:
        """Hide what the sender hides; let the worker's own tasks repeat despite `at_most_once`."""
        call.hides_input = call.hides_input or is_hidden_by_sender(call.message)
        call.starts_once = call.starts_once and not is_own_task(call.message.body)

    def must_run_again(self, call: ActiveCall, outcome: CallEnd) -> bool:
        """Return whether one of the worker's own tasks was killed."""
        return outcomes.must_run_again(call, outcome)

    def prepare_outcome(self, call: ActiveCall, outcome: CallEnd) -> None:
        """Keep hidden arguments hidden in a retry."""
        if is_hidden_by_sender(message := call.message):
            outcome.retry = outcome.retry and hidden_like(outcome.retry, message)
            outcome.sends = tuple(hidden_like(send, message) for send in outcome.sends)

    def complete(self, call: ActiveCall, finished: Finished, outcome: CallEnd | None) -> None:
        """Add what the result backend has stored, or the call that reports a failure to it."""
        outcomes.add_entries(call, finished, outcome)

    def offer_commands(self, control: Control, network: str, names: Sequence[str]) -> None:
        """Register the commands in the mailbox that `celery_commands` describes."""
        celery_commands.register(control, network, names)

    def take_commands(
        self, control: Control, network: str, deployment: str, since: datetime
    ) -> Sequence[Any]:
        """Return the new commands in the mailbox."""
        return celery_commands.take(control, network, deployment, since)

    def reply_to_command(self, control: Control, network: str, head: Any) -> None:
        """Put a reply into the mailbox."""
        reply_id = decoding.convert(head["reply_id"], str)
        message = decoding.convert(head["message"], list[str])
        celery_commands.reply(control, network, reply_id, message)
