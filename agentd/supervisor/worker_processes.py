"""The worker processes of this agent and their files; executes commands and decides nothing.

The files are in one private folder per agent: an assignment, a status file and a registry entry for
each worker. A process whose last argument is a file in that folder is one of our workers.

Each worker has a random `token` among its arguments, and in the environment of its executors. The
token distinguishes a worker from a process that has reused the pid, and finds the processes that
the worker left. A file `.bell` is a named pipe by which agent and worker wake each other. The
README of agentd lists all files.
"""

import logging
import os
import secrets
import shutil
import signal
from collections.abc import Callable, Container, Iterator, Mapping, Sequence
from contextlib import suppress
from dataclasses import dataclass
from pathlib import Path
from urllib.parse import quote

import msgspec

from agentd.containers import engine
from agentd.containers.leftovers import remove_in_background
from agentd.execution import cluster_variables, worker_timeouts
from agentd.execution.fork_requests import SpareKind
from agentd.execution.identity import Identity as WorkerIdentity
from agentd.execution.identity import read_identity
from agentd.execution.sandbox import Sandbox
from agentd.execution.temporary_folders import clean_up_after_worker
from agentd.host import gpu_assignments, processes
from agentd.host.app_records import FOLDER as APPS
from agentd.host.processes import Identity
from agentd.machine.daemon_actions import RecordIdle, StartWorker, UpdateProject
from agentd.machine.exit_reasons import truncate
from agentd.machine.inputs import (
    UNKNOWN_VERSION,
    Adopted,
    AssignmentsRead,
    BuiltEnvironment,
    CanaryBuild,
    Exited,
    IdleRecovered,
    Key,
    Started,
    StartFailed,
    WorkerGone,
    WorkerReport,
)
from agentd.supervisor.preloaded_process import ForkedWorkers, PreloadedProcess, SpareWorker
from agentd.supervisor.worker_news import WorkerNews
from agentd.supervisor.worker_registry import RegistryEntry, WorkerRegistry
from agentd.system import linux
from agentd.worker.call.status_file import read_status
from flowctl.base.config.settings import Settings
from flowctl.base.daemons.workers import (
    CANCELLATION_SIGN,
    CUT_SIGNAL,
    agent_folder,
    agent_heartbeat,
    agent_watch_sign,
    stop_marker,
)
from flowctl.base.failpoints import reach
from flowctl.base.system import wakeup
from flowctl.base.system.files import write_atomically
from flowctl.base.text.formatting import first_of, printable
from flowctl.errors import Misconfigured
from flowctl.portable.tasks.lasting_folder import FILES_VARIABLE

_log = logging.getLogger(__name__)
_ROOT = Path(__file__).resolve().parents[2]
_INHERITED = (
    worker_timeouts.VARIABLES
    | engine.VARIABLES
    | {
        *("PATH", "HOME", "LANG", "LANGUAGE", "TZ", "TMPDIR", "USER", "LOGNAME", "SHELL"),
        "FLOWCTL_FAILPOINT",
    }
)
_INHERITED_PREFIXES = ("LC_", "PYTHON", "AWS_", *engine.PREFIXES)
"""Those of AWS are for a bucket of large values; executors do not get them."""
_TAIL = 2000
_HEARTBEAT_TEXT = b"This agent runs: this file is rewritten every two seconds.\n" * 4


@dataclass(frozen=True, slots=True)
class Process:
    """A running worker."""

    name: str
    key: Key
    pid: int
    pidfd: int
    token: str
    uid: int | None = None
    """The user of its executors; None for that of the agent."""


