"""Short names of tasks: `price` stands for `tasks.price` where nothing else has that name.

`sockets.find` reads such names, and `short_names` chooses them for display.
"""

from flowctl.model.addresses import (
    Address,
)
from flowctl.model.networks.short_names import shortest_names
from flowctl.services.control import Control
from flowctl.services.object_names import scope


def short_names(control: Control, network: str = "") -> dict[Address, str]:
    """Return, by address, the shortest name that means each socket within its network."""
    return shortest_names(control.store.flows.processors(scope(control, network)))
