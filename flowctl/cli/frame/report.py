"""Print errors with their remedies, as JSON if the output format is JSON."""

import json
import os
import re
import stat
import traceback
from collections.abc import Sequence
from typing import Any

from flowctl.base import exit_codes
from flowctl.base.config.paths import find_paths
from flowctl.cli.frame.flags import requests_json
from flowctl.cli.frame.streams import write_stderr
from flowctl.cli.frame.typer_internals import error_message, failed_command
from flowctl.errors import FlowError, Misconfigured, NotFound, Problem, RecipeError, TooLarge
from flowctl.output.render.basics.kinds import KINDS, is_kind, kind_of, plural_of
lazy from flowctl.base.text.formatting import size


def report_error(error: FlowError, words: Sequence[str]) -> int:
    """Print an expected error; return the exit code."""
    code = exit_codes.code_of(error)
    if "--debug" in words:
        write_stderr("".join(traceback.format_exception(error)))

    details: dict[str, Any] = {}
    lines: list[str] = []
    if isinstance(error, NotFound):
        details = {"object": f"{error.kind}/{error.name}", "near": error.near}
    if isinstance(error, RecipeError):
        details = {"problems": [_problem(error.source, problem) for problem in error.problems]}
        lines = [_line(error.source, problem) for problem in error.problems]
    if error.outcomes:
        details["may_be_accepted"] = error.may_be_accepted
        details["unconfirmed"] = error.unconfirmed

    remedy = error.remedy or _listing_of(error)
    _print_error(type(error).__name__, code, error.message, remedy, words, details, lines)
    return code


def _listing_of(error: FlowError) -> str:
    """Return the command that lists the existing objects of the missing kind."""
    if isinstance(error, NotFound) and is_kind(error.kind):
        return f"flowctl ls {plural_of(kind_of(error.kind))}"
    return ""


def report_usage(error: Exception, words: Sequence[str]) -> int:
    """Print an error in the command line; return the exit code."""
    path = failed_command(error) or "flowctl"
    message = error_message(error).rstrip(".")
    remedy = f"{path} --help"
    # Typer passes on the words of pydantic.
    message = re.sub(r"Input should be (a valid \w+), unable to parse.*", r"expected \1", message)
    message = message.replace(": Value error, ", ": ", 1)
    if message.startswith("Missing argument 'KIND"):
        message = "which kind?"
        remedy = f"{path} KIND, one of app, {', '.join(KINDS)}"
    _print_error("Usage", exit_codes.USAGE, message, remedy, words, {}, [])
    return exit_codes.USAGE


def out_of_memory(words: Sequence[str]) -> FlowError:
    """Return the error of a command that ran out of memory, with the size of a file on stdin."""
    if not any(word == "-" or word.endswith("=-") for word in words):
        return TooLarge("the command ran out of memory", remedy="give it more, or less to do")
    status = os.fstat(0)
    length = f" of {size(status.st_size)}" if stat.S_ISREG(status.st_mode) else ""
    return TooLarge(
        f"the input{length} does not fit into the memory of this process",
        remedy="send its path or URL, its lines with --each, or from Python a FileCopy, "
        "which is streamed",
    )


def report_crash(error: Exception, words: Sequence[str]) -> int:
    """Print an internal error; its traceback goes to the log unless --debug is given."""
    text = "".join(traceback.format_exception(error))
    if "--debug" in words:
        write_stderr(text)
        remedy = ""
    else:
        file = _keep(text)
        remedy = f"see the traceback in {file}" if file else "add --debug for the traceback"
    sentence = f"internal error: {type(error).__name__}: {error}"
    _print_error("Internal", exit_codes.FAILED, sentence, remedy, words, {}, [])
    return exit_codes.FAILED


def _print_error(
    kind: str,
    code: int,
    message: str,
    remedy: str,
    words: Sequence[str],
    details: dict[str, Any],
    lines: list[str],
) -> None:
    if requests_json(words):
        body = {"code": code, "kind": kind, "message": message, "hint": remedy, **details}
        text = json.dumps({"error": body}, ensure_ascii=False)
    else:
        hints = [f"try: {remedy}"] if remedy else []
        text = "\n".join([f"error: {message}", *lines, *hints])
    write_stderr(text + "\n")


def _line(source: str, problem: Problem) -> str:
    """Return a problem in the form that editors parse: `file:line:column: message`."""
    source = problem.source or source
    return f"{source}:{problem}" if problem.line else f"{source}: {problem}"


def _problem(source: str, problem: Problem) -> dict[str, Any]:
    return {
        "file": problem.source or source,
        "line": problem.line,
        "column": problem.column,
        "path": problem.path,
        "message": problem.message,
        "hint": problem.remedy,
    }


def _keep(text: str) -> str:
    """Append a traceback to the log file; return its path, or an empty text if that fails."""
    try:
        file = find_paths(os.environ).logs / "flowctl.log"
        file.parent.mkdir(parents=True, exist_ok=True, mode=0o700)
        with file.open("a", encoding="utf-8", errors="backslashreplace") as log:
            log.write(text)
    except OSError, Misconfigured:
        return ""
    return str(file)
