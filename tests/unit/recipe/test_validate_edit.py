"""Validating only what an edit changed has the same result as reading the whole recipe."""

from collections.abc import Iterator
from pathlib import Path

import pytest
from msgspec import structs

from flowctl.errors import Problem, RecipeError
from flowctl.model.networks.flow import NetworkSpec, PlugKind, PlugSpec, SocketSpec
from flowctl.recipe.load import validate_edit as edits
from flowctl.recipe.load.new_names import renamed_network
from flowctl.recipe.load.parse import parse
from flowctl.recipe.load.validate import validate

ROOT = Path(__file__).parents[3]
FILES = sorted(file for file in (ROOT / "recipes").rglob("*.yaml") if file.parent.name != "deploy")
"""Without the files that only refine an app."""


def edited_networks(spec: NetworkSpec) -> Iterator[NetworkSpec]:
    """Yield the network after valid and invalid edits of each kind."""
    yield structs.replace(spec, description="edited", plugs=())
    for number, processor in enumerate(spec.processors):
        others = (*spec.processors[:number], *spec.processors[number + 1 :])
        yield structs.replace(spec, processors=others)
        more = SocketSpec(name="more", task="no_such_function")
        for changed in (
            structs.replace(processor, concurrency=processor.concurrency + 1),
            structs.replace(processor, concurrency=-1),
            structs.replace(processor, sockets=(*processor.sockets, more)),
        ):
            yield structs.replace(spec, processors=(*others, changed))
        yield renamed_network(spec, processor.name, "renamed")
        for socket in processor.sockets:
            plug = PlugSpec(source=f"{processor.name}.{socket.name}", target="no.where")
            error = structs.replace(plug, target=plug.source, kind=PlugKind.ERROR)
            for added in (plug, error):
                yield structs.replace(spec, plugs=(added, *spec.plugs))


def outcome(act: object) -> NetworkSpec | tuple[Problem, ...]:
    assert callable(act)
    try:
        return act()  # type: ignore[no-any-return]
    except RecipeError as error:
        return error.problems


@pytest.mark.slow
@pytest.mark.parametrize("file", FILES, ids=lambda file: file.parent.name)
def test_edit_validation_matches_full_validation(file: Path) -> None:
    spec = parse(file.read_text(), folder=str(file.parent))
    kinds = set()
    for target in edited_networks(spec):
        whole = outcome(lambda target=target: validate(target, source="x"))
        assert outcome(lambda target=target: edits.validate_edit(spec, target, source="x")) == whole
        kinds.add(type(whole))
    assert kinds == {NetworkSpec, tuple}


def test_unchanged_objects_are_not_read_again(monkeypatch: pytest.MonkeyPatch) -> None:
    spec = parse(FILES[0].read_text(), folder=str(FILES[0].parent))
    read = []
    monkeypatch.setattr(
        edits, "recipe_values", lambda part: read.append(part) or {"network": part.name}
    )
    edits.validate_edit(spec, structs.replace(spec, description="edited"), source="x")
    assert [(part.processors, part.plugs) for part in read] == [((), ())]
