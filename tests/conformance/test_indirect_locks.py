"""Locks also protect comments, and the calls that were recorded under a former name."""

from collections.abc import Iterator
from dataclasses import replace
from datetime import timedelta
from pathlib import Path

import pytest
from msgspec import structs

from flowctl.base.config.settings import load
from flowctl.errors import Refused
from flowctl.model.calls.call_queries import CallFilter
from flowctl.model.cluster.journal import Author
from flowctl.services import change_log
from flowctl.services.cluster import locks
from flowctl.services.control import Control, open_control
from flowctl.services.networks import applying, recipe_reading, recipes, renaming
from flowctl.services.records import call_changes
from flowctl.state.store import open_store
from tests.support import stores

RECIPE = """\
# Sells tea.
version: 1
network: shop

processors:
  # Reads orders
  parse:
    source:
      code: 'def rows(order): return order'
    sockets:
      rows: rows
  # Prints receipts
  till:
    source:
      code: 'def receipt(order): return order'
    sockets:
      receipt: receipt

plugs:
- parse.rows -> till.receipt  # the usual way
"""


@pytest.fixture(params=["sqlite", "postgres"])
def ana(request: pytest.FixtureRequest, tmp_path: Path) -> Iterator[Control]:
    is_file = request.param == "sqlite"
    url = (
        f"sqlite:///{tmp_path}/s.db"
        if is_file
        else request.getfixturevalue("postgres_migrated_url")
    )
    with open_control(load({"FLOWCTL_HOME": str(tmp_path)})) as control:
        store = open_store(url)
        stores.migrate(store)
        acting = replace(control, store=store, author=Author(who="ana", interface="cli"))
        apply(acting, RECIPE)
        yield acting
        store.close()


@pytest.fixture
def bo(ana: Control) -> Control:
    return replace(ana, author=Author(who="bo", interface="cli"))


def apply(control: Control, text: str) -> None:
    planned = recipes.plan(control, recipe_reading.parse_recipe(text, "", Path.cwd()))
    applying.carry_out(control, [planned])


def test_comments_respect_locks_and_are_in_the_history(ana: Control, bo: Control) -> None:
    locks.lock(ana, "processor", "shop/parse")
    before = change_log.history(bo)
    other_code = RECIPE.replace("def receipt(order)", "def receipt(order=1)")
    for text in (RECIPE, other_code):
        for comment in ("Reads orders", "the usual way"):
            with pytest.raises(Refused, match="parse is locked by ana"):
                apply(bo, text.replace(comment, "Changed"))
    apply(bo, RECIPE)
    assert (recipes.export(bo, "shop"), change_log.history(bo)) == (RECIPE, before)

    changed = RECIPE.replace("Prints receipts", "Changed")
    apply(bo, changed)
    entry = change_log.history(bo)[0]
    assert (entry.who, entry.objects) == ("bo", ("processor/till",))

    locks.lock(ana, "network", "shop")
    with pytest.raises(Refused, match="shop is locked by ana"):
        apply(bo, changed.replace("Sells tea", "Changed"))
    assert recipes.export(bo, "shop") == changed


def record(control: Control, name: str, offset: timedelta) -> None:
    outcome = stores.finished_commit(name)
    at = control.clock.now() + offset
    call = structs.replace(outcome.call, received_at=at, finished_at=at)
    control.store.traffic.recorder.commit([structs.replace(outcome, call=call)])


def test_a_lock_protects_calls_under_former_names(ana: Control, bo: Control) -> None:
    record(ana, "before", timedelta(minutes=-1))
    renaming.rename_processor(ana, "shop/parse", "read")
    locks.lock(ana, "processor", "shop/read")
    filters = CallFilter(), CallFilter(network="shop", processor="parse"), CallFilter(text="before")

    def check() -> None:
        for queue_request in filters:
            with pytest.raises(Refused, match="read is locked by ana"):
                call_changes.delete(bo, queue_request)

    check()
    renaming.rename_processor(ana, "shop/till", "parse")
    record(ana, "after", timedelta(minutes=1))
    check()
    renaming.rename_network(ana, "shop", "market")
    check()
    assert call_changes.delete(ana, CallFilter(text="before")) == 1


def test_lock_does_not_apply_to_a_new_processor_with_the_former_name(
    ana: Control, bo: Control
) -> None:
    renaming.rename_processor(ana, "shop/parse", "read")
    locks.lock(ana, "processor", "shop/read")
    spec = ana.store.flows.spec("shop")
    again = recipe_reading.parse_recipe(RECIPE, "", Path.cwd()).spec.processors[0]
    stores.apply(ana.store, structs.replace(spec, processors=(*spec.processors, again)))
    record(ana, "after", timedelta(minutes=1))
    record(ana, "before", timedelta(minutes=-1))
    with pytest.raises(Refused, match="read is locked by ana"):
        call_changes.delete(bo, CallFilter())
    assert call_changes.delete(bo, CallFilter(text="after")) == 1
