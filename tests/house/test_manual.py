"""The pages of the manual are listed in its contents, describe this release, and their links resolve."""

import re
from pathlib import Path

import pytest

import flowctl
from tests.released import table
from tests.support import python_reference
from tests.support.pages import DOCS, FENCE, PAGES, anchor, name

MANUAL = [page for page in PAGES if DOCS in page.parents]
LINK = re.compile(r"\]\(([^)#\s]*)(?:#([^)\s]+))?\)")
HEADING = re.compile(r"^#+ (.*)$", re.MULTILINE)
VERSION = re.compile(r"\d+(?:\.\d+)+")


def anchors(page: Path) -> set[str]:
    return set(map(anchor, HEADING.findall(FENCE.sub("", page.read_text()))))


def links(page: Path) -> list[tuple[Path, str]]:
    """Return the file and the anchor of each link within the repository."""
    found = LINK.findall(FENCE.sub("", page.read_text()))
    return [
        ((page.parent / file).resolve() if file else page, heading)
        for file, heading in found
        if "://" not in file
    ]


def test_the_contents_list_every_page() -> None:
    contents = DOCS / "README.md"
    assert set(MANUAL) - {file for file, _ in links(contents)} - {contents} == set()


@pytest.mark.parametrize("page", PAGES, ids=name)
def test_every_link_leads_to_a_file_and_a_heading(page: Path) -> None:
    targets = links(page)
    assert [str(file) for file, _ in targets if not file.exists()] == []
    known = {file: anchors(file) for file in {file for file, heading in targets if heading}}
    assert [
        (file, heading) for file, heading in targets if heading and heading not in known[file]
    ] == []


def test_only_the_table_of_releases_names_an_earlier_release() -> None:
    earlier = {row.version for row in table.ROWS} - {flowctl.__version__}
    named = {
        name(page): versions
        for page in MANUAL
        if (versions := earlier.intersection(VERSION.findall(page.read_text())))
    }
    assert named == {name(table.PAGE): earlier}, "the steps of an upgrade belong in CHANGELOG.md"


@pytest.mark.slow
def test_pages_that_the_source_names_exist() -> None:
    named = {
        path
        for package in ("flowctl", "agentd", "schedulerd")
        for source in (DOCS.parent / package).rglob("*.py")
        for path in re.findall(r"\bdocs/([\w/-]+\.md)", source.read_text())
    }
    assert named
    assert {path for path in named if not (DOCS / path).exists()} == set()


def test_the_reference_has_every_public_name() -> None:
    listed = {name for names in python_reference.SECTIONS.values() for name in names}
    assert set(flowctl.__all__) - listed == {"__version__"}
