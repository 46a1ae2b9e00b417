"""Drafts written into recipe files, or as diffs of them."""

import subprocess
from pathlib import Path

import pytest
from msgspec.structs import replace

from flowctl.errors import Conflict, InvalidInput, Refused
from flowctl.model.networks.flow import NetworkSpec
from flowctl.recipe.editing import draft as drafted
from flowctl.recipe.editing.draft import Draft
from flowctl.recipe.load.parse import parse
from flowctl.services.editing import drafts
from flowctl.services.networks import recipe_files
from tests.support.needs import SERVERS, need_program

RECIPE = """\
network: shop  # all of it
processors:
  price:
    source: {code: "def total(order): return order"}
    concurrency: 2  # licences
    sockets: {total: total}
"""


def scaled_draft(text: str, concurrency: int) -> Draft:
    """Return a draft of this recipe with another concurrency."""

    def change(network: NetworkSpec) -> NetworkSpec:
        return replace(
            network,
            processors=tuple(replace(item, concurrency=concurrency) for item in network.processors),
        )

    return drafts.edit(drafted.begin(parse(text), 1), "scale", change)


def test_the_edits_are_added_to_a_file_that_is_ahead_of_the_network(tmp_path: Path) -> None:
    file = tmp_path / "shop.yaml"
    file.write_text(RECIPE.replace("all of it", "ours") + "    env: {A: b}  # not applied yet\n")
    change = recipe_files.plan_change(scaled_draft(RECIPE, 5), str(file))
    assert file.read_text() == change.before
    change.write()
    assert file.read_text() == change.before.replace("concurrency: 2", "concurrency: 5")
    with pytest.raises(Conflict, match="was edited in the meantime"):
        change.write()


def test_the_diff_can_be_applied(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    need_program("git", SERVERS)
    monkeypatch.chdir(tmp_path)
    (tmp_path / "flows").mkdir()
    file = tmp_path / "flows" / "shop.yaml"
    file.write_text(RECIPE.removesuffix("\n"))
    change = recipe_files.plan_change(scaled_draft(RECIPE, 5), "flows/shop.yaml")
    subprocess.run(["git", "apply", "-"], input=change.diff, text=True, check=True)
    assert file.read_text() == change.after


def test_unmergeable_edit_is_rejected(tmp_path: Path) -> None:
    file = tmp_path / "shop.yaml"
    file.write_text(RECIPE.replace("concurrency: 2", "concurrency: 9"))
    with pytest.raises(Conflict, match=r"differs in what the draft changes: .*2 > 9"):
        recipe_files.plan_change(scaled_draft(RECIPE, 5), str(file))
    file.write_text(RECIPE.replace("network: shop", "network: market"))
    with pytest.raises(Refused, match="is the recipe of network market, not shop"):
        recipe_files.plan_change(scaled_draft(RECIPE, 5), str(file))


def test_links_and_permissions_stay_and_a_failed_write_loses_nothing(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    real, file = tmp_path / "real.yaml", tmp_path / "shop.yaml"
    real.write_text(RECIPE)
    real.chmod(0o640)
    file.symlink_to(real.name)
    change = recipe_files.plan_change(scaled_draft(RECIPE, 5), str(file))

    def fail(*_: object) -> None:
        raise OSError(28, "No space left on device")

    with monkeypatch.context() as patch:
        patch.setattr("os.chmod", fail)
        with pytest.raises(InvalidInput, match="No space left"):
            change.write()
    assert (real.read_text(), len(list(tmp_path.iterdir()))) == (RECIPE, 2)
    change.write()
    assert (real.read_text(), file.is_symlink()) == (change.after, True)
    assert real.stat().st_mode & 0o777 == 0o640
