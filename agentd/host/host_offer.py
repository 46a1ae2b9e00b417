"""The memory and GPUs that this agent offers: as configured, or all that it may use."""

import logging
from argparse import ArgumentTypeError
from pathlib import Path

from agentd.host import gpu_assignments, processes, resources
from agentd.host.gpu_assignments import Gpu, OfferedGpus
from agentd.host.gpu_detection import GpuDetection
from flowctl.base.clock import SystemClock
from flowctl.model.networks.reservations import Offer
from flowctl.recipe.syntax.units import parse_size

_log = logging.getLogger(__name__)
NO_GPUS = "none"
MEMORY_INTERVAL = 30.0
"""Seconds between two readings of the limit on memory, which takes many files."""


class HostOffer:
    """The memory and the GPUs that processors can reserve on this host."""

    def __init__(self, folder: Path, *, memory: int | None, gpus: tuple[Gpu, ...] | None) -> None:
        """Offer `memory` and `gpus`, or detect those that are None; `folder` is the agent's."""
        self._folder = folder
        self._memory = memory
        self._usable = 0
        self._measure_at = 0.0
        self._boot_id = processes.boot_id()
        self._gpus: tuple[Gpu, ...] = ()
        self._given = gpus
        if gpus is None:
            # Until nvidia-smi has answered, executors keep the GPUs that an earlier agent offered.
            known = gpu_assignments.read_offer(folder)
            gpus = known.gpus if known.boot_id == self._boot_id else ()
            self._set_gpus(gpus, is_detecting=not gpus)
        else:
            self._set_gpus(gpus)

    def start(self) -> None:
        """Detect the GPUs in another thread, unless this agent offers none."""
        if self._given != ():
            GpuDetection(self._set_detected).start()

    def current(self) -> Offer:
        """Return the present offer."""
        memory = self._usable_memory() if self._memory is None else self._memory
        return Offer(memory=memory, gpus=len(self._gpus))

    def _usable_memory(self) -> int:
        if (now := SystemClock.monotonic()) >= self._measure_at:
            self._usable = resources.usable_memory()
            self._measure_at = now + MEMORY_INTERVAL
        return self._usable

    def _set_detected(self, gpus: tuple[Gpu, ...]) -> None:
        """Offer the detected GPUs, or those of them that were given by index or UUID."""
        if self._given is not None:
            known = {name: gpu for gpu in gpus for name in (gpu.id, gpu.visible)}
            gpus = tuple(dict.fromkeys(known.get(gpu.id, gpu) for gpu in self._given))
        self._set_gpus(gpus)

    def _set_gpus(self, gpus: tuple[Gpu, ...], *, is_detecting: bool = False) -> None:
        offered = OfferedGpus(gpus=gpus, boot_id=self._boot_id, is_detecting=is_detecting)
        try:
            gpu_assignments.offer(self._folder, offered)
        except OSError as error:
            _log.error("cannot offer GPUs: %s", error)
            return
        if gpus != self._gpus:
            _log.info("offering GPUs: %s", ", ".join(gpu.id for gpu in gpus) or NO_GPUS)
        self._gpus = gpus


def parse_memory(text: str) -> int:
    """Convert a size given as an option, such as 16GB, to bytes."""
    try:
        return parse_size(text)
    except ValueError as error:
        raise ArgumentTypeError(f'invalid size "{text}", write 16GB or 512M') from error


def parse_gpus(text: str) -> tuple[Gpu, ...]:
    """Convert indexes or UUIDs given as an option, separated by commas.

    >>> parse_gpus("0, GPU-8f6e"), parse_gpus("none")
    ((Gpu(id='0', visible='0'), Gpu(id='GPU-8f6e', visible='GPU-8f6e')), ())
    """
    names = [] if text.strip() == NO_GPUS else [name.strip() for name in text.split(",")]
    if not all(names) or len(set(names)) < len(names):
        raise ArgumentTypeError(f'invalid list "{text}", write indexes such as 0,1 or {NO_GPUS}')
    return tuple(Gpu(id=name, visible=name) for name in names)
