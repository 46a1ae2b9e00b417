"""Recipe files keep their encoding when a draft is saved in them."""

import subprocess
from pathlib import Path

import pytest

from flowctl.base.text import texts
from flowctl.services.networks import recipe_files
from tests.support.needs import SERVERS, need_program
from tests.unit.services.test_service_recipe_files import RECIPE, scaled_draft

TEXT = RECIPE.replace("licences", "für Zoë")


@pytest.mark.parametrize(
    ("mark", "encoding"),
    [
        (b"", "utf-8"),
        (b"\xef\xbb\xbf", "utf-8"),
        (b"\xff\xfe", "utf-16-le"),
        (b"\xfe\xff", "utf-16-be"),
        (b"", "utf-16-le"),
        (b"\0\0\xfe\xff", "utf-32-be"),
    ],
)
def test_the_encoding_stays(tmp_path: Path, mark: bytes, encoding: str) -> None:
    file = tmp_path / "shop.yaml"
    file.write_bytes(mark + TEXT.encode(encoding))
    recipe_files.plan_change(scaled_draft(TEXT, 5), str(file)).write()
    after = TEXT.replace("concurrency: 2", "concurrency: 5")
    assert file.read_bytes() == mark + after.encode(encoding)
    assert texts.read(file) == after


def test_the_diff_has_the_lines_of_git(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    need_program("git", SERVERS)
    monkeypatch.chdir(tmp_path)
    file = tmp_path / "shop.yaml"
    text = TEXT.replace("all of it", "all\u2028# of it").replace("# licences", "# licences \x0c")
    file.write_text(text)
    change = recipe_files.plan_change(scaled_draft(TEXT, 5), "shop.yaml")
    subprocess.run(["git", "apply", "-"], input=change.diff, text=True, check=True)
    assert file.read_text() == change.after == text.replace("concurrency: 2", "concurrency: 5")
