"""The place of an error is the user's own line."""

import pytest

from flowctl.model.calls.error_locations import location_of

OWN = "/srv/code/shop.py"
HTTPX = "/srv/venv/lib/python3.12/site-packages/httpx/_models.py"
STANDARD = "/usr/lib/python3.12/asyncio/tasks.py"
HOOKS = "/opt/flowctl/portable/tasks/hooks.py"


def traceback(*files: str) -> str:
    frames = (f'  File "{file}", line {n}, in f\n    f()\n' for n, file in enumerate(files, 1))
    return f"Traceback (most recent call last):\n{''.join(frames)}KeyError: 1\n"


@pytest.mark.parametrize(
    ("text", "place"),
    [
        (traceback(OWN, OWN), "shop.py:2 in f"),
        (traceback(OWN, HTTPX, HTTPX), "shop.py:1 in f, inside _models.py:3 in f"),
        (traceback(OWN, HTTPX, OWN), "shop.py:3 in f"),
        (traceback(OWN, HOOKS, STANDARD), "shop.py:1 in f, inside tasks.py:3 in f"),
        (traceback(OWN, "<string>"), "shop.py:1 in f, inside <string>:2 in f"),
        (traceback(HTTPX, STANDARD), "_models.py:1 in f, inside tasks.py:2 in f"),
        (traceback(OWN, OWN) + traceback(STANDARD), "tasks.py:1 in f"),
        ("KeyError: 1\n", ""),
    ],
)
def test_the_own_line_precedes_that_of_a_library(text: str, place: str) -> None:
    assert location_of(text) == place
