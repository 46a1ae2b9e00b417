"""Recipes refuse the requirements that installers refuse."""

import json

import pytest

from flowctl.errors import RecipeError
from flowctl.recipe.load.parse import parse

CODE = {"code": "x = 1"}
GIT = {"git": "file:///srv/shop", "module": "m"}


def requirements(source: dict[str, str], *lines: str, folder: str = "/srv") -> tuple[str, ...]:
    recipe = {"network": "n", "processors": {"p": {"source": source, "requirements": lines}}}
    return parse(json.dumps(recipe), folder=folder).processors[0].requirements


@pytest.mark.parametrize(
    "line",
    [
        "six==1.16.0  # via -r base.in",
        "six==1.16.0 --hash=sha256:00 --hash=sha256:01 \\",
        "# only a comment",
        "Acme.Tools [fast, cli] >= 1.0rc1, <2.*",
        "torch (==2.1.0+cpu)",
        "six;python_version<'3' or (os_name == \"nt\" and 'arm' not in platform_machine)",
        "lib @ git+https://example.org/lib@v1#subdirectory=a ; python_version > '3'",
        "lib@https://${TOKEN}@example.org/lib.whl",
        "https://example.org/lib.whl",
        "/srv/wheels/lib-1.0-py3-none-any.whl",
    ],
)
def test_requirements_valid_for_pip_are_accepted(line: str) -> None:
    assert requirements(CODE, line) == (line,)


@pytest.mark.parametrize(
    ("lines", "reason"),
    [
        (["six --no-binary :all:"], "only --hash="),
        (["  -r base.txt"], "only --hash="),
        (["six=1.16"], "is not a package"),
        (["six 1.16"], "is not a package"),
        (["six^1.16"], "is not a package"),
        (["six==latest"], "is not a package"),
        (["six, httpx"], "is not a package"),
        (["six\N{NO-BREAK SPACE}>=1"], r"six\xa0>=1"),
        (["six; python_version < 3"], "is not a package"),
        (["~/libs/common"], "is not a package"),
        (["a==1 --hash=sha256:00", "b==1"], '"b==1" has no --hash='),
        (["a==1 --hash=md5:00"], "--hash=sha256:DIGEST"),
        (["libs/../../other"], "outside of the repository"),
    ],
)
def test_requirements_invalid_for_pip_are_rejected(lines: list[str], reason: str) -> None:
    with pytest.raises(RecipeError) as caught:
        requirements(GIT, *lines)
    (problem,) = caught.value.problems
    assert reason in problem.message


def test_a_relative_path_starts_at_the_recipe_or_in_the_checkout() -> None:
    lines = ("./libs/a[cli]", "b @ file:libs/b", "c-1.0.tar.gz")
    assert requirements(GIT, *lines) == lines
    expected = ("/srv/libs/a[cli]", "b @ file:///srv/libs/b", "/srv/c-1.0.tar.gz")
    assert requirements(CODE, *lines) == expected
    with pytest.raises(RecipeError) as caught:
        requirements(CODE, "./libs/a", folder="")
    assert "is relative; write its whole path" in caught.value.problems[0].message
