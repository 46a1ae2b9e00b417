"""What the documents show can be read and exists: recipes, verbs of the command line, links."""

from __future__ import annotations

import re
from pathlib import Path

import pytest

from flowctl.cli.command_list import COMMANDS
from flowctl.exit_codes import MEANINGS
from flowctl.recipe.load.parse import parse

ROOT = Path(__file__).parents[2]
PAGES = sorted(
    {
        *ROOT.glob("*.md"),
        *(ROOT / "docs").rglob("*.md"),
        *(path for room in ("flowctl", "agentd", "schedulerd", "recipes")
          for path in (ROOT / room).rglob("README.md")),
    }
)  # fmt: skip
FENCE = re.compile(r"^```(\w*)\n(.*?)^```$", re.MULTILINE | re.DOTALL)
CODE = re.compile(r"`([^`\n]+)`|^ {4}(\S.*)$|^\$ (.*)$", re.MULTILINE)
VERB = re.compile(r"(?:^|[|;(&]\s*)\s*flowctl((?:\s+-[\w-]+)*)\s+([a-z]+)\b")
LINK = re.compile(r"\]\(([^)#\s]*)(?:#([^)\s]+))?\)")
HEADING = re.compile(r"^#+ (.*)$", re.MULTILINE)


def name(path: Path) -> str:
    return str(path.relative_to(ROOT))


def recipes() -> list[tuple[str, str]]:
    return [
        (f"{name(page)}-{number}", text)
        for page in PAGES
        for number, (kind, text) in enumerate(FENCE.findall(page.read_text()))
        if kind == "yaml" and text.startswith("version:")
    ]


def verbs(page: Path) -> set[str]:
    lines = ("".join(groups) for groups in CODE.findall(page.read_text()))
    return {verb for line in lines for _, verb in VERB.findall(line)}


@pytest.mark.parametrize(("place", "text"), recipes(), ids=lambda it: it if "\n" not in it else "")
def test_every_documented_recipe_parses(place: str, text: str) -> None:
    assert parse(text, source=place, folder="/srv").name


@pytest.mark.parametrize("page", PAGES, ids=name)
def test_every_documented_command_exists(page: Path) -> None:
    assert verbs(page) - COMMANDS.keys() == set()


def anchors(page: Path) -> set[str]:
    """Return the anchors of the headings of a page, as GitHub makes them."""
    titles = HEADING.findall(FENCE.sub("", page.read_text()))
    return {re.sub(r"[^\w -]", "", title.lower()).replace(" ", "-") for title in titles}


@pytest.mark.parametrize("page", PAGES, ids=name)
def test_every_link_leads_to_a_file_and_a_heading(page: Path) -> None:
    links = [link for link in LINK.findall(page.read_text()) if "://" not in link[0]]
    targets = [(page.parent / file if file else page, anchor) for file, anchor in links]
    assert [str(target) for target, _ in targets if not target.exists()] == []
    assert [target for target in targets if target[1] and target[1] not in anchors(target[0])] == []


def test_documents_exist_and_are_not_empty() -> None:
    assert len(recipes()) >= 8
    assert {"up", "apply", "call"} <= verbs(ROOT / "README.md")


def test_every_exit_code_is_documented() -> None:
    page = (ROOT / "docs" / "reference" / "cli.md").read_text()
    rows = re.findall(r"^\| (\d+) \|", page, re.MULTILINE)
    assert sorted(map(int, rows)) == sorted(MEANINGS)
