"""Command line of `agentd`: parse the options, assemble the daemon, run it."""

import argparse
import logging
import os
import random
import re
import sys
from collections.abc import Sequence
from dataclasses import replace
from functools import partial
from math import inf
from pathlib import Path
from queue import SimpleQueue
from urllib.parse import quote

from msgspec import structs

import flowctl
from agentd.daemon import Daemon
from agentd.execution import worker_timeouts
from agentd.host.host_extensions import HostExtensions
from agentd.host.host_offer import HostOffer, parse_gpus, parse_memory
from agentd.host.isolation import Isolation
from agentd.host.resources import measure_host
from agentd.host.written_copies import WrittenCopies
from agentd.log_server import LogServer
from agentd.machine.machine import Machine
from agentd.provisioning.allowed_sources import check_patterns
from agentd.state_sync import StateSync, describe_agent
from agentd.supervisor.cache_keeper import CacheKeeper
from agentd.supervisor.event_sources import Builders, QueueItem, Watcher
from agentd.supervisor.idle_queues import IdleQueues
from agentd.supervisor.worker_processes import WorkerProcesses
from agentd.system import instance_lock
from agentd.worker.executors.cgroups import enable_memory_limits
from flowctl.base.clock import SystemClock
from flowctl.base.config import app_settings, toml_source
from flowctl.base.config.settings import REPLACED, Settings, load
from flowctl.base.daemons import log
from flowctl.base.daemons.daemon_options import add_health_options, add_version_option, epilog
from flowctl.base.daemons.hardening import hide
from flowctl.base.daemons.workers import agent_folder, agent_lock
from flowctl.base.deferred_imports import load_own_modules
from flowctl.errors import FlowError, InvalidInput, Misconfigured
from flowctl.model.cluster.labels import check_labels
from flowctl.model.cluster.reports import AgentBeat
from flowctl.model.synonyms import option
from flowctl.services import secret_keys
from flowctl.services.control import open_control
from flowctl.services.daemons.host_limits import usable_cores
lazy from agentd.health import serve

_log = logging.getLogger(__name__)
# -P: the folder that agentd was started in must not shadow modules of a worker.
WORKER = (sys.executable, "-P", "-m", "agentd.worker")
PRELOADED = (*WORKER[:-1], "agentd.worker.preloaded")
DESCRIPTION = (
    "Run the agent of this host: it starts and supervises the workers, until it is stopped."
)
SIGNALS = {
    "SIGTERM, SIGINT": (
        "exit; the workers keep running, except with --stop-workers or at a shutdown"
    ),
    "SIGHUP": "read the log level again",
}
EXAMPLES = "  agentd --slots 8 --label gpu=yes\n  agentd --port 8001 --stop-workers"
_NAME = re.compile(r"[A-Za-z0-9][A-Za-z0-9._-]{0,62}")


def main(arguments: Sequence[str] | None = None) -> None:
    """Run the agent of this host until it is stopped."""
    options = command_line().parse_args(arguments)
    hide()
    load_own_modules()

    try:
        settings = load(overrides={"agent": options.name})
        worker_timeouts.current()  # an invalid value would end every worker
        log.set_up(settings.log_level, settings.log_format)
        log.follow_file(settings.paths.logs)
        log.copy_journal_to(settings.paths.logs / f"agentd-{settings.agent}.log")
        log.reload_on_hangup(lambda: load().log_level)
        code = run(settings, options)
    except FlowError as error:
        sys.stderr.write(f"agentd: {error}\n")
        if error.remedy:
            sys.stderr.write(f"  {error.remedy}\n")
        code = 1
    sys.exit(code)


def run(settings: Settings, options: argparse.Namespace) -> int:
    """Assemble an agent and serve; return the exit code.

    Raises:
        Conflict: an agent of this name already runs in this home.
        InvalidInput: an option has an invalid value.
    """
    name = _check_name(settings.agent)
    check_patterns(settings.allowed_sources)
    _check_replaced_settings(settings)
    settings.paths.make()
    settings = replace(settings, secret_keys=lasting_keys(settings))
    enable_memory_limits()
    lock = instance_lock.acquire(agent_lock(agent_folder(settings.paths, name)), name)
    try:
        return _assemble(settings, name, options).run()
    finally:
        os.close(lock)


def _check_replaced_settings(settings: Settings) -> None:
    """Refuse to move the apps of named users to other users, where they would lack their files."""
    document = toml_source.read(settings.config).document
    named = [
        name for name in REPLACED if document.get(name) or os.environ.get(f"FLOWCTL_{name.upper()}")
    ]
    if named and not settings.app_users:
        raise Misconfigured(
            f"{named[0]} is no setting any more: each app runs as a user of its own",
            remedy='remove it; to keep the user of an app, write app_users = ["APP=USER"]',
        )


def lasting_keys(settings: Settings) -> Path:
    """Return the file with the keys for secrets.

    Workers outlive the copy that systemd passes to this agent.
    """
    if not settings.origin.get("secret_keys", "").startswith("credential "):
        return settings.secret_keys
    lasting_file = settings.paths.data / "secret.keys"
    try:
        known_keys = secret_keys.read(lasting_file)
        for key_id, private in secret_keys.read(settings.secret_keys).items():
            if key_id not in known_keys:
                secret_keys.add(lasting_file, private)
    except FlowError as error:
        _log.error("%s", error)
        return settings.secret_keys
    return lasting_file


