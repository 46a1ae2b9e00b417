"""The actions that change something: keys, descriptions and reports of `services` operations.

`VERBS` in `core/keymap.py` has the keys that change anything. What is staged with + and - changes
nothing before Enter.
"""

from collections.abc import Callable
from dataclasses import replace
from typing import Any

from flowctl.base.text.formatting import plural
from flowctl.model.addresses import QueueName, address_of, address_prefix, is_dead
from flowctl.model.calls.call_queries import CancelledCall
from flowctl.model.cluster.fleet import Agent, Worker
from flowctl.model.networks.flow import Processor, Socket
from flowctl.output.render.basics.lines import Line, line
from flowctl.output.render.basics.tones import Tone
from flowctl.output.render.calls.cancellations import cancelled_call
from flowctl.recipe.changes.change_text import summary
from flowctl.services.control import Control
from flowctl.services.editing.copies import Copied
from flowctl.services.networks.plans import Plan
from flowctl.tui.commands.action_runner import ActionRunner
from flowctl.tui.core import repairs
from flowctl.tui.core.actions import Action, Binder, Effect, Group, change, command
from flowctl.tui.core.plan_lines import plan_lines
from flowctl.tui.core.scale_staging import is_scalable
from flowctl.tui.core.targets import Target
lazy from flowctl.services import deletions, operations
lazy from flowctl.services.cluster import drains, fleet, health, socket_pauses
lazy from flowctl.services.networks import restoring
lazy from flowctl.services.queues import queues
lazy from flowctl.services.repairs.retry_plans import RetryLetters

Report = Callable[[Control, Target, Any], str]
"""Describes what an operation did to a target; the last argument is what the operation returned."""


def _change(
    name: str,
    key: str,
    summary: str,
    report: Report,
    *,
    argument: str = "",
    when: Callable[[Target], bool] | None = None,
    warning: Callable[[Target], str] = lambda _target: "",
    preview: Callable[[Control, Target], list[Line]] | None = None,
) -> Action:
    """Return the action `KIND.VERB` for the operation of this name in `services/operations.py`.

    `argument` describes a value to prompt for. `when` limits the action to objects in some state,
    so that pause and resume can share a key. `warning` and `preview` add to the confirmation.
    """
    kind, _, verb = name.partition(".")
    operation = operations.find(verb, kind)

    def act(control: Control, target: Target, value: str) -> str:
        return report(control, target, operation.run(control, target.address, value))

    def arguments(target: Target, value: str) -> list[str]:
        if verb == "scale":
            command_arguments = [f"{target.address}={value}"]
        elif verb == "delete" and target.address != target.name:
            command_arguments = [target.name, "-n", target.network]
        else:
            command_arguments = [target.address, *([value] if argument else [])]
        return [*command_arguments, *(["-y"] if operation.prompts else [])]

    effect = Effect(
        command(operation.command or verb, arguments),
        act,
        verb,
        argument,
        is_atomic=operation.atomic,
        warning=warning,
        preview=preview,
    )
    return change(name, key, summary, operation.danger, effect, when, operation.kinds)


def _reports(outcome: str) -> Report:
    return lambda _control, target, _result: f"{target.kind} {target.address} {outcome}"


def _restarted_message(_control: Control, target: Target, _processor: Processor) -> str:
    return f"{target.address}: restart requested"


def _progress_message(control: Control, _target: Target, processor: Processor) -> str:
    progress = health.check_progress(control, processor.network, processor.name)
    return address_prefix(processor.network) + progress.sentence


def _pause_message(control: Control, _target: Target, socket: Socket) -> str:
    return address_prefix(socket.network) + socket_pauses.describe(control, socket)


def _address_message(_control: Control, target: Target, path: str) -> str:
    return f"webhook {target.address}: POST {path}"


def _scaled_message(_control: Control, target: Target, processor: Processor) -> str:
    return f"{target.address} scaled to concurrency {processor.spec.concurrency:,}"


