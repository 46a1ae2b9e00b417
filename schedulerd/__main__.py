"""Command line of `schedulerd`: read settings and policy, handle signals, run the daemon."""

import argparse
import gc
import os
import signal
import socket
import sys
from collections.abc import Sequence
from dataclasses import replace

import flowctl
from flowctl.base.config import settings
from flowctl.base.daemons import log
from flowctl.base.daemons.daemon_options import (
    add_health_options,
    add_version_option,
    epilog,
    read_timeouts,
)
from flowctl.base.daemons.hardening import hide
from flowctl.base.deferred_imports import load_own_modules
from flowctl.errors import FlowError, Misconfigured
from flowctl.services.control import open_control
from schedulerd import features
from schedulerd.daemon import Daemon
from schedulerd.policy import Policy
lazy from schedulerd.health import serve

DESCRIPTION = (
    "Run a scheduler: the leading one places work on agents, runs schedules and raises alerts."
)
SIGNALS = {
    "SIGTERM, SIGINT": "exit; another scheduler takes over within a second",
    "SIGHUP": "read the log level again",
}
EXAMPLES = "  schedulerd --name scheduler-2"


def main(arguments: Sequence[str] | None = None) -> int:
    """Run a scheduler until SIGTERM or SIGINT; return the exit code."""
    options = command_line().parse_args(arguments)
    hide()
    load_own_modules()
    try:
        # A network in the environment limits what users see, never what is scheduled.
        chosen = replace(settings.load(), network="")
        policy = read_timeouts(Policy, os.environ)
    except Misconfigured as error:
        return _fail(error, 2)
    log.set_up(chosen.log_level, chosen.log_format)
    log.follow_file(chosen.paths.logs)
    log.copy_journal_to(chosen.paths.logs / "schedulerd.log")
    chosen = replace(chosen, adaptors=(*chosen.adaptors, *features.adaptors_of(os.environ)))
    try:
        with open_control(chosen, name=f"schedulerd {options.name}") as control:
            daemon = Daemon(control, policy, options.name, observe=options.observe)
            if options.port:
                serve(daemon, options.host, options.port, control.clock)
            _listen(daemon)
            gc.freeze()  # each full collection would visit all modules again
            daemon.run()
    except FlowError as error:
        return _fail(error, 1)
    return 0


def command_line() -> argparse.ArgumentParser:
    """Return the parser of the options, with the help text."""
    parser = argparse.ArgumentParser(
        prog="schedulerd",
        description=DESCRIPTION,
        epilog=epilog(Policy, SIGNALS, EXAMPLES),
        formatter_class=argparse.RawDescriptionHelpFormatter,
    )

    parser.add_argument(
        "--name",
        default=socket.gethostname(),
        help="name in `flowctl ls schedulers` [default: the host name]",
    )
    parser.add_argument(
        "--observe", action="store_true", help="log what would be done, but change no deployment"
    )
    add_health_options(parser, "/health")
    add_version_option(parser, flowctl.__version__)

    return parser


def _listen(daemon: Daemon) -> None:
    for number in (signal.SIGTERM, signal.SIGINT):
        signal.signal(number, lambda *_: daemon.stop())
    log.reload_on_hangup(lambda: settings.load().log_level)


def _fail(error: FlowError, code: int) -> int:
    remedy = f" ({error.remedy})" if error.remedy else ""
    sys.stderr.write(f"schedulerd: {error}{remedy}\n")
    return code


if __name__ == "__main__":
    sys.exit(main())
