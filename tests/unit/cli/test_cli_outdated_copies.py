"""`flowctl apply` updates outdated copies of networks that are used as processors, also without a change."""

from pathlib import Path

import pytest

from tests.support.command import Command

BILLING = """\
network: billing
processors: {till: {source: {code: 'def charge(n): return n'}, sockets: {charge: charge}}}
"""
SHOP = "network: shop\nprocessors: {pay: {network: billing}}\n"


@pytest.mark.slow
def test_apply_updates_outdated_copies(tmp_path: Path) -> None:
    flowctl = Command(tmp_path / "home")
    for text in (BILLING, SHOP):
        flowctl.ok("apply", "-", "-y", stdin=text)
    flowctl.ok("scale", "billing/till=3")  # no scheduler is running, which would update the copy
    assert "shop runs an earlier version of billing" in flowctl.ok("why", "shop/pay").out
    exported = flowctl.ok("export", "shop").out
    assert "copies of other networks updated" in flowctl.ok("apply", "-y", "-", stdin=exported).err
    assert "nothing to change" in flowctl.ok("apply", "-y", "-", stdin=exported).err
    assert "earlier version" not in flowctl.ok("why", "shop/pay").out