def _renamed_network_message(_control: Control, target: Target, notes: str) -> str:
    message = f"network {target.address} renamed"
    return f"{message}; {notes}" if notes else message


def _copied_message(_control: Control, target: Target, copied: Copied) -> str:
    name = address_of(copied.network, copied.name) if copied.name else copied.network
    return f"{target.kind} {target.address} copied to {name}"


def _all_requested(verb: str) -> Report:
    return lambda _control, target, done: done.sentence(target.name, verb)


def _purged_message(_control: Control, target: Target, count: int) -> str:
    return f"{target.name}: {plural(count, 'message')} removed"


def _requeued_message(_control: Control, _target: Target, moved: operations.Moved) -> str:
    return "; ".join(
        [f"{moved.queue}: {plural(moved.messages, 'message')} sent back", *moved.notes]
    )


def _requeue_of(control: Control, target: Target) -> RetryLetters:
    return RetryLetters(queues.find(control, target.address, dead=True))


def _moved_message(_control: Control, target: Target, moved: operations.Moved) -> str:
    message = f"{target.name}: {plural(moved.messages, 'message')} moved to {moved.queue}"
    return "; ".join([message, *moved.notes])


def _agent_message(_control: Control, _target: Target, agent: Agent) -> str:
    return fleet.describe_effect(agent)


def _evacuated_message(control: Control, _target: Target, agent: Agent) -> str:
    sentences = fleet.describe_effect(agent), drains.describe_left_files(control, agent)
    return "; ".join(filter(None, sentences))


def _deletion_warnings(control: Control, target: Target) -> list[Line]:
    deletion = deletions.prepare(control, target.kind, target.address)
    return [line((warning, Tone.WARN)) for warning in deletion.warnings]


def _killed_message(_control: Control, target: Target, worker: Worker) -> str:
    return f"worker {target.name}: agent {worker.agent} was asked to kill process {worker.pid}"


def _cancelled_message(_control: Control, _target: Target, gone: CancelledCall) -> str:
    return cancelled_call(gone)


def _restored_message(_control: Control, target: Target, planned: Plan) -> str:
    if planned.replaces and planned.changes.is_empty:
        return f"{target.name} restored: canary {planned.replaces.name} withdrawn"
    return f"{target.name} restored: {summary(planned.changes, applied=True)}"


def _has_requested_status(*statuses: str) -> Callable[[Target], bool]:
    return lambda target: str(target.document.get("desired", "")) in statuses


def _is_paused(target: Target) -> bool:
    return bool(target.document.get("paused"))


def _may_be_webhook(target: Target) -> bool:
    """Return whether a socket has a webhook; true if unknown, as the operation checks it, too."""
    return bool(target.document.get("is_webhook", True))


def _waiting_warning(target: Target) -> str:
    ready = target.document.get("ready")
    return "" if ready is None else f"{plural(int(ready), 'message')} waiting"


def _letters_warning(target: Target) -> str:
    ready = target.document.get("ready")
    has_letters = ready is not None and is_dead(QueueName(target.name))
    return plural(int(ready or 0), "dead letter") if has_letters else ""


_SCALED = frozenset({"processor", "socket"})
_stage = Binder(ActionRunner, Group.CHANGE, "object")