class WorkerProcesses:
    """Starts, recovers, signals and reaps the workers of one agent."""

    def __init__(
        self,
        settings: Settings,
        agent: str,
        *,
        program: Sequence[str],
        environ: Mapping[str, str],
        preloaded: Sequence[str] = (),
        is_current: Callable[[str, Sandbox | None], bool] = lambda _network, _sandbox: True,
    ) -> None:
        """Take the program of a worker, and that of a process that forks workers, if any.

        `is_current` tells whether a network may still get the sandbox that an earlier agent made.
        """
        self.folder = agent_folder(settings.paths, agent)
        self.folder.mkdir(parents=True, exist_ok=True, mode=0o700)

        self._agent = agent
        self._program = tuple(program)
        self._environment = _inherited_environment(environ) | settings.environment()
        self._settings = settings
        self._is_current = is_current
        self._heartbeat = agent_heartbeat(self.folder)
        self.wakeup_pipe = self.folder.with_name(f"{self.folder.name}.bell")
        """Pipe that workers write to after updating their status file."""

        self._logs = settings.paths.logs / "workers"
        self._registry = WorkerRegistry(self.folder)
        self._processes: dict[Key, Process] = {}
        self._news = WorkerNews()
        forking = PreloadedProcess(preloaded, self._environment)
        self._forks = ForkedWorkers(forking, agent) if preloaded else None

    def recover(self) -> Iterator[Adopted | WorkerGone | IdleRecovered]:
        """Yield the workers started before this agent restarted, and supervise those that run."""
        running = {path: pid for pid, path in processes.scan(self.folder)}
        for entry in self._registry.read():
            pid = running.pop(self._path(entry.name, "json"), 0)
            yield self._adopt(entry, entry.identity or _identify(pid, entry.token))
        for path, pid in running.items():
            if stray := self._recover_unregistered(path, pid):
                yield self._adopt(stray, stray.identity)
        for idle in self._registry.read_idle():
            self._prepare(idle.key)
            yield idle
        self._remove_containers()
        tokens = {process.token for process in self._processes.values()}
        gpu_assignments.release_others(self.folder, tokens)

    def _adopt(self, entry: RegistryEntry, identity: Identity | None) -> Adopted | WorkerGone:
        pidfd = _open_pidfd(identity, entry.token)
        if identity is None or pidfd is None:
            self._clean_up(entry.name, entry.token)
            return WorkerGone(entry.key, entry.name)

        if entry.identity is None:
            self._registry.write(msgspec.structs.replace(entry, identity=identity))
        self._processes[entry.key] = Process(
            entry.name, entry.key, identity.pid, pidfd, entry.token, _uid_of(entry.environment)
        )

        # Without an environment, the next worker gets a new build, and so the present sandbox.
        environment = entry.environment
        if environment and not self._is_current(entry.key.network, environment.sandbox):
            environment = None

        version = entry.version
        if processes.has_lost_tmp(entry.token):
            _log.warning("worker %s is replaced: its temporary folder was removed", entry.name)
            version = UNKNOWN_VERSION

        return Adopted(
            key=entry.key,
            name=entry.name,
            pid=identity.pid,
            version=version,
            environment=environment,
            restarts=entry.restarts,
        )

    def _recover_unregistered(self, path: Path, pid: int) -> RegistryEntry | None:
        """Return an entry for a running worker of ours that has no registry entry."""
        try:
            registered = read_identity(str(path))
        except Misconfigured:
            return None

        identity = _identify(pid, registered.token)
        if identity is None:
            return None

        key = Key(registered.network, registered.deployment)
        return RegistryEntry(
            name=registered.worker,
            key=key,
            token=registered.token,
            version=UNKNOWN_VERSION,
            environment=None,
            identity=identity,
        )

    def prepare_starts(self) -> bool:
        """Begin to import the modules of workers; return False while a start should wait."""
        if self._forks is None:
            return True
        self._forks.preloaded.prepare()
        return not self._forks.preloaded.is_loading()

    def start(self, command: StartWorker) -> Started | StartFailed:
        """Start a worker; it is registered before it begins, and with its pid once known."""
        spare = self._forks.take(command, self._log_path(command.name)) if self._forks else None
        entry = RegistryEntry(
            name=command.name,
            key=command.key,
            token=spare.token if spare else secrets.token_hex(16),
            version=command.version,
            environment=command.environment,
            restarts=command.restarts,
            identity=processes.identify(spare.pid) if spare else None,
        )

        try:
            pid = self._spawn(command, entry, spare)
            pidfd = linux.pidfd_open(pid)
        except OSError as error:
            if spare:
                spare.dismiss()
            self._clean_up(command.name, entry.token)
            # It was forked: only our own children wait until we reap them.
            if isinstance(error, ProcessLookupError | ConnectionError):
                tail = _read_tail(self._log_path(command.name))
                return StartFailed(command.key, truncate("the worker ended while it started", tail))
            return StartFailed(command.key, f"the worker cannot be started: {error}")

        self._processes[command.key] = Process(
            command.name, command.key, pid, pidfd, entry.token, _uid_of(command.environment)
        )
        if spare is None:
            self._register_pid(entry, pid)
        return Started(command.key, pid)

    def _spawn(self, command: StartWorker, entry: RegistryEntry, spare: SpareWorker | None) -> int:
        # A message may wait for a forked worker, and no process outlives a power cut.
        self._registry.write(entry, is_durable=spare is None)
        reach("agent.journaled")
        path = self._write_assignment(command, entry.token)
        log = self._log_path(command.name)
        if spare:
            spare.begin(path, log)
        program = [*self._program, entry.token, str(path)]
        pid = spare.pid if spare else processes.spawn(program, self._environment, log)
        reach("agent.spawned")
        return pid

    def _prepare(self, key: Key) -> None:
        if self._forks:
            self._forks.expect(key)

    def keep_spare(self, executor: SpareKind | None) -> None:
        """Keep a worker ready for the next message: see `ForkedWorkers.keep`."""
        if self._forks:
            self._forks.keep(executor)

    def _register_pid(self, entry: RegistryEntry, pid: int) -> None:
        try:
            self._registry.write(msgspec.structs.replace(entry, identity=processes.identify(pid)))
        except OSError as error:
            # The entry without a pid remains: a restarted agent finds the worker by its token.
            _log.warning("cannot register the pid of worker %s: %s", entry.name, error)

    def _write_assignment(self, command: StartWorker, token: str) -> Path:
        path = self._path(command.name, "json")
        status = self._path(command.name, "status")
        status.unlink(missing_ok=True)

        spec = command.assignment.processor.spec
        sandbox = command.environment.sandbox
        is_project = bool(spec.source.snapshot)
        assignment = WorkerIdentity(
            worker=command.name,
            deployment=command.key.deployment,
            network=command.key.network,
            agent=self._agent,
            python=command.environment.python,
            paths=command.environment.paths,
            status=str(status),
            commit=command.environment.commit,
            generation=command.version.generation if is_project else -1,
            built_generation=command.version.generation,
            engine=command.environment.engine,
            image=command.environment.image,
            packages=command.environment.packages,
            preload=command.environment.preload,
            files=command.environment.files,
            token=token,
            crashes=command.crashes,
            secret_keys=str(self._settings.secret_keys),
            allowed_sources=self._settings.allowed_sources,
            sandbox=sandbox,
            predecessors=self._end_predecessors(command),
            cache=str(self._settings.paths.cache),
            cluster_variables={} if sandbox else cluster_variables.offered_to(spec, self._settings),
            wakeup_pipe=str(self._path(command.name, "bell")),
        )

        write_atomically(path, msgspec.json.encode(assignment), is_durable=False)
        return path

    def _end_predecessors(self, command: StartWorker) -> tuple[int, ...]:
        """Drain the workers of an app that have its former user, and return their pids."""
        uid = _uid_of(command.environment)
        former = [
            process
            for process in self._processes.values()
            if process.key.network == command.key.network and process.uid != uid
        ]

        for process in former:
            _log.info("worker %s is replaced: its app gets another user", process.name)
            self.drain(process.key)
        return tuple(process.pid for process in former)

    def update_project(self, command: UpdateProject) -> None:
        """Write another environment into a worker's assignment file; on failure, end the worker."""
        if command.key not in self._processes:
            return

        name = self._processes[command.key].name
        built = command.environment
        path = self._path(name, "json")
        generation = command.version.generation

        try:
            present = read_identity(str(path))
            assignment = msgspec.structs.replace(
                present,
                python=built.python,
                paths=built.paths,
                commit=built.commit,
                engine=built.engine,
                image=built.image,
                packages=built.packages,
                preload=built.preload,
                sandbox=built.sandbox,
                generation=generation if present.generation >= 0 else -1,
                built_generation=generation,
            )
            write_atomically(path, msgspec.json.encode(assignment), is_durable=False)
        except (OSError, Misconfigured) as error:
            _log.warning("worker %s is replaced: %s", name, error)
            self.drain(command.key)

        wakeup.notify(self._path(name, "bell"))

    def offer_canary(self, build: CanaryBuild) -> None:
        """Write a canary's environment into a file of its worker; on failure, end the worker."""
        if process := self._processes.get(build.key):
            try:
                content = msgspec.json.encode(build)
                write_atomically(self._path(process.name, "canary"), content, is_durable=False)
            except OSError as error:
                _log.warning("worker %s is replaced: %s", process.name, error)
                self.drain(build.key)
            wakeup.notify(self._path(process.name, "bell"))

    def drain(self, key: Key) -> None:
        """Have a worker finish its calls and exit."""
        self._signal(key, signal.SIGTERM)

    def cut_short(self, key: Key) -> None:
        """Have a worker interrupt its calls and exit."""
        self._signal(key, CUT_SIGNAL)

    def kill(self, key: Key) -> None:
        """Kill a worker."""
        self._signal(key, signal.SIGKILL)

    def _signal(self, key: Key, number: signal.Signals) -> None:
        if process := self._processes.get(key):
            processes.send(process.pidfd, number)

    def reap(self, key: Key) -> Exited:
        """Reap a worker that has ended and return how."""
        process = self._processes.pop(key)
        code = processes.reap(process.pidfd)
        if code is None and self._forks:
            code = self._forks.preloaded.exit_code(process.pid)
        report = read_status(str(self._path(process.name, "status")))
        self._clean_up(process.name, process.token)
        self._remove_containers()
        was_idle = report is not None and report.is_idle
        return Exited(key, code, _read_tail(self._log_path(process.name)), was_idle)

    def record_idle(self, command: RecordIdle) -> None:
        """Record on disk whether a deployment is idle."""
        try:
            self._registry.write_idle(command)
            if command.served:
                self._prepare(command.key)
        except OSError as error:
            # After a restart, the agent starts its worker.
            _log.warning("cannot record that %s is idle: %s", command.key, error)

    def _clean_up(self, name: str, token: str) -> None:
        """Remove the files of a worker that has ended, except its log."""
        if left := processes.kill_family(token):
            _log.warning("worker %s left %d processes, which were killed", name, left)

        scratch = self._path(name, "scratch")
        clean_up_after_worker(scratch, token)
        of_apps = list((self._settings.paths.data / APPS).glob(f"*/{token}")) if token else []
        places = [scratch, *(folder / "scratch" for folder in of_apps)]
        files = sorted(file for place in places for file in place.glob("[!.]*"))
        if written := [printable(file.name) for file in files]:
            _log.warning(
                "deleting %s from the temporary folder of worker %s; tasks can keep files in $%s",
                first_of(written),
                name,
                FILES_VARIABLE,
            )
        for folder in (scratch, *of_apps):
            shutil.rmtree(folder, ignore_errors=True)

        gpu_assignments.release_worker(self.folder, token)
        for ending in ("json", "status", "bell", "code", "canary"):
            self._path(name, ending).unlink(missing_ok=True)
        self._registry.delete(name)

    def _remove_containers(self) -> None:
        """Remove the containers of ended workers; call it only when all others are known."""
        remove_in_background(
            self._settings.paths.cache,
            self.folder,
            lambda: {process.token for process in list(self._processes.values())},
        )

    def announce(self, read: AssignmentsRead) -> None:
        """Wake the workers for which anything has changed since the last reading."""
        self.notify_workers(self._news.concerned(read, gpu_assignments.read_offer(self.folder)))

        if self._news.has_cancellations(read):
            for process in self._processes.values():
                wakeup.notify(self._path(process.name, "bell"), CANCELLATION_SIGN)

    def notify_workers(self, keys: Container[Key] | None = None) -> None:
        """Have the workers of these deployments, or all, read their assignments now."""
        for process in self._processes.values():
            if keys is None or process.key in keys:
                wakeup.notify(self._path(process.name, "bell"))

    def show_watching(self, *, is_watching: bool) -> None:
        """Signal to the workers whether they may leave it to this agent to watch the database."""
        sign = agent_watch_sign(self.folder)
        with suppress(OSError):  # workers ignore a sign that is missing or old
            if is_watching:
                sign.touch()
            else:
                sign.unlink()

    def close(self) -> None:
        """Leave the workers to themselves, and end the preloaded process."""
        self.show_watching(is_watching=False)
        if self._forks:
            self._forks.preloaded.close()

    def pidfd(self, key: Key) -> int:
        """Return a descriptor that becomes readable when this worker ends."""
        return self._processes[key].pidfd

    def read_reports(self) -> dict[str, WorkerReport]:
        """Return the status files of the workers, by name."""
        names = [process.name for process in self._processes.values()]
        reports = {name: read_status(str(self._path(name, "status"))) for name in names}
        return {name: report for name, report in reports.items() if report is not None}

    def renew_heartbeat(self) -> bool:
        """Rewrite the heartbeat file that workers check; return whether that succeeded."""
        try:
            # A new file, as workers write their status: a full disk refuses it, but not a touch.
            write_atomically(self._heartbeat, _HEARTBEAT_TEXT, is_durable=False)
        except OSError as error:
            _log.warning("%s cannot be written: %s", self._heartbeat, error.strerror)
            # Workers read only its time, and would exit as orphans.
            with suppress(OSError):
                os.utime(self._heartbeat)
            return False
        return True

    def mark_stopping(self) -> None:
        """Signal to `flowctl down` that this agent has received a stop signal, from any sender."""
        with suppress(OSError):  # it must stop on a full disk, too
            self._stop_marker().touch()

    def _stop_marker(self) -> Path:
        identity = processes.identify(os.getpid())
        return stop_marker(
            self._settings.paths, os.getpid(), str(identity.started) if identity else ""
        )

    def remove_heartbeat(self) -> None:
        """Remove the agent's heartbeat and other files: it and its workers stopped on purpose."""
        self._heartbeat.unlink(missing_ok=True)
        self.wakeup_pipe.unlink(missing_ok=True)
        self._stop_marker().unlink(missing_ok=True)

    def _path(self, name: str, ending: str) -> Path:
        return self.folder / f"{quote(name, safe='')}.{ending}"

    def _log_path(self, name: str) -> Path:
        return self._logs / f"{quote(name, safe='')}.log"


