"""Finds the threads that libraries in C, C++ or Rust have started, and names these libraries.

A fork has only the thread that made it, so a library that hands work to its other threads waits
for ever. `threading` does not list them. A thread is attributed to a library by the addresses of
code on its stack. Every library is taken as unsafe, unless `_FORK_SAFE` lists it.
"""

from __future__ import annotations

import array
import os
import re
import signal
import threading
import time
from bisect import bisect
from collections.abc import Collection, Iterable
from contextlib import suppress

from .process import thread_ids

_OPENBLAS = r"lib(scipy_)?openblas"
_FORK_SAFE = re.compile(
    f"{_OPENBLAS}"  # of NumPy and SciPy; it ends its threads before a fork
    r"|libomp\b|libiomp5"  # the OpenMP of LLVM and Intel starts again in a fork, unlike GCC's
    r"|cv2\b|libopencv_core"  # the calling thread does the work that no other takes
    r"|jemalloc_bg_thd"  # of polars and Arrow; it only returns memory to the system
)
"""The beginnings of the names of libraries' files, or of threads. See `tests/libraries`."""
_SYSTEM = re.compile(r"(libc|libpthread|libstdc\+\+|libc\+\+|libgcc_s|ld)[-.]")
"""The files through which any thread starts and waits."""
_PACKAGE = re.compile(r".*/(?:site|dist)-packages/_?(\w+?)(?:_runtime_\w+)?\b")
"""Finds `duckdb` in `_duckdb.so`, and `polars` in `_polars_runtime_32/`."""
_STACK_BYTES = 16 << 10
"""How much of a stack is read on each side of its pointer."""
_SPIN_SECONDS = 2.0
"""The longest wait for running threads to block; the threads of a pool spin before they sleep."""
_PAUSE = 0.01
_EXIT_SECONDS = 0.1
"""The longest wait for a thread that has been joined, but that the kernel still lists."""
_UNKNOWN = "a library"


def python_threads() -> list[threading.Thread]:
    """Return the threads of `threading`, without foreign ones that have called Python code."""
    foreign = vars(threading)["_DummyThread"]
    return [thread for thread in threading.enumerate() if not isinstance(thread, foreign)]


def unsafe_libraries(known: Collection[int]) -> list[str]:
    """Return the libraries whose threads a fork would miss, such as `lightgbm (libgomp)`.

    The threads with the `known` IDs, and those of `threading`, are left out.
    """
    libraries = _libraries_with_threads(known)
    if unknown := {thread for thread, name in libraries.items() if name.startswith(_UNKNOWN)}:
        # A thread is just ending, or stacks are hidden, as in a sandbox or after `setuid`.
        _end_threads_of_openblas()
        _wait_for_exit(unknown)
        libraries = _libraries_with_threads(known)
    return list(dict.fromkeys(libraries.values()))


def _wait_for_exit(threads: set[int]) -> None:
    deadline = time.monotonic() + _EXIT_SECONDS
    while threads & thread_ids() and time.monotonic() < deadline:
        time.sleep(_PAUSE)  # noqa: TID251 - the worker kills a starting executor to stop it


def _end_threads_of_openblas() -> None:
    """Fork once, before which OpenBLAS ends its threads; it starts them again when needed.

    NumPy's build does not export the function for that. `os.fork` would run the hooks of Python.
    """
    import ctypes

    if not any(re.match(_OPENBLAS, os.path.basename(file)) for file in _LoadedCode().files()):
        return

    child = ctypes.PyDLL(None).fork()
    if child == 0:
        os._exit(0)
    if child > 0:
        with suppress(ProcessLookupError, ChildProcessError):  # the code may ignore SIGCHLD
            os.kill(child, signal.SIGKILL)  # it may wait for a thread that it does not have
            os.waitpid(child, 0)


def _libraries_with_threads(known: Collection[int]) -> dict[int, str]:
    """Return the library of each unsafe thread, by the ID of the thread."""
    threads = thread_ids().difference(known, _python_ids())
    if not threads:
        return {}

    deadline = time.monotonic() + _SPIN_SECONDS
    code = _LoadedCode()
    libraries = {}
    for thread in sorted(threads):
        with suppress(FileNotFoundError, ProcessLookupError):  # it has ended
            files = code.files_at(_stack_of(thread, deadline))
            name = _read(thread, "comm")
            waits_in = os.path.basename(files[0]) if files else ""
            is_safe = _FORK_SAFE.match(name) or _FORK_SAFE.match(waits_in)
            if not is_safe and thread not in _python_ids():  # it may have been starting
                libraries[thread] = _library_name(files) if files else f'{_UNKNOWN} ("{name}")'
    return libraries


def _python_ids() -> set[int | None]:
    return {thread.native_id for thread in python_threads()}


def _library_name(files: list[str]) -> str:
    """Name the first Python package among the files, and OpenMP if the thread waits in it."""
    library = re.split(r"[-.]", os.path.basename(files[0]))[0]
    # Wheels keep the libraries of others in a folder such as `scikit_learn.libs`.
    ordered = sorted(files, key=lambda file: ".libs/" in file)
    package = next((match[1] for match in map(_PACKAGE.match, ordered) if match), "")
    if not package:
        return library
    return f"{package} ({library})" if library == "libgomp" else package


def _stack_of(thread: int, deadline: float) -> list[int]:
    """Return the address at which a thread waits, its callers, and what earlier calls have left.

    Other values are among them. The list is empty if the kernel does not show the thread.
    """
    try:
        while (state := _read(thread, "syscall")) == "running" and time.monotonic() < deadline:
            time.sleep(_PAUSE)  # noqa: TID251 - the worker kills a starting executor to stop it
        pointer, address = (int(field, 16) for field in state.split()[-2:])
        with open("/proc/self/mem", "rb", buffering=0) as memory:
            callers = os.pread(memory.fileno(), _STACK_BYTES, pointer)
            earlier = b""
            with suppress(OSError):  # the stack is smaller
                earlier = os.pread(memory.fileno(), _STACK_BYTES, pointer - _STACK_BYTES)
    except (OSError, ValueError):
        return []
    return [address, *array.array("L", callers), *reversed(array.array("L", earlier))]


def _read(thread: int, entry: str) -> str:
    with open(f"/proc/self/task/{thread}/{entry}", errors="replace") as file:
        return file.read().strip()


class _LoadedCode:
    """The ranges of addresses that contain the code of files, except those of `_SYSTEM`."""

    def __init__(self) -> None:
        self._ranges: list[tuple[int, int, str]] = []
        with open("/proc/self/maps", errors="replace") as maps:
            for line in maps:
                addresses, rights, *_, path = line.rstrip("\n").split(maxsplit=5)
                if "x" in rights and path[0] == "/" and not _SYSTEM.match(os.path.basename(path)):
                    start, end = addresses.split("-")
                    self._ranges.append((int(start, 16), int(end, 16), path))

    def files(self) -> set[str]:
        """Return all of these files."""
        return {path for _start, _end, path in self._ranges}

    def files_at(self, addresses: Iterable[int]) -> list[str]:
        """Return the files that contain any of the addresses, in the order of these."""
        files = []
        for address in filter(None, addresses):
            start, end, path = self._ranges[bisect(self._ranges, (address + 1,)) - 1]
            if start <= address < end:
                files.append(path)
        return list(dict.fromkeys(files))
