"""A child process that imports other code in place of some modules, and runs cases with it."""

import importlib
import marshal
import os
import resource
import signal
import subprocess
import sys
import time
from collections.abc import Callable, Iterator
from contextlib import suppress
from dataclasses import dataclass, field
from importlib.machinery import PathFinder, SourceFileLoader
from multiprocessing.connection import Connection, Pipe
from pathlib import Path

from tests.mutants import probes

ENDLESS = "it does not end (limit of CPU time)"
SKIPPED = "skipped"
_ROOT = Path(__file__).parents[2]
_PROGRAM = "import sys; from tests.mutants.child import serve; serve(int(sys.argv[1]))"
_MOST_BYTES = 4 << 30
_SECONDS_TO_START = 300
_SECONDS_UNCHANGED = 60
"""Of CPU time, for each case of the unchanged code."""
_SECONDS_TO_END = 20

Cases = dict[str, Callable[[], list[str]]]
"""By name, functions that run a seed or a test, and return its failures."""


@dataclass(frozen=True)
class Suite:
    root: Path
    """The folder from which the suite and the changed modules are imported."""
    module: str
    """Its function `run` gets a `Runner`, and passes the cases to it."""
    arguments: tuple[str, ...] = ()
    """They select the cases."""
    spare_seconds: float = 10.0
    """A case is endless after this CPU time, and ten times as much as it needs without a change."""
    timeout: float = 900.0
    """Seconds on the clock after which a case that uses no CPU time is given up."""


@dataclass(frozen=True)
class Order:
    suite: Suite
    modules: dict[str, bytes]
    limits: dict[str, float] | None = None
    """The cases to run, with their seconds of CPU time; by default all."""


@dataclass
class Result:
    case: str
    """Empty for the import."""
    failures: list[str]
    seconds: float = 0.0
    differing: set[int] = field(default_factory=set)


class Undecided(Exception):
    """The child is blocked or was killed, for which the machine may be the reason."""


def run(order: Order) -> Iterator[Result]:
    """Yield the result of the import, and then those of the cases. A case starts only when its result is requested."""
    own, other = Pipe()
    paths = os.pathsep.join(map(str, (order.suite.root, _ROOT)))
    with own:
        with other:
            process = subprocess.Popen(
                [sys.executable, "-B", "-c", _PROGRAM, str(other.fileno())],
                cwd=order.suite.root,
                env=os.environ | {"PYTHONPATH": paths, "PYTHONHASHSEED": "0"},
                stdin=subprocess.DEVNULL,
                stdout=subprocess.DEVNULL,
                pass_fds=[other.fileno()],
            )
        try:
            own.send(order)
            while result := _receive(own, process, order.suite.timeout):
                yield result
                own.send(True)
        finally:
            own.close()
            with suppress(subprocess.TimeoutExpired):
                process.wait(_SECONDS_TO_END)
            process.kill()
            process.wait()


def _receive(connection: Connection, process: subprocess.Popen, timeout: float) -> Result | None:
    if not connection.poll(timeout):
        process.kill()
        raise Undecided(f"no result within {timeout:g} s")
    try:
        return connection.recv()
    except EOFError, ConnectionError:
        raise Undecided(f"the process ended with status {process.wait()}") from None


def serve(descriptor: int) -> None:
    """Be the child."""
    resource.setrlimit(resource.RLIMIT_DATA, (_MOST_BYTES, _MOST_BYTES))
    with Connection(descriptor) as parent, suppress(EOFError, ConnectionError):
        Runner(parent).serve()


class Runner:
    """Runs the cases of an order. The suite calls `run`, because pytest keeps the control during its session."""

    def __init__(self, parent: Connection) -> None:
        self._parent = parent
        self._order: Order = parent.recv()
        self._finder = _Finder(self._order.modules)
        self._has_cases = False
        self.arguments = self._order.suite.arguments
        self.names = list(self._order.limits or ())
        """The cases to run, in this order; all if it is empty."""
        self.probes = self._finder.probes

    def serve(self) -> None:
        sys.meta_path.insert(0, self._finder)
        result = _attempt("", self._load, _SECONDS_TO_START, self.probes)
        if not self._has_cases:
            self._send(result)
        elif result.failures:
            sys.exit(f"{self._order.suite.module}: {result.failures[0]}")
        self._parent.send(None)

    def _load(self) -> list[str]:
        for name in self._order.modules:
            if name in sys.modules:
                sys.exit(f"{name} was imported before it could be replaced")
        importlib.import_module(self._order.suite.module).run(self)
        return [] if self._has_cases else ["the cases cannot be collected"]

    def limit(self, name: str) -> float:
        """Return the seconds of CPU time that a case may use."""
        return (self._order.limits or {}).get(name, _SECONDS_UNCHANGED)

    def run(self, cases: Cases) -> None:
        """Run the requested cases, until the parent needs no further result."""
        for name in self._order.modules:
            importlib.import_module(name)
        signal.setitimer(signal.ITIMER_PROF, 0)
        self._has_cases = True
        with suppress(EOFError, ConnectionError):
            self._send(Result("", [], differing=self.probes.take()))
            for name in self.names or cases:
                self._finder.clear_caches()
                case = cases.get(name, lambda: ["it cannot be collected"])
                self._send(_attempt(name, case, self.limit(name), self.probes))

    def _send(self, result: Result) -> None:
        self._parent.send(result)
        self._parent.recv()


class _Endless(BaseException):
    pass


def _attempt(
    name: str, case: Callable[[], list[str]], limit: float, noted: probes.Probes
) -> Result:
    interruptions = []

    def interrupt(number: int, _frame: object) -> None:
        interruptions.append(number)
        raise _Endless

    start = time.process_time()
    signal.signal(signal.SIGPROF, interrupt)
    # Again each second, because the engine catches all that a function raises.
    signal.setitimer(signal.ITIMER_PROF, limit, 1.0)
    try:
        failures = case()
    except (Exception, _Endless) as error:  # noqa: BLE001 - it would fail a test
        failures = [f"exception ({type(error).__name__})"]
    finally:
        signal.setitimer(signal.ITIMER_PROF, 0)
    seconds = time.process_time() - start
    return Result(name, [ENDLESS] if interruptions else failures, seconds, noted.take())


class _Finder:
    def __init__(self, modules: dict[str, bytes]) -> None:
        self._modules = modules
        self.probes = probes.Probes()

    def find_spec(self, name, path, target=None):
        if name not in self._modules:
            return None
        spec = PathFinder.find_spec(name, path, target)
        spec.loader = _Loader(name, spec.origin, self._modules[name], self.probes)
        return spec

    def clear_caches(self) -> None:
        """Let each case reach the probes in cached functions."""
        for name in self._modules:
            for value in vars(sys.modules[name]).values():
                if hasattr(type(value), "cache_clear"):
                    value.cache_clear()


class _Loader(SourceFileLoader):
    """Neither reads nor writes the bytecode of the checkout."""

    def __init__(self, name: str, path: str, code: bytes, noted: probes.Probes) -> None:
        super().__init__(name, path)
        self._code = code
        self._probes = noted

    def exec_module(self, module) -> None:
        vars(module)[probes.NAME] = self._probes
        exec(marshal.loads(self._code), vars(module))
