"""Writes the result of a call; what it refers to is read from the store of large values."""

import sys
from collections.abc import Iterable

from flowctl.base.text.formatting import harmless
from flowctl.cli.frame.flags import Flags, OutputFormat
from flowctl.cli.frame.handled_options import note_handled
from flowctl.cli.frame.output import emit, emit_json, print_message, show_document, show_rows
from flowctl.model.calls.values import JSON, Value, unmarked_value
from flowctl.output.render.basics.message_bodies import with_descriptions
from flowctl.output.render.calls.call_tables import exact_body_value
from flowctl.portable.formats.references import MARK, whole_reference
from flowctl.services.control import Control
lazy from flowctl.services.values.payloads import content, self_contained


def write_result(control: Control, result: Value, flags: Flags) -> None:
    """Write a result: JSON in the output format; text, bytes, files, arrays, tables unmodified."""
    marked = result
    result = unmarked_value(marked)

    if flags.output in (OutputFormat.YAML, OutputFormat.JSON) or flags.jq:
        show_document(exact_body_value(whole_result(control, result)), flags)
    elif flags.output is OutputFormat.CSV:
        value = exact_body_value(whole_result(control, result))
        show_rows(value if isinstance(value, list) else [value], flags)
    elif sys.stdout.isatty():
        note_handled("-o jsonl")
        shown = with_descriptions(marked)
        emit(harmless(shown.body.decode(errors="replace")).rstrip("\n") + "\n")
        if shown.body != result.body:
            print_message(flags, "redirect the output to a file or a pipe to get the whole value")
    elif result.content_type != JSON:
        _write_bytes([result.body])
    elif whole_reference(result.body):
        _write_stored(control, result)
    else:
        emit_json(whole_result(control, result).body.decode(errors="replace").rstrip("\n") + "\n")


def whole_result(control: Control, result: Value) -> Value:
    """Return a result with the stored values that it refers to."""
    if MARK not in result.body:
        return unmarked_value(result)

    return unmarked_value(self_contained(control, result))


def _write_stored(control: Control, result: Value) -> None:
    content_type, chunks = content(control, result)
    if content_type == JSON:
        emit_json(b"".join(chunks).decode(errors="replace") + "\n")
    else:
        _write_bytes(chunks)


def _write_bytes(chunks: Iterable[bytes]) -> None:
    sys.stdout.flush()
    sys.stdout.buffer.writelines(chunks)
    sys.stdout.buffer.flush()
