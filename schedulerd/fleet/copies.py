"""Updates copies of networks that are used as processors, if a change did not include them.

That is so if the user who changed a network may not change those that use it, or has an earlier
release.
"""

import logging

from flowctl.errors import Denied, NotFound, Refused, StateUnavailable
from flowctl.model.cluster.placement import Fleet
from flowctl.services.control import Control

log = logging.getLogger(__name__)


class CopyUpdater:
    """Compares the copies after each change of their networks, in one term."""

    def __init__(self, control: Control) -> None:
        self._control = control
        self._revision = -1
        self._compared: dict[str, dict[str, int]] = {}
        """The revisions of a network and of those that it uses, by its name."""

    def run(self, fleet: Fleet) -> None:
        """Update outdated copies; changes take effect in the next run of the planner."""
        if fleet.revision == self._revision:
            return

        for network, revisions in self._revisions(fleet).items():
            if self._compared.get(network) == revisions:
                continue

            self._compared[network] = revisions  # first: an error must not stop every later run
            try:
                self._control.store.flows.renew_copies(network)
            except (Denied, NotFound, Refused) as error:  # it keeps its present copies
                log.warning(
                    "network %s keeps an earlier version of the networks that it uses: %s; "
                    "flowctl doctor shows how to update it",
                    network,
                    error,
                )
            except StateUnavailable:
                del self._compared[network]
                raise

        self._revision = fleet.revision

    def _revisions(self, fleet: Fleet) -> dict[str, dict[str, int]]:
        """Return the revisions of each network that uses others, and of these."""
        pairs = sorted(
            {
                (processor.network, processor.spec.network)
                for processor in fleet.processors
                if processor.spec.network
            }
        )
        if not pairs:
            return {}

        present = {
            network.name: network.revision for network in self._control.store.flows.networks()
        }
        revisions: dict[str, dict[str, int]] = {}
        for pair in pairs:
            revisions.setdefault(pair[0], {}).update({name: present.get(name, 0) for name in pair})
        return revisions
