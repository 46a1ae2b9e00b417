"""The stored plugs of earlier releases keep the defaults of their target until the next apply."""

from msgspec import structs

from flowctl.model.networks.flow import Argument, NetworkSpec, PlugSpec, Task
from flowctl.recipe.changes.diff import diff
from flowctl.state import schema
from flowctl.state.store import Store
from tests.support.stores import apply, processor

FIRST_PARAMETERS = {"export": ("limit", True), "save": ("row", False), "ignore": ("_", True)}


def task(name: str) -> Task:
    parameter, has_default = FIRST_PARAMETERS[name]
    kind = "POSITIONAL_OR_KEYWORD"
    argument = Argument(name=parameter, position=0, kind=kind, has_default=has_default)
    return Task(processor="to", module="to", name=name, arguments=(argument,))


def test_only_plugs_to_a_task_with_a_default_are_marked(store: Store) -> None:
    targets = processor("to", *FIRST_PARAMETERS)
    plugs = [PlugSpec(source="begin.choose", target=f"to.{name}") for name in FIRST_PARAMETERS]
    shop = NetworkSpec(name="shop", processors=(processor("begin", "choose"), targets))
    apply(store, structs.replace(shop, plugs=tuple(plugs)))
    store.flows.save_tasks("shop", "to", [task(name) for name in FIRST_PARAMETERS])

    link = PlugSpec(source="begin.choose", target="shop/to.export")
    apply(store, structs.replace(shop, name="other", plugs=(link, plugs[0])))
    declared = store.flows.spec("shop")

    database = store._database
    database.execute("""UPDATE plug SET spec = replace(spec, '"none_as_default":false,', '')""")
    (name,) = [name for _, name in schema.migrations() if name.endswith("_none_over_plugs.sql")]
    for statement in schema._statements(name, database.driver):
        database.cursor().execute(statement)

    stored = [*store.flows.spec("shop").plugs, *store.flows.spec("other").plugs]
    assert [plug.target for plug in stored if plug.none_as_default] == ["to.export", link.target]
    changes = diff(store.flows.spec("shop"), declared)
    assert [change.name for change in changes.of("plug")] == ["begin.choose-to.export"]
