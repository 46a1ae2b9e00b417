"""The pages of the documentation, for tests that read them or run their examples."""

import re
from pathlib import Path

ROOT = Path(__file__).resolve().parents[2]
DOCS = ROOT / "docs"
PAGES = sorted(
    {
        *ROOT.glob("*.md"),
        *DOCS.rglob("*.md"),
        *(path for folder in ("flowctl", "agentd", "schedulerd", "recipes", "tests")
          for path in (ROOT / folder).rglob("README.md") if ".venv" not in path.parts),
    }
)  # fmt: skip
FENCE = re.compile(r"^```(\w*)\n(.*?)^```$", re.MULTILINE | re.DOTALL)
"""A block of code: its language and its text."""
COMMAND = re.compile(r"^\$ (.*)\n((?:(?!\$ ).*\n)*)", re.MULTILINE)
"""A command in a block of a console, and its output."""
GENERATED = re.compile(r"<!-- generated: (\w+) -->\n.*?<!-- end -->", re.DOTALL)
"""A block that `make reference` writes, with its name."""


def name(page: Path) -> str:
    """Return the path of a page in the repository."""
    return str(page.relative_to(ROOT))


def anchor(heading: str) -> str:
    """Return the anchor of a heading, as GitHub makes it."""
    return re.sub(r"[^\w -]", "", heading.lower()).replace(" ", "-")


def with_long_timeouts(page: str) -> str:
    """Return a page whose examples wait for longer: the machine that tries them may be slow.

    >>> with_long_timeouts("handle.result(timeout=30), handle.result(timeout=0)")
    'handle.result(timeout=300), handle.result(timeout=0)'
    """
    return re.sub(r"\btimeout=(30|60)\b", "timeout=300", page)


def order_flow() -> str:
    """Return `orders.py`, the application of the manual."""
    blocks = FENCE.findall((DOCS / "guides" / "orders.md").read_text())
    return next(text for kind, text in blocks if kind == "python")