def _inherited_environment(environ: Mapping[str, str]) -> dict[str, str]:
    """Return the variables for a worker, with the path of this program's packages."""
    picked = {
        name: value
        for name, value in environ.items()
        if name in _INHERITED or name.startswith(_INHERITED_PREFIXES)
    }
    places = [str(_ROOT), *filter(None, [picked.get("PYTHONPATH")])]
    return picked | {"PYTHONPATH": os.pathsep.join(places)}


def _uid_of(environment: BuiltEnvironment | None) -> int | None:
    user = environment and environment.sandbox and environment.sandbox.user
    return user.uid if user else None


def _identify(pid: int, token: str) -> Identity | None:
    """Return the identity of the process with this pid if it has the token."""
    identity = processes.identify(pid) if pid else None
    return identity if identity and processes.has_token(pid, token) else None


def _open_pidfd(identity: Identity | None, token: str) -> int | None:
    """Return a pidfd of this process; None if it has ended or the pid was reused."""
    if identity is None or identity.boot_id != processes.boot_id():
        return None
    pidfd = processes.open_pidfd(identity)
    if pidfd is not None and processes.has_token(identity.pid, token) is False:
        os.close(pidfd)
        return None
    return pidfd


def _read_tail(path: Path) -> str:
    try:
        with path.open("rb") as file:
            file.seek(max(0, path.stat().st_size - _TAIL))
            return file.read().decode(errors="replace").strip()
    except OSError:
        return ""
