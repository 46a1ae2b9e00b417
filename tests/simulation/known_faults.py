"""The faults of the engine that the simulation finds, until they are repaired.

The laws state the right behaviour. An entry here explains the violations that one understood fault causes, and no others:
the tests of seeds accept them, and `make simulate` counts them under the name of the fault. The seed of each entry must
still show its fault, so a repair of the engine must delete the entry.
"""

from collections.abc import Callable
from dataclasses import dataclass

from tests.simulation.course import Outcome
from tests.simulation.graph import Flow
from tests.simulation.laws import Violation


@dataclass(frozen=True)
class KnownFault:
    name: str
    description: str
    """What the engine does, and why."""
    explains: Callable[[Violation, Flow], bool]
    series: str
    """The name in `series.SERIES` under which `seed` shows the fault."""
    seed: int


FAULTS: tuple[KnownFault, ...] = ()


def fault_of(violation: Violation, flow: Flow) -> KnownFault | None:
    """Return the first fault that explains a violation."""
    return next((fault for fault in FAULTS if fault.explains(violation, flow)), None)


def shown(outcome: Outcome) -> set[str]:
    """Return the names of the known faults that a flow has shown."""
    faults = (fault_of(violation, outcome.flow) for violation in outcome.violations)
    return {fault.name for fault in faults if fault}


def unexplained(outcome: Outcome) -> list[Violation]:
    return [item for item in outcome.violations if fault_of(item, outcome.flow) is None]
