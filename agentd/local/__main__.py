"""`python -m agentd.local FILE`: run the flow described in a file, and write the result."""

import logging
import os
import signal
import sys
from contextlib import ExitStack
from functools import partial
from pathlib import Path

from msgspec.structs import replace

from agentd.local.debugger_clock import debugger_clock
from agentd.local.debugger_quit import DebuggerQuit, prompts
from agentd.local.local_control import LocalControl, open_local
from agentd.local.local_queue import LocalQueue
from agentd.local.processor_runner import load_runners
from agentd.runtime.child_processes import prepare_processes
from agentd.runtime.log_records import show_log_records
from agentd.runtime.process import die_with
from flowctl.base.config.settings import load
from flowctl.errors import FlowError
from flowctl.model.local_run import Ending, LocalRunRequest, read, write
from flowctl.services.local.prompt_marker import set_marker
lazy from agentd.local.comparison import compare

INTERRUPTED = 130


def main(arguments: list[str]) -> int:
    """Run a flow; return the exit status."""
    file = Path(arguments[-1])
    die_with(os.getppid())
    signal.signal(signal.SIGTERM, signal.default_int_handler)
    try:
        run_request = read(file.read_bytes(), LocalRunRequest)
        show_log_records()
        prepare_processes()
        for logger_name in ("agentd", "call", "flowctl"):
            logging.getLogger(logger_name).setLevel(logging.WARNING)

        with ExitStack() as stack:
            stack.enter_context(debugger_clock.watching(partial(set_marker, file)))
            if not run_request.capture:
                _show_output()
                stack.enter_context(prompts.ending_at_quit())
            elif sys.breakpointhook is sys.__breakpointhook__:  # an editor has its own
                sys.breakpointhook = _skip_breakpoint

            local = stack.enter_context(open_local(load()))
            ending = (_compare if run_request.comparison else _run)(local, run_request, file)
    except FlowError as error:
        ending = Ending(trouble=error.message, remedy=error.remedy)
    except KeyboardInterrupt:
        return INTERRUPTED
    file.write_bytes(write(ending))
    return 0


def _run(local: LocalControl, run_request: LocalRunRequest, file: Path) -> Ending:
    runners = list(load_runners(local.control, run_request))
    if run_request.capture:
        file.write_bytes(b"")  # the code is loaded: the time limit begins

    local_queue = LocalQueue(local, runners, run_request)
    try:
        local_queue.run()
    except DebuggerQuit:
        if not prompts.is_post_mortem:
            raise
        prompts.has_quit = False  # the command still reports the failure
        return replace(local_queue.ending(), stopped="stopped in the debugger")
    finally:
        for runner in runners:
            runner.stop()

    return local_queue.ending()


def _compare(local: LocalControl, run_request: LocalRunRequest, _file: Path) -> Ending:
    compare(local, run_request)
    return Ending()


def _skip_breakpoint(*_arguments: object, **_options: object) -> None:
    sys.stderr.write("breakpoint() is skipped here; to stop at it, use `flowctl run --local`\n")


def _show_output() -> None:
    """Show what code in containers prints, which arrives as log records.

    Other code uses the terminal.
    """
    printed = logging.getLogger("call")
    printed.addHandler(logging.StreamHandler(sys.stdout))
    printed.setLevel(logging.INFO)
    printed.propagate = False


if __name__ == "__main__":
    sys.exit(main(sys.argv[1:]))
