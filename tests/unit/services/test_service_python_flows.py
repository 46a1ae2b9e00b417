"""A class of a module becomes a recipe, with the same complaints as its text."""

import textwrap
from pathlib import Path

import pytest

from flowctl.errors import InvalidInput, RecipeError
from flowctl.services.networks import python_flows, recipe_reading

SHOP = """
from flowctl.authoring import network, plug, processor, socket

@processor
class Store:
    @socket
    def save(self, price):
        return price

@processor({options})
class Price:
    @plug({target})
    @socket
    def total(self, prices):
        return sum(prices)

@network
class Shop:
    price = Price
    store = Store
"""


def write(folder: Path, name: str, options: str = "", target: str = "Store.save") -> None:
    text = SHOP.format(options=options, target=target)
    (folder / f"{name}.py").write_text(textwrap.dedent(text))


@pytest.fixture
def here(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Path:
    monkeypatch.chdir(tmp_path)
    return tmp_path


def test_python_flow_round_trips_through_its_text(here: Path) -> None:
    write(here, "authored_plain", "cpus=2, timeout='30s', rate='5/s', retry={'max': 3}")
    found = python_flows.load("authored_plain:Shop")
    (here / "shop.yaml").write_text(recipe_reading.text(found))
    assert recipe_reading.read("shop.yaml")[0].spec == found.spec
    price, store = found.spec.processors
    assert (price.concurrency, price.timeout, price.retry.max) == (2, 30.0, 3)
    assert store.source.path == str(here)
    assert recipe_reading.from_spec(found.spec).spec == found.spec


def test_errors_have_the_recipe_path_and_no_line(here: Path) -> None:
    write(here, "authored_wrong", "cpu=2, timeout='soon'", "'store.sav'")
    with pytest.raises(RecipeError) as caught:
        python_flows.load("authored_wrong:Shop")
    assert caught.value.source == "authored_wrong:Shop"
    lines = [str(problem) for problem in caught.value.problems]
    assert any(text.startswith('processors.price.cpu: unknown key "cpu"') for text in lines), lines
    assert any('no socket "store.sav" (did you mean "store.save"?)' in text for text in lines), (
        lines
    )
    assert any(text.startswith("processors.price.timeout: ") for text in lines), lines


def test_values_that_a_recipe_cannot_hold_are_refused(here: Path) -> None:
    write(here, "authored_odd", "env={'A': object()}")
    with pytest.raises(InvalidInput, match="contains a value that a recipe cannot"):
        python_flows.load("authored_odd:Shop")


@pytest.mark.parametrize(
    ("place", "complaint"),
    [
        ("authored_any", "does not name a class"),
        (":Shop", "does not name a class"),
        ("authored_any:Shpo", r'no App or class "Shpo" \(did you mean "Shop"\?\)'),
        ("authored_none:Shop", "cannot import authored_none: ModuleNotFoundError"),
        ("authored_exits:Shop", "cannot import authored_exits: SystemExit: 3"),
        ("authored_broken:Shop", "cannot import authored_broken: ZeroDivisionError"),
    ],
)
def test_missing_flow_reports_the_reason(here: Path, place: str, complaint: str) -> None:
    write(here, "authored_any")
    (here / "authored_exits.py").write_text("raise SystemExit(3)")
    (here / "authored_broken.py").write_text("1 / 0")
    with pytest.raises(InvalidInput, match=complaint):
        python_flows.load(place)