CHANGES = (
    _stage(
        "stage.more",
        "+",
        "raise the concurrency by 1; Enter applies",
        lambda runner: runner.do_stage(1),
        _SCALED,
        when=is_scalable,
    ),
    _stage(
        "stage.less",
        "-",
        "lower the concurrency by 1; Enter applies",
        lambda runner: runner.do_stage(-1),
        _SCALED,
        when=is_scalable,
    ),
    _change(
        "processor.scale",
        "S",
        "set the concurrency: scale",
        _scaled_message,
        argument="concurrency (4, +2, -1)",
    ),
    _change(
        "processor.pause",
        "P",
        "pause: keep the workers, start no new calls",
        _progress_message,
        when=_has_requested_status("running"),
    ),
    _change(
        "processor.resume",
        "P",
        "resume: start new calls again",
        _progress_message,
        when=_has_requested_status("paused", "stopped"),
    ),
    _change(
        "processor.restart",
        "R",
        "restart the workers after their running calls",
        _restarted_message,
    ),
    _change(
        "processor.stop", "K", "stop the workers; queues keep their messages", _progress_message
    ),
    _change(
        "processor.delete", "D", "delete the processor, its sockets and plugs", _reports("deleted")
    ),
    _change(
        "processor.rename",
        "M",
        "move to a new name, with the waiting messages: rename",
        _reports("renamed"),
        argument="new name",
    ),
    _change(
        "processor.copy",
        "B",
        "copy with its settings, sockets and inner plugs",
        _copied_message,
        argument="name of the copy",
    ),
    _change(
        "socket.pause",
        "P",
        "pause this task; the others of its processor continue",
        _pause_message,
        when=lambda target: not _is_paused(target),
    ),
    _change("socket.resume", "P", "resume: start its calls again", _pause_message, when=_is_paused),
    _change(
        "socket.readdress",
        "",
        "replace the address of the webhook",
        _address_message,
        when=_may_be_webhook,
        warning=lambda _target: "its senders get 404 until they use the new address",
    ),
    _change("socket.delete", "D", "delete the socket and its plugs", _reports("deleted")),
    _change("plug.delete", "D", "delete the plug", _reports("deleted")),
    _change("network.pause", "P", "pause the running processors", _all_requested("pause")),
    _change("network.start", "", "start all processors", _all_requested("start")),
    _change(
        "network.restart",
        "R",
        "restart all workers after their running calls",
        _all_requested("restart"),
    ),
    _change(
        "network.stop",
        "K",
        "stop all processors; queues keep their messages",
        _all_requested("stop"),
    ),
    _change(
        "network.rename",
        "M",
        "move to a new name, with the waiting messages: rename",
        _renamed_network_message,
        argument="new name",
    ),
    _change(
        "network.copy",
        "B",
        "copy with everything in it",
        _copied_message,
        argument="name of the copy",
    ),
    _change(
        "network.delete",
        "D",
        "delete the network and everything in it",
        _reports("deleted"),
        preview=_deletion_warnings,
    ),
    _change(
        "queue.purge",
        "",
        "purge: move all waiting messages to the trash",
        _purged_message,
        warning=_waiting_warning,
    ),
    _change(
        "queue.requeue",
        "Q",
        "retry: send the dead letters back to run again",
        _requeued_message,
        warning=_letters_warning,
        preview=repairs.preview(_requeue_of),
    ),
    _change(
        "queue.move",
        "M",
        "move waiting messages to another queue",
        _moved_message,
        argument="to queue",
        warning=_waiting_warning,
    ),
    _change(
        "agent.drain",
        "P",
        "pause: drain the host; it keeps its workers, accepts no new ones",
        _agent_message,
        when=_has_requested_status("running"),
    ),
    _change(
        "agent.evacuate",
        "M",
        "move the work to other agents, and drain the host",
        _evacuated_message,
        when=_has_requested_status("running", "paused"),
    ),
    _change(
        "agent.resume",
        "P",
        "resume: accept new workers again",
        _agent_message,
        when=_has_requested_status("paused", "stopped"),
    ),
    _change("agent.stop", "K", "stop the agent and its workers", _agent_message),
    _change(
        "agent.forget", "D", "delete: forget an agent that no longer exists", _reports("forgotten")
    ),
    _change(
        "worker.kill", "K", "stop: kill the worker; its agent starts a new one", _killed_message
    ),
    _change(
        "version.restore",
        "",
        "restore this version as a new one",
        _restored_message,
        preview=lambda control, target: plan_lines(restoring.plan(control, target.address)),
    ),
    replace(
        _change("call.cancel", "K", "stop: cancel the call", _cancelled_message),
        kinds=frozenset({"call", "approval"}),
    ),
)
