"""Lets a composition begin at a step, with the recorded inputs of an earlier run of its task."""

from msgspec import structs

from flowctl.errors import InvalidInput
from flowctl.model.calls.canvas import Launch, Step, node_id
from flowctl.model.calls.commits import Finished
from flowctl.model.calls.inputs import restore
from flowctl.model.calls.messages import Failure
from flowctl.model.calls.pointers import Path
from flowctl.model.calls.values import Value
from flowctl.model.ids import CallId
from flowctl.model.states import CallStatus
from flowctl.planning.resumed_canvas import from_step
from flowctl.portable.formats.references import KEY, ids_in
from flowctl.state.db.database import Database
from flowctl.state.db.rows import select
from flowctl.state.db.traffic_tables import CallRow


def resume(database: Database, outcome: Finished, launch: Launch) -> None:
    """Cut the canvas that an outcome starts, or let its call fail if that is impossible."""
    former_call, _, socket = launch.resumes.partition(" ")
    values = list(launch.canvas.values)

    def former_input(path: Path, step: Step) -> Value | None:
        is_same = CallRow.id == node_id(CallId(former_call), path), CallRow.socket == step.socket
        rows = select(database, [CallRow.input, CallRow.input_type], *is_same)
        given = restore(*rows[0]) if rows else None
        values.extend({KEY: id_} for id_ in ids_in(given.body if given else b""))
        return given

    try:
        program = from_step(launch.canvas.program, socket, former_input)
    except InvalidInput as error:
        failure = Failure(type="malformed", message=error.message)
        outcome.call = structs.replace(
            outcome.call,
            status=CallStatus.FAILED,
            failure=failure,
            finished_at=database.clock.now(),
        )
        outcome.launch = None
        return

    canvas = structs.replace(launch.canvas, program=program, values=tuple(values))
    outcome.launch = Launch(canvas=canvas, input=launch.input)
