"""Detects the GPUs of this host with `nvidia-smi`, or where it is missing with `amd-smi`.

That happens in a separate thread, because a broken driver can block these programs.
"""

import logging
import re
import shutil
import subprocess
import threading
from collections.abc import Callable

from msgspec import MsgspecError, Struct

from agentd.host.gpu_assignments import Gpu
from flowctl.base import decoding

_log = logging.getLogger(__name__)

NVIDIA = (
    "nvidia-smi",
    "--query-gpu=index,uuid,memory.total",
    "--format=csv,noheader,nounits",
)
AMD = ("amd-smi", "list", "-e", "--json")
"""With -e it lists the indexes that programs use, which are not those of `amd-smi`."""
INTERVAL = 60.0
"""Seconds between two runs."""
TIMEOUT = 30.0
"""Seconds that it may take; it initializes the driver if no other program uses a GPU."""
_NONE = "No devices were found"
_LINE = re.compile(r"(\d+), (\S+), .+")


class GpuDetection(threading.Thread):
    """Reports the GPUs whenever they change; after an error the known ones are kept.

    If one fails, its executors fail, too, but those of the others shall continue.
    """

    def __init__(self, report: Callable[[tuple[Gpu, ...]], None]) -> None:
        super().__init__(name="gpus", daemon=True)
        self._report = report
        self._gpus: tuple[Gpu, ...] | None = None
        self._error = ""
        self._stopping = threading.Event()

    def run(self) -> None:
        """Run the program periodically, if there is one."""
        while self._look() and not self._stopping.wait(INTERVAL):
            pass

    def stop(self) -> None:
        """End the thread after the present run."""
        self._stopping.set()

    def _look(self) -> bool:
        """Return whether to look again later."""
        if not _command():
            self._set(())
            return False
        try:
            self._set(detect())
            self._error = ""
        except (OSError, subprocess.TimeoutExpired, ValueError) as error:
            if str(error) != self._error:
                _log.warning("cannot detect the GPUs of this host: %s", error)
            self._error = str(error)
        return True

    def _set(self, gpus: tuple[Gpu, ...]) -> None:
        if gpus != self._gpus:
            self._gpus = gpus
            self._report(gpus)


def _command() -> tuple[str, ...]:
    """Return the command that lists the GPUs; empty if this host has none."""
    return next((command for command in (NVIDIA, AMD) if shutil.which(command[0])), ())


def detect() -> tuple[Gpu, ...]:
    """Return the GPUs that the program of this host lists.

    Raises:
        OSError: it cannot be started.
        TimeoutExpired: it did not end in time.
        ValueError: it failed, or its output has another format.
    """
    command = _command()
    done = subprocess.run(
        command,
        stdin=subprocess.DEVNULL,
        stdout=subprocess.PIPE,
        stderr=subprocess.STDOUT,
        text=True,
        timeout=TIMEOUT,
        check=False,
    )

    lines = [line.strip() for line in done.stdout.splitlines() if line.strip()]
    if lines[:1] == [_NONE]:
        return ()
    if done.returncode:
        raise ValueError(f"{command[0]} exited with {done.returncode}: {' '.join(lines)[:500]}")
    return _read_amd(done.stdout) if command == AMD else tuple(map(_read_nvidia, lines))


def _read_nvidia(line: str) -> Gpu:
    if not (match := _LINE.fullmatch(line)):
        raise ValueError(f'unexpected line of {NVIDIA[0]}: "{line[:200]}"')
    return Gpu(id=match[2], visible=match[1])


class _AmdGpu(Struct):
    """A GPU, or a partition of one, in the output of `amd-smi`."""

    bdf: str
    """Its PCI address, which also differs between partitions."""
    hip_id: int


def _read_amd(text: str) -> tuple[Gpu, ...]:
    """Return the GPUs in the order of their indexes; warnings may precede the JSON."""
    try:
        gpus = decoding.decode(text[text.find("[\n") :].encode(), list[_AmdGpu])
    except MsgspecError as error:
        raise ValueError(f"unexpected output of {AMD[0]}: {error}") from error
    return tuple(
        Gpu(id=gpu.bdf, visible=str(gpu.hip_id)) for gpu in sorted(gpus, key=lambda gpu: gpu.hip_id)
    )
