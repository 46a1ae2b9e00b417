"""Drafts that change the limits of a processor whose concurrency follows the load."""

import pytest
from msgspec.structs import replace

from flowctl.model.networks.flow import NetworkSpec
from flowctl.model.networks.limits import Scale
from flowctl.recipe.editing import draft as drafted
from tests.support.stores import processor, shop


def network(scale: Scale | None, concurrency: int) -> NetworkSpec:
    return replace(
        shop(),
        processors=(processor("parse", "rows", scale=scale, concurrency=concurrency),),
        plugs=(),
    )


@pytest.mark.parametrize("scale", [Scale(min=1, max=3), None])
def test_new_limits_come_with_the_concurrency_of_the_draft(scale: Scale | None) -> None:
    limits = Scale(min=1, max=10)
    draft = drafted.begin(network(limits, 2), 3)
    draft = drafted.record_edit(draft, network(scale, 2), "change scale")
    merged = drafted.rebase(draft, network(limits, 5), 4)
    assert merged.spec == network(scale, 2)
    assert drafted.rebase(merged, network(limits, 8), 5).spec == network(scale, 2)
    assert drafted.undo_edit(merged).spec == network(limits, 5)
