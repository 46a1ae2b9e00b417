"""The recipes in the documentation are valid, and its commands exist."""

import re
from pathlib import Path

import pytest

from flowctl.cli.command_list import COMMANDS
from flowctl.recipe.load.parse import parse
from tests.support.pages import FENCE, PAGES, ROOT, name

CODE = re.compile(r"`([^`\n]+)`|^ {4}(\S.*)$|^\$ (.*)$", re.MULTILINE)
VERB = re.compile(
    r"(?:^|[|;(&]\s*)\s*flowctl((?:\s+--(?:context|environment) \S+|\s+-[\w-]+)*+)\s+([a-z]+)\b"
)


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
    assert verbs(page) - {*COMMANDS, "help"} == set()


def test_documents_exist_and_are_not_empty() -> None:
    assert len(recipes()) >= 8
    assert {"up", "apply", "call"} <= verbs(ROOT / "README.md")
