"""What a release offered is still there: commands, options, exit codes, variables, recipe keys and Python names."""

from collections.abc import Callable, Iterator

import pytest

from tests.surface.listing import (
    exit_codes,
    options,
    python_names,
    recipe_keys,
    released_names,
    variables,
)


@pytest.mark.parametrize(
    ("part", "names"),
    [
        ("options", options),
        ("exit codes", exit_codes),
        ("variables", variables),
        ("recipe", recipe_keys),
        ("python", python_names),
    ],
)
def test_nothing_released_is_missing(part: str, names: Callable[[], Iterator[str]]) -> None:
    missing = set(released_names()[part]) - set(names())
    assert missing == set(), "see tests/compatibility/README.md before you remove a name"
