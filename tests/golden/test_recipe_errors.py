"""What people are told about recipes that are wrong, word by word.

Each `recipe/NAME.yaml` stands beside `NAME.txt`, the complaints about it. A text that is missing is
written, and its test fails once, so that somebody reads it before it is committed.
"""

from pathlib import Path

import pytest

from flowctl.errors import RecipeError
from flowctl.recipe.load.parse import parse

FOLDER = Path(__file__).parent / "recipe"
CODE = {
    "/flows/shop/parse.py": (
        "def parse_rows(line, *, limit=3): ...\n"
        "class Parser:\n"
        "    def rows(self, line): ...\n"
        "def wide(**values): ...\n"
    )
}
SOCKET = (
    "network: a\nprocessors:\n  p:\n    source: {{code: 'def f(x): return x'}}\n"
    "    sockets: {{f: {{every: 1s, payload: {}}}}}\n"
)
TEXTS = {
    "empty": "",
    "only a comment": "# nothing\n",
    "a list": "- a\n",
    "a word": "hello",
    "a colon too many": "network: b: c",
    "a tab": "network: a\nprocessors:\n\ta: b\n",
    "an open quote": "network: 'a\nversion: 1\n",
    "two documents": "network: a\n---\nnetwork: b\n",
    "a NUL": "network: a\0\n",
    "a bell": "network: a\n# \a\n",
    "not UTF-8": b"network: a\n# \xff\n",
    "a Markdown fence": "```yaml\nnetwork: a\n```\n",
    "the end of a Markdown fence": "network: a\n```\n",
    "a no-break space after the first key": "version:\xa01\nnetwork: a\n",
    "a no-break space after a key": (
        "network: a\nprocessors:\n  p:\n    cpus:\xa02\n    timeout: 1s\n"
    ),
    "a no-break space before a key": "network: a\nprocessors:\n \xa0p: {}\n",
    "no-break spaces in a payload": SOCKET.format("{price:\xa012, all: [name:\xa0Zoë, a:\xa0b]}"),
    "numbers that may be texts": SOCKET.format(
        "{zip: 01234, tel: +4930, all: [-007, 0, 0.5, '01']}"
    ),
    "a number in quotes": 'network: a\nprocessors: {p: {source: {path: x, module: y}, cpus: "2"}}\n',
    "full-width letters": "network: \uff43\uff41\uff46\uff45\n",
    "keys of other tools": (
        "project: a\nservices: {}\nnetwork: a\nprocessors:\n  p:\n    source: {path: x, module: y}\n"
        "    maxRetries: 3\n    replicas: 2\n    cron: '* * * * *'\n    sockets: {f: {interval: 5m}}\n"
    ),
    "a list as key": "network: a\n? [b]\n: c\n",
    "a tag": "network: !!python/object/apply:os.system [id]\n",
    "an alias to itself": "network: a\nplugs: &p [*p]\n",
    "an unknown alias": "network: *other\n",
    "another version": "network: a\nversion: 2\n",
    "no network": "version: 1\n",
    "a network with a dot": "network: a.b\n",
    "code that is not Python": 'network: a\nprocessors: {f: {source: {code: "def f(:"}}}\n',
}


def complaints(text: str | bytes) -> str:
    with pytest.raises(RecipeError) as caught:
        parse(text, folder="/flows", read=CODE.get)
    return "".join(f"{problem}\n" for problem in caught.value.problems)


def assert_golden(name: str, found: str) -> None:
    file = FOLDER / f"{name}.txt"
    if not file.exists():
        file.write_text(found)
        pytest.fail(f"{file} was written; read it, then commit it")
    assert found == file.read_text()


@pytest.mark.parametrize("file", sorted(FOLDER.glob("*.yaml")), ids=lambda file: file.stem)
def test_invalid_recipe_reports_all_errors_at_once(file: Path) -> None:
    assert_golden(file.stem, complaints(file.read_text()))


def test_non_recipe_text_gives_a_one_line_error() -> None:
    found = "".join(f"{name}:\n  {complaints(text)}" for name, text in TEXTS.items())
    assert_golden("texts", found)
