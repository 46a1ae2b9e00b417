"""Comments of a recipe are stored with its network, and are no change of it."""

from pathlib import Path

import pytest

from tests.support.command import Command

RECIPE = """\
version: 1
network: shop

processors:
  price:
    source:
      code: 'def total(order): return order'
    sockets:
      total: total
"""


@pytest.mark.slow
def test_comments_of_a_file_make_no_version(tmp_path: Path) -> None:
    flowctl = Command(tmp_path / "home")
    flowctl.ok("apply", "-", "-y", stdin=RECIPE)
    commented = RECIPE.replace("  price:", "  # Prices without VAT\n  price:")
    for command in ("plan", "diff"):
        flowctl.ok(command, "-", "--exit-code", stdin=commented)
    assert "comments changed" in flowctl.ok("apply", "-", "-y", stdin=commented).err
    assert flowctl.ok("versions", "shop").out.count("shop@") == 1
    assert flowctl.ok("export", "shop").out == commented
    flowctl.ok("apply", "-", "-y", stdin=RECIPE)
    assert flowctl.ok("export", "shop").out == RECIPE
