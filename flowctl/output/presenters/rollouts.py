"""Listings and details of rollouts."""

from flowctl.output.presenters.selection import Page, Selection
from flowctl.output.render.basics.table import Sheet, Table
from flowctl.output.render.networks.rollouts import rollout_sheet, rollouts
from flowctl.services.control import Control
from flowctl.services.networks.rollouts import find, list_rollouts
from flowctl.services.repairs.rollout_remedies import remedy


def _rollouts(control: Control, which: Selection) -> Table:
    return rollouts(list_rollouts(control, which.network, which.processor), control.clock.now())


def _rollout(control: Control, name: str) -> Sheet:
    rollout = find(control, name)
    return rollout_sheet(rollout, control.clock.now(), remedy(control, rollout))


PAGES = {"rollout": Page(_rollouts, _rollout)}
"""Read by `kinds.py`, which imports this module by its name."""
