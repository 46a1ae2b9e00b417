"""An edit of a draft parses only code that is new."""

import ast
from typing import Any

import pytest
from msgspec.structs import replace

from flowctl.model.networks.flow import NetworkSpec
from flowctl.recipe.editing import draft as drafted
from flowctl.recipe.load.arguments import unfed_arguments
from flowctl.recipe.load.parse import parse
from flowctl.recipe.syntax import functions
from flowctl.services.editing import drafts

SIZE = 20


def recipe() -> NetworkSpec:
    rows = "".join(
        f'  p{n}: {{source: {{code: "def do(x): return x + {n}"}}, sockets: {{do: do}}}}\n'
        for n in range(SIZE)
    )
    plugs = "".join(f"  - p{n}.do -> p{n + 1}.do\n" for n in range(SIZE - 1))
    return parse(f"network: shop\nprocessors:\n{rows}plugs:\n{plugs}")


def test_the_code_of_a_network_is_parsed_once(monkeypatch: pytest.MonkeyPatch) -> None:
    parsed = []

    def record_parse(text: str) -> ast.Module:
        parsed.append(text)
        return real(text)

    real: Any = functions._tree
    functions.functions.cache_clear()
    monkeypatch.setattr(functions, "_tree", record_parse)
    draft = drafted.begin(recipe(), 1)
    for slots in (2, 3, 4):
        first, *others = draft.spec.processors
        spec = replace(draft.spec, processors=(replace(first, concurrency=slots), *others))
        draft = drafts.edit(draft, "scale", lambda _, spec=spec: spec)
        unfed_arguments(draft.spec)
    assert len(parsed) == SIZE
