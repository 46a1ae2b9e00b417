"""Folders of the source: their docstrings, and the contracts that order them."""

import ast
import re
import tomllib
from pathlib import Path

ROOT = Path(__file__).parents[2]
PACKAGES = sorted(
    file.parent
    for top in ("flowctl", "agentd", "schedulerd")
    for file in (ROOT / top).rglob("__init__.py")
)


def name(folder: Path) -> str:
    return ".".join(folder.relative_to(ROOT).parts)


def test_every_folder_has_a_docstring() -> None:
    modules = {name(folder): ast.parse((folder / "__init__.py").read_text()) for folder in PACKAGES}
    assert [folder for folder, module in modules.items() if not ast.get_docstring(module)] == []


def test_every_folder_has_a_place_in_an_import_contract() -> None:
    project = tomllib.loads((ROOT / "pyproject.toml").read_text())
    ordered = {
        f"{container}.{module.strip(' ()')}"
        for contract in project["tool"]["importlinter"]["contracts"]
        for container in contract.get("containers", ())
        for layer in contract["layers"]
        for module in layer.split("|")
    }
    folders = [name(folder) for folder in PACKAGES if folder.parent != ROOT]
    patterns = [re.escape(place).replace(r"\*", r"\w+") for place in ordered]
    is_ordered = re.compile("|".join(patterns)).fullmatch
    assert [folder for folder in folders if not is_ordered(folder)] == []


def test_the_architecture_page_lists_every_folder() -> None:
    page = (ROOT / "docs" / "architecture.md").read_text()
    tree = page.partition("## Folders")[2].partition("\n## ")[0]
    assert [name(folder) for folder in PACKAGES if f"{folder.name}/" not in tree] == []
