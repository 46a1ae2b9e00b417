"""The library: entries are saved, found, inserted under free names, and updated."""

import pytest
from msgspec.structs import replace

from flowctl.errors import Conflict, NotFound, RecipeError, Refused
from flowctl.model.networks.flow import NetworkSpec, PlugSpec, SocketSpec, Source, SourceKind
from flowctl.model.networks.limits import Scale
from flowctl.model.networks.nodes import ProcessorType
from flowctl.services.cluster import processors
from flowctl.services.control import Control
from flowctl.services.editing import library
from flowctl.services.networks import network_edits, recipes, renaming
from tests.support import stores


def present(control: Control, network: str = "shop") -> NetworkSpec:
    return control.store.flows.spec(network)


def names(spec: NetworkSpec) -> list[str]:
    return [item.name for item in spec.processors]


def plugs(spec: NetworkSpec) -> list[tuple[str, str]]:
    return [(plug.source, plug.target) for plug in spec.plugs]


def insert(control: Control, name: str, network: str = "shop", new_name: str = "") -> None:
    recipes.apply(control, library.plan_insert(control, name, network, new_name), "add")


def update(control: Control, address: str, *, overwrite: bool = False) -> None:
    recipes.apply(control, library.plan_update(control, address, overwrite=overwrite), "update")


def edit(control: Control, name: str, **fields: object) -> None:
    old = processors.find(control, name).spec
    change = network_edits.with_processor_changed(old, replace(old, **fields))
    recipes.apply(control, network_edits.edit(control, "shop", change))


@pytest.fixture
def user(control: Control) -> Control:
    """A user of the network `shop`."""
    stores.apply(control.store, stores.shop())
    return control.for_user("cli", "flowctl test")


def test_a_pattern_is_saved_and_inserted_under_free_names(user: Control) -> None:
    added = library.add(user, "rows", ["parse", "shop/store"], "rows of files")
    assert added.address == "rows@1"
    insert(user, "rows")
    insert(user, "rows", new_name="new")
    insert(user, "rows", "other")
    found = present(user)
    assert names(found) == ["new-parse", "new-store", "parse", "parse-2", "store", "store-2"]
    assert sorted(plugs(found)) == [
        ("new-parse.rows", "new-store.save"),
        ("parse-2.rows", "store-2.save"),
        ("parse.rows", "store.save"),
    ]
    assert [item.library for item in found.processors if item.name.endswith("parse-2")] == [
        "rows/parse@1"
    ]
    assert plugs(present(user, "other")) == [("parse.rows", "store.save")]
    with pytest.raises(Conflict, match='processor "new-parse" exists'):
        library.plan_insert(user, "rows", "shop", "new")


def test_canvases_follow_new_names(user: Control) -> None:
    canvas = stores.processor(
        "all", type=ProcessorType.PIPELINE, canvas="parse.rows | store.save(limit=2)",
        source=Source(kind=SourceKind.CODE, module="all"),
        sockets=(SocketSpec(name="complete"), SocketSpec(name="start")),
    )  # fmt: skip
    plan = network_edits.edit(user, "shop", network_edits.with_processor(canvas))
    recipes.apply(user, plan)
    with pytest.raises(RecipeError):
        library.add(user, "half", ["all", "parse"])
    library.add(user, "whole", ["all", "parse", "store"])
    insert(user, "whole", new_name="x")
    made = processors.find(user, "x-all").spec
    assert made.canvas == '"x-parse.rows" | "x-store.save"(limit=2)'


def test_plugs_to_other_processors_are_not_saved(user: Control) -> None:
    library.add(user, "half", ["parse"])
    assert library.find(user, "half").recipe.plugs == ()
    plug = PlugSpec(source="parse.tick", target="store.save", name="ticks")
    recipes.apply(user, network_edits.edit(user, "shop", network_edits.with_plug(plug)))
    library.add(user, "both", ["parse", "store"])
    insert(user, "both")
    assert ("parse-2.tick", "store-2.save") in plugs(present(user))
    assert [item.name for item in present(user).plugs if item.name] == ["ticks", "ticks-2"]
    insert(user, "both", "other", new_name="x")
    assert "ticks" in [item.name for item in present(user, "other").plugs]


