"""In an environment, the words of a command line get the names of the copies, by their marks."""

import shlex
from functools import wraps
from pathlib import Path
from typing import Any

import pytest

from tests.options.laws import Line, commands
from tests.options.trials import open_trials


@pytest.mark.slow
@pytest.mark.parametrize(
    ("line", "expected"),
    [
        ("scale shop/price=2", "shop--pr/price=2"),
        ("pause app shop", "app shop--pr"),
        ("pause agent/h1", "agent/h1"),
        ("show app/shop version/shop@7", "app/shop--pr version/shop--pr@7"),
        ("top page/shop/main", "page/shop--pr/main"),
        ("tree shop", "shop--pr"),
        ("copy network shop test", "shop--pr test--pr"),
        ("diff shop@1 network/shop@2", "shop--pr@1 network/shop--pr@2"),
        ("send shop/price shop/text", "shop--pr/price shop/text"),
        ("send function/shop.price", "function/shop.price"),
        ("task functions shop/price", "shop--pr/price"),
        # An app or a processor may be called as a kind is.
        ("send app/price", "app--pr/price"),
        ("show processor app/price", "processor app--pr/price"),
        ("pause net price", "net price"),
        # A file may be called as an app is, and a folder as a version is.
        ("export shop", "shop--pr"),
        ("apply shop@2", "shop@2"),
        ("try apps/shop", "apps/shop"),
        ("diff shop/recipe.yaml", "shop/recipe.yaml"),
        ("task functions shop/tasks.py", "shop/tasks.py"),
    ],
)
def test_a_command_gets_the_names_of_the_copies(
    line: str, expected: str, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    command = commands()[Line.parse(line).path]
    arguments = [one.name for one in command.params if one.param_type_name == "argument"]
    words: list[str] = []

    @wraps(command.callback)
    def note_arguments(**given: Any) -> None:
        for value in filter(None, map(given.get, arguments)):
            words.extend([value] if isinstance(value, str) else value)

    monkeypatch.setattr(command, "callback", note_arguments)
    with open_trials(tmp_path) as run:
        Path("shop").touch()
        outcome = run(f"{line} --environment pr")

    assert (outcome.err, words) == ("", shlex.split(expected))