def _assemble(settings: Settings, name: str, options: argparse.Namespace) -> Daemon:
    clock = SystemClock()
    inbox = SimpleQueue[QueueItem]()
    description = _describe(name, options)
    opener = partial(open_control, settings, name=f"agentd {name}")
    isolation = _isolate(settings, clock)

    worker_processes = WorkerProcesses(
        settings,
        name,
        program=WORKER,
        environ=os.environ,
        preloaded=PRELOADED,
        is_current=isolation.is_current,
    )
    machine = _machine(name, options)
    cache = CacheKeeper(settings, machine, inbox.put, clock, isolation)
    log_server = LogServer(
        opener,
        name,
        logs=settings.paths.logs,
        workers=worker_processes.folder,
        find_images=cache.unused_images,
        find_folders=cache.unused_folders,
    )
    host_offer = HostOffer(worker_processes.folder, memory=options.memory, gpus=options.gpu_devices)
    extensions = HostExtensions(settings.paths.data / f"extensions-{quote(name)}.json")
    copies = WrittenCopies(settings.paths.cache, clock)
    named_users = app_settings.values_in(settings.app_users)
    state_sync = StateSync(
        opener,
        description,
        inbox,
        clock=clock,
        folder=settings.paths.data,
        measure_host=lambda folder: structs.replace(
            measure_host(folder, host_offer.current(), copies.current(), named_users),
            heartbeat_interval=options.interval,
            cache_shortage=cache.shortage,
        ),
        extensions=extensions.current,
        set_requests=log_server.set_requests,
    )
    state_sync.on_assignments = cache.follow_processors
    daemon = Daemon(
        machine,
        worker_processes,
        state_sync=state_sync,
        builders=Builders(cache.build, inbox),
        watcher=Watcher(inbox, IdleQueues(opener, inbox, f"agentd {name}").watch),
        inbox=inbox,
        clock=clock,
        stop_workers=options.stop_workers,
    )
    host_offer.start()
    extensions.start()
    cache.start()
    if options.port:
        serve(daemon, options.host, options.port, clock)
    return daemon


def _isolate(settings: Settings, clock: SystemClock) -> Isolation:
    isolation = Isolation(settings, clock)
    isolation.open_folders()
    _log.info("%s", isolation.describe())
    return isolation


def _describe(name: str, options: argparse.Namespace) -> AgentBeat:
    return describe_agent(
        name,
        slots=_check_slots(options.slots),
        labels=parse_labels(options.label),
        port=options.port,
        version=flowctl.__version__,
    )


def _machine(name: str, options: argparse.Namespace) -> Machine:
    return Machine(
        name,
        jitter=random.random,
        interval=options.interval,
        drain_timeout=options.drain_timeout or worker_timeouts.current().drain_timeout,
        max_launching=2 * usable_cores() + 2,
    )


def parse_labels(texts: Sequence[str]) -> dict[str, str]:
    """Parse labels given as `key=value`.

    Raises:
        InvalidInput: a label is not of this form.
    """
    check_labels(texts)
    return {key: value for key, _, value in (text.partition("=") for text in texts)}


def _check_name(name: str) -> str:
    if not _NAME.fullmatch(name):
        raise InvalidInput(
            f'invalid agent name "{name}"',
            remedy="use letters, digits, dots, dashes and underscores, at most 63",
        )
    return name


def _check_slots(slots: int) -> int:
    usable = usable_cores()
    if slots > usable:
        _log.warning("offering %d slots, but this agent may use %d cores", slots, usable)
    return slots or usable


def command_line() -> argparse.ArgumentParser:
    """Return the parser of the options, with the help text."""
    parser = argparse.ArgumentParser(
        prog="agentd",
        description=DESCRIPTION,
        epilog=epilog(worker_timeouts.WorkerTimeouts, SIGNALS, EXAMPLES),
        formatter_class=argparse.RawDescriptionHelpFormatter,
    )

    parser.add_argument("--name", default="", help="name of this agent [default: the host name]")
    parser.add_argument(
        *option("slots"), dest="slots", metavar="N", type=_positive,
        default=os.environ.get("FLOWCTL_SLOTS") or 0,
        help="executors that this host runs at the same time [default: one per core]",
    )  # fmt: skip

    parser.add_argument(
        "--memory",
        metavar="SIZE",
        type=parse_memory,
        default=os.environ.get("FLOWCTL_MEMORY") or None,
        help="memory that processors can reserve on this host [default: all]",
    )
    parser.add_argument(
        "--gpu-devices", metavar="LIST", type=parse_gpus,
        default=os.environ.get("FLOWCTL_GPU_DEVICES") or None,
        help="GPUs that processors can reserve, such as 0,1, or none [default: all]",
    )  # fmt: skip
    parser.add_argument(
        "--label", action="append", default=[], metavar="KEY=VALUE",
        help="label that processors can require, such as gpu=yes (repeatable)",
    )  # fmt: skip

    add_health_options(parser, "/health and /metrics (Prometheus)")
    parser.add_argument(
        "--interval", type=_seconds, default=4.0, metavar="SECONDS",
        help="time between heartbeats [default: 4]",
    )  # fmt: skip

    parser.add_argument(
        "--stop-workers", action="store_true", help="stop the workers, too, when the agent stops"
    )
    parser.add_argument(
        "--drain-timeout", type=_duration, default=0.0, metavar="SECONDS",
        help="time for running calls to end after SIGTERM with --stop-workers [default: no limit]",
    )  # fmt: skip

    add_version_option(parser, flowctl.__version__)
    return parser


def _positive(text: str) -> int:
    number = int(text)
    if number < 1:
        raise argparse.ArgumentTypeError("must be at least 1")
    return number


def _seconds(text: str) -> float:
    number = float(text)
    if not 0.1 <= number <= 60:
        raise argparse.ArgumentTypeError("must be between 0.1 and 60 seconds")
    return number


def _duration(text: str) -> float:
    number = float(text)
    if not 0 < number < inf:
        raise argparse.ArgumentTypeError("must be a number of seconds above 0")
    return number


if __name__ == "__main__":
    main()