def test_an_update_keeps_the_settings_of_the_network(user: Control) -> None:
    library.add(user, "parser", ["parse"])
    insert(user, "parser", new_name="mine")
    edit(user, "mine", concurrency=7)
    assert library.find_outdated(user) == []
    edit(user, "parse", timeout=9.0)
    library.add(user, "parser", ["parse"])
    (older,) = library.find_outdated(user)
    assert (older.address, older.origin.version, older.newest) == ("shop/mine", 1, 2)
    update(user, "mine")
    found = processors.find(user, "mine").spec
    assert (found.concurrency, found.timeout, found.library) == (7, 9.0, "parser/parse@2")
    assert library.find_outdated(user) == []


def test_a_renamed_and_scaled_processor_is_updated(user: Control) -> None:
    def code(number: int) -> Source:
        text = f"def rows(x): return {number}\ndef tick(x): return x"
        return Source(kind=SourceKind.CODE, module="parse", code=text)

    edit(user, "parse", source=code(1), scale=Scale(min=1, max=9), concurrency=8)
    library.add(user, "parser", ["parse"])
    assert library.find(user, "parser").recipe.processors[0].concurrency == 1
    insert(user, "parser", "other")
    renaming.rename_processor(user, "other/parse", "read")
    old = processors.find(user, "other/read")
    user.store.flows.rewrite("other", "read", replace(old.spec, concurrency=8), receipt=None)
    edit(user, "parse", source=code(2), scale=Scale(min=1, max=3), concurrency=2)
    library.add(user, "parser", ["parse"])
    update(user, "other/read")
    found = processors.find(user, "other/read").spec
    assert (found.source.code, found.concurrency) == (code(2).code, 3)


def test_code_that_selects_plugs_is_reported_if_names_changed(user: Control) -> None:
    text = 'def rows(x, plugs): plugs["store.save"] = x\ndef tick(x): return x'
    edit(user, "parse", source=Source(kind=SourceKind.CODE, module="parse", code=text))
    library.add(user, "sort", ["parse", "store"])
    assert library.selecting_plugs(library.plan_insert(user, "sort", "other")) == []
    assert library.selecting_plugs(library.plan_insert(user, "sort", "shop")) == ["parse-2"]


def test_an_update_does_not_choose_between_two_changes(user: Control) -> None:
    library.add(user, "parser", ["parse"])
    insert(user, "parser", new_name="mine")
    edit(user, "mine", timeout=3.0)
    edit(user, "parse", timeout=9.0)
    library.add(user, "parser", ["parse"])
    with pytest.raises(Refused, match="timeout of processor mine changed here and in the library"):
        library.plan_update(user, "mine")
    update(user, "mine", overwrite=True)
    assert processors.find(user, "mine").spec.timeout == 9.0
    with pytest.raises(Refused, match="does not come from the library"):
        library.plan_update(user, "parse")


def test_entries_are_found_and_deleted(user: Control) -> None:
    library.add(user, "rows", ["parse"], "parses rows")
    assert [entry.name for entry in library.list_entries(user, "PARSES rows")] == ["rows"]
    assert {"http-request", "rows", "webhook"} <= {
        entry.name for entry in library.list_entries(user)
    }
    with pytest.raises(NotFound, match="rows@7"):
        library.find(user, "rows@7")
    for refused in (lambda: library.delete(user, "webhook"), lambda: library.add(user, "webhook", ["parse"])):  # fmt: skip
        with pytest.raises(Refused, match="comes with flowctl"):
            refused()
    insert(user, "rows")
    library.delete(user, "rows")
    with pytest.raises(NotFound, match="rows"):
        library.find(user, "rows")
    assert library.add(user, "rows", ["parse"]).version == 2


@pytest.mark.slow
@pytest.mark.parametrize("name", sorted({entry.name for entry in library.builtin()}))
def test_the_first_version_of_an_included_entry_is_updated(user: Control, name: str) -> None:
    insert(user, f"{name}@1")
    first = processors.find(user, name).spec
    own = dict.fromkeys([*first.env, "MINE"], "mine")
    edit(user, name, env=own, retry=replace(first.retry, max=9))
    edited = processors.find(user, name).spec  # its variables may have become secrets
    assert (edited.source, edited.env.keys()) == (first.source, own.keys())
    update(user, name)
    found, (newest,) = processors.find(user, name).spec, library.find(user, name).recipe.processors
    assert found.source.code == newest.source.code != first.source.code
    assert (found.env, found.retry.max) == (newest.env | edited.env, 9)
