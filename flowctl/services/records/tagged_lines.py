"""Adds to log lines the tags that their calls belong to (`call_tags.py`)."""

from collections import defaultdict
from collections.abc import Mapping, Sequence

from msgspec.structs import replace

from flowctl.model.calls.tags import Tag, tags_text
from flowctl.services.control import Control
from flowctl.services.logs.log_tail import Piece
from flowctl.services.logs.logs import Line
from flowctl.services.logs.remote_logs import MergedLogs
lazy from flowctl.services.records import call_tags, tags


def with_tags(control: Control, lines: Sequence[Line]) -> list[Line]:
    """Return lines with those of their tags that the user may see."""
    call_ids = defaultdict[str, set[str]](set)
    for line in lines:
        if line.run_id:
            call_ids[line.run_id].add(line.call_id)

    texts: dict[tuple[str, str], str] = {}
    for run_id, of_run in (tags.of_runs(control, call_ids) if call_ids else {}).items():
        if call_tags.are_common(of_run):
            by_call: Mapping[str, Sequence[Tag]] = dict.fromkeys(call_ids[run_id], of_run)
        else:
            by_call = call_tags.of_calls(control, run_id, call_ids[run_id])
        texts |= {(run_id, call_id): tags_text(own) for call_id, own in by_call.items()}

    return [
        replace(line, tags=text) if (text := texts.get((line.run_id, line.call_id))) else line
        for line in lines
    ]


def poll_with_tags(tail: MergedLogs, control: Control) -> Piece:
    """Return the new lines of logs that are followed, with their tags."""
    piece = tail.poll(control)
    return replace(piece, lines=tuple(with_tags(control, piece.lines)))
