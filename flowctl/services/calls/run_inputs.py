"""Reads the input with which a run began, for `context.run_input`."""

from flowctl.errors import Refused
from flowctl.model.addresses import queue_prefix
from flowctl.model.calls.inputs import ARGUMENTS, as_json
from flowctl.model.calls.values import HIDDEN, Value
from flowctl.model.local_run import RunInput
from flowctl.portable.formats.references import ids_in
from flowctl.services.control import Control
lazy from flowctl.model.calls.secret_parameters import hidden_names


def for_executor(socket: str, given: Value) -> RunInput:
    """Return the input of a run's first call, or what its stand-in has of it.

    Raises:
        Refused: the input has a large value, or is hidden as a whole.
    """
    hidden: list[str] = []
    if given.content_type == HIDDEN:
        hidden = hidden_names(given) or []
        if not hidden:
            raise Refused("the input of this run is hidden; pass it on as an argument instead")
        given = Value(given.body)

    if ids_in(body := as_json(given)):
        raise Refused("the input of this run has a large value; pass it on as an argument instead")
    return socket, given.content_type == ARGUMENTS, body.decode(), hidden


def recorded(control: Control, network: str, run_id: str) -> tuple[str, Value]:
    """Return the socket of a run's first call, and its input or the stand-in for that.

    Raises:
        Refused: the input is not on record, or the run began in another network.
    """
    calls = control.store.traffic.calls
    call_id = run_id
    # A retry may be a new call in the same run, with an edited input.
    while retries := [call for call in calls.replays([call_id]) if call.run_id == run_id]:
        call_id = retries[-1].id
    if (given := calls.input(call_id) or calls.stand_in(call_id)) is None:
        raise Refused("the first call of this run is not on record; its task needs `track: all`")
    first = calls.get(call_id)
    if control.store.renaming.history().present(
        queue_prefix(first.network), first.received_at
    ) != queue_prefix(network):
        raise Refused(f"this run began in {first.network}, not in {network}")
    return first.socket, given
