"""Memory and GPUs: what an agent offers, and what each executor of a processor reserves there."""

from typing import Annotated

from msgspec import Struct

from flowctl.model.declarations import CommandOption, RecipeKey


class Reservation(Struct, frozen=True, kw_only=True, omit_defaults=True):
    """What each executor of a processor reserves.

    Placement counts it, nothing limits the code to it.
    """

    memory: Annotated[
        int,
        RecipeKey("Memory to reserve for each executor.", "size", "none"),
        CommandOption(
            "Memory to reserve for each executor, such as 2GB; 0 for none.",
            "--reserve-memory",
            "SIZE",
        ),
    ] = 0
    gpu: Annotated[
        int,
        RecipeKey("GPUs to reserve for each executor, which sees no others.", most=1024),
        CommandOption(names="--gpu"),
    ] = 0

    def __bool__(self) -> bool:
        """Return whether anything is reserved."""
        return bool(self.memory or self.gpu)


NOTHING = Reservation()


def executors_for(concurrency: int, calls_per_executor: int) -> int:
    """Return the executors, and so the slots, of a deployment.

    >>> executors_for(4, 1), executors_for(500, 500), executors_for(501, 500)
    (4, 1, 2)
    """
    return -(-concurrency // calls_per_executor)


class Offer(Struct, frozen=True, kw_only=True):
    """What an agent offers for reservations."""

    memory: int = 0
    """In bytes."""
    gpus: int = 0


NO_OFFER = Offer()
