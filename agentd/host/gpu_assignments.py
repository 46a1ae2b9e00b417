"""Which executor uses which GPU of this host, recorded as files.

The agent writes the GPUs that it offers into its folder. Before a worker starts an executor, it
writes a file for each GPU of it into a folder that all agents of this installation share, and
removes them when all processes of the executor have ended. After a worker was killed, its agent
first ends what is left of its executors and then removes their files. So no GPU is used twice,
whichever process is killed, and after a restart of the agent.
"""

import os
from collections.abc import Collection, Iterator
from contextlib import contextmanager, suppress
from dataclasses import dataclass
from pathlib import Path
from urllib.parse import quote

import msgspec

from agentd.execution.launch import is_marked
from flowctl.base import decoding
from flowctl.base.system import file_locks
from flowctl.base.system.files import write_atomically
from flowctl.base.system.processes import command_lines

_OFFERED = "gpus.json"
_LOCK = "lock"


class Gpu(msgspec.Struct, frozen=True, kw_only=True):
    """A GPU of this host."""

    id: str
    """Its UUID, or its name in the options of the agent."""
    visible: str
    """Selects it in CUDA_VISIBLE_DEVICES: its index, which more programs accept than a UUID."""

    def is_same(self, other: Gpu) -> bool:
        """Return whether both are one GPU, which one agent may know by its index only."""
        return not {self.id, self.visible}.isdisjoint((other.id, other.visible))


class OfferedGpus(msgspec.Struct, frozen=True, kw_only=True):
    """The GPUs that the agent offers."""

    gpus: tuple[Gpu, ...] = ()
    boot_id: str = ""
    """The boot of the host; after another one, it may have other GPUs."""
    is_detecting: bool = False
    """The GPUs are not known yet."""


class GpuUse(msgspec.Struct, frozen=True, kw_only=True):
    """The use of a GPU by an executor."""

    gpu: Gpu
    agent: str
    """The name of the folder of its agent."""
    worker: str
    """The token of its worker."""


@dataclass(frozen=True, slots=True)
class AssignedGpus:
    """The GPUs of one executor, which sees no others."""

    gpus: tuple[Gpu, ...] = ()
    files: tuple[Path, ...] = ()
    """They record the use."""

    def variables(self, *, is_contained: bool = False) -> dict[str, str]:
        """Return the environment variables that restrict an executor to its GPUs, if it has any."""
        if not self.gpus:
            return {}
        # A container has only these GPUs, which are counted from 0 in it.
        visible = [
            str(index) if is_contained else gpu.visible for index, gpu in enumerate(self.gpus)
        ]
        return {
            "CUDA_DEVICE_ORDER": "PCI_BUS_ID",  # as nvidia-smi counts
            "CUDA_VISIBLE_DEVICES": ",".join(visible),
            "HIP_VISIBLE_DEVICES": ",".join(visible),  # of AMD; Ray requires equal values
            "NVIDIA_VISIBLE_DEVICES": ",".join(gpu.id for gpu in self.gpus),
        }

    def release(self) -> None:
        """Let other executors use them; all processes of this one have ended."""
        for file in self.files:
            file.unlink(missing_ok=True)


def offer(folder: Path, gpus: OfferedGpus) -> None:
    """Record the GPUs that workers of the agent with this folder may assign.

    GPUs that are in use stay assigned.

    Raises:
        OSError: they cannot be written.
    """
    if not gpus.gpus and not gpus.is_detecting:
        (folder / _OFFERED).unlink(missing_ok=True)
        return
    if gpus.gpus:
        _uses(folder).mkdir(exist_ok=True, mode=0o700)
    write_atomically(folder / _OFFERED, msgspec.json.encode(gpus), is_durable=False)


def read_offer(folder: Path) -> OfferedGpus:
    """Return the GPUs that were offered last."""
    try:
        return decoding.decode((folder / _OFFERED).read_bytes(), OfferedGpus)
    except OSError, msgspec.MsgspecError:
        return OfferedGpus()


def assign(folder: Path, count: int, worker: str) -> AssignedGpus | None:
    """Assign free GPUs to a new executor of the worker with this token; None if too few are free.

    Raises:
        OSError: the use cannot be recorded.
    """
    if not count:
        return AssignedGpus()
    offer = read_offer(folder)
    if len(offer.gpus) < count:
        return None

    with _try_lock(folder) as is_locked:
        uses = [use.gpu for _, use in _in_use(folder)]
        free = tuple(gpu for gpu in offer.gpus if not any(map(gpu.is_same, uses)))[:count]
        if not is_locked or len(free) < count:
            return None

        assigned = AssignedGpus(free, tuple(_uses(folder) / quote(gpu.id, safe="") for gpu in free))
        try:
            for gpu, file in zip(free, assigned.files, strict=True):
                use = GpuUse(gpu=gpu, agent=folder.name, worker=worker)
                write_atomically(file, msgspec.json.encode(use), is_durable=False)
        except OSError:
            assigned.release()
            raise
        return assigned


def release_worker(folder: Path, worker: str) -> None:
    """Release the GPUs of a worker that has ended with all of its executors."""
    for file, use in _in_use(folder):
        if use.worker == worker:
            file.unlink(missing_ok=True)


def release_others(folder: Path, workers: Collection[str]) -> None:
    """Release the GPUs of ended workers; of the agent with this folder, only `workers` run."""
    for file, use in _in_use(folder):
        is_of_this_agent = use.agent == folder.name
        runs = use.worker in workers if is_of_this_agent else _is_alive(use.worker)
        if not runs:
            file.unlink(missing_ok=True)


def _is_alive(token: str) -> bool:
    """Return whether a worker with this token, or a process that its executors started, is left."""
    return any(token in arguments or is_marked(pid, token) for pid, arguments in command_lines())


def _in_use(folder: Path) -> Iterator[tuple[Path, GpuUse]]:
    for file in _uses(folder).glob("*"):
        with suppress(OSError, msgspec.MsgspecError):
            yield file, decoding.decode(file.read_bytes(), GpuUse)


def _uses(folder: Path) -> Path:
    return folder.with_name("gpus")


@contextmanager
def _try_lock(folder: Path) -> Iterator[bool]:
    """Exclude other workers for a `with` block; false if one holds the lock, as none may wait."""
    number = os.open(_uses(folder) / _LOCK, os.O_RDWR | os.O_CREAT, 0o600)
    try:
        yield file_locks.try_lock(number)
    finally:
        os.close(number)
