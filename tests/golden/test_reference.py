"""The generated reference is current, and describes all environment variables."""

import re
from pathlib import Path

import pytest

from tests import reference
from tests.support.pages import DOCS, GENERATED, ROOT, name

VARIABLE = re.compile(r"\bFLOWCTL_[A-Z][A-Z_]*[A-Z]\b")
ELSEWHERE = {
    "FLOWCTL_ALLOWED_USERS": "docs/reference/isolation.md",
    "FLOWCTL_ANSWERS": "docs/recipes/functions.md",
    "FLOWCTL_ENVIRONMENT": "docs/reference/environments.md",
    "FLOWCTL_FAILPOINT": "tests/README.md",
    "FLOWCTL_FILES": "docs/reference/projects.md",
    "FLOWCTL_TIME_SCALE": "tests/README.md",
}
"""Variables that are not settings of flowctl, and the page that describes them."""
INTERNAL = {
    "FLOWCTL_EXECUTOR",
    "FLOWCTL_EXECUTOR_PROGRAM",
    "FLOWCTL_IMPORT_PATH",
    "FLOWCTL_PARENT_IN_PRODUCTION",
    "FLOWCTL_PARENT_NETWORK",
    "FLOWCTL_PRELOAD",
    "FLOWCTL_PROJECT_COPY",
    "FLOWCTL_REQUIRED",
    "FLOWCTL_TOKEN",
}
"""Variables that flowctl sets for its own processes."""


@pytest.mark.parametrize("page", reference.PAGES, ids=name)
def test_generated_pages_are_current(page: Path) -> None:
    is_current = reference.current(page) == page.read_text()  # a diff of long pages takes minutes
    assert is_current, "run: make reference"


def test_every_generated_block_is_on_a_page() -> None:
    used = [block for page in reference.PAGES for block in GENERATED.findall(page.read_text())]
    assert sorted(used) == sorted(reference.BLOCKS)


@pytest.mark.slow
def test_every_environment_variable_in_the_source_is_described() -> None:
    sources = [
        path.read_text()
        for package in ("flowctl", "agentd", "schedulerd")
        for path in (ROOT / package).rglob("*.py")
    ]
    used = {name for text in sources for name in VARIABLE.findall(text)}
    assert len(used) > 10
    assert used - set(VARIABLE.findall((DOCS / "reference" / "settings.md").read_text())) == {
        *ELSEWHERE,
        *INTERNAL,
    }
    assert all(name in (ROOT / page).read_text() for name, page in ELSEWHERE.items())
