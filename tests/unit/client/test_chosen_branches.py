"""A join is skipped if a call in one of its branches has chosen to leave a required argument out."""

from collections.abc import Callable, Iterator
from pathlib import Path

import pytest

from flowctl import LocalFlow

RECIPE = """network: shop
processors:
  p:
    source:
      code: |
        from flowctl import Route
        def same(value): return value
        def each(values): yield from values
        def never(value): yield from ()
        def returns(names): return Route(names[0], plugs=names)
        def yields(names): yield from (Route(name, plugs=[name]) for name in names)
        def breaks(names, context):
            yield Route(names[0], plugs=names[:1])
            if context.attempt == 1: raise OSError
            yield from yields(names[1:])
        def fails(names): raise OSError
        def fails_later(names):
            yield from yields(names)
            raise OSError
        def two(value): yield from "ab"
        def bill(order, price, note=None): return price
    sockets: {fork: same, bill: bill, SOCKETS}
plugs:
- {name: note, from: p.choose, to: p.bill, argument: note}
"""
CHOICE = "- p.fork -> p.choose\n"
ORDER = "- {from: p.fork, to: p.bill, argument: order}\n"
PRICE = "- {name: price, from: p.choose, to: p.bill, argument: price}\n"
STREAM = "{task: yields, stream: true}"
RESUMED_STREAM = "{task: breaks, stream: true, retry: 1}"
GENERATORS = ["yields", STREAM, RESUMED_STREAM]

type Load = Callable[[str, str], LocalFlow]


@pytest.fixture
def load(tmp_path: Path) -> Iterator[Load]:
    def load(sockets: str, plugs: str) -> LocalFlow:
        (recipe := tmp_path / "shop.yaml").write_text(RECIPE.replace("SOCKETS", sockets) + plugs)
        flow.load(recipe)
        return flow

    with LocalFlow() as flow:
        yield load


def problems(flow: LocalFlow) -> list[str]:
    """Return the messages of the failures after all retries."""
    flow.advance("1h")
    return [call.failure.message for call in flow.failures()]


@pytest.mark.parametrize("choose", ["returns", *GENERATORS])
@pytest.mark.parametrize(("chosen", "bills"), [("price", ["price"]), ("note", [])])
@pytest.mark.slow
def test_the_join_runs_only_with_its_required_arguments(
    load: Load, choose: str, chosen: str, bills: list[str]
) -> None:
    flow = load(f"choose: {choose}", CHOICE + ORDER + PRICE)
    flow.send("p.fork", [chosen])

    assert problems(flow) == []
    assert flow.results("p.bill") == bills


@pytest.mark.parametrize("choose", GENERATORS)
@pytest.mark.slow
def test_a_position_fails_if_only_other_positions_have_the_argument(
    load: Load, choose: str
) -> None:
    flow = load(f"choose: {choose}", CHOICE + ORDER + PRICE)
    flow.send("p.fork", ["price", "note"])

    assert problems(flow) == ["no value for price at position 1"]
    assert flow.results("p.bill") == ["price"]


@pytest.mark.parametrize("choose", GENERATORS)
@pytest.mark.slow
def test_each_call_behind_a_generator_chooses_separately(load: Load, choose: str) -> None:
    plugs = "- p.fork -> p.split\n- p.split -> p.choose\n"
    flow = load(f"choose: {choose}, split: each", plugs + ORDER + PRICE)
    flow.send("p.fork", [["note", "note"], ["price"]])

    assert problems(flow) == []
    assert flow.results("p.bill") == ["price"]


@pytest.mark.parametrize("choose", GENERATORS)
@pytest.mark.slow
def test_a_skipped_join_adds_no_value_to_a_later_gather(load: Load, choose: str) -> None:
    plugs = """- p.split -> p.fork
- {from: p.bill, to: p.total, gather: p.split, on_failure: wait}
"""
    flow = load(f"choose: {choose}, split: each, total: same", CHOICE + ORDER + PRICE + plugs)
    flow.send("p.split", [["note", "note"], ["price"]])

    assert problems(flow) == []
    assert flow.results("p.total") == [["price"]]


@pytest.mark.parametrize("choose", GENERATORS)
@pytest.mark.slow
def test_the_join_is_skipped_if_a_later_call_ends_the_only_chosen_values(
    load: Load, choose: str
) -> None:
    plugs = """- {name: price, from: p.choose, to: p.check}
- {from: p.check, to: p.bill, argument: price}
"""
    flow = load(f"choose: {choose}, check: never", CHOICE + ORDER + plugs)
    flow.send("p.fork", ["price", "note"])

    assert problems(flow) == []
    assert flow.results("p.bill") == []


@pytest.mark.parametrize("choose", GENERATORS)
@pytest.mark.slow
def test_an_omitted_optional_argument_does_not_hide_a_short_generator(
    load: Load, choose: str
) -> None:
    plugs = "- p.fork -> p.orders\n- {from: p.orders, to: p.bill, argument: order}\n"
    flow = load(f"choose: {choose}, orders: two", CHOICE + PRICE + plugs)
    flow.send("p.fork", ["price"] * 3)

    assert problems(flow) == ["no value for order at position 2"]
    assert flow.results("p.bill") == ["price"] * 2


@pytest.mark.slow
def test_an_omitted_optional_argument_adds_no_record_behind_the_join(load: Load) -> None:
    def records(names: list[str]) -> list[str]:
        calls = flow.send("p.start", [names, names]).trace().calls
        return sorted(call.status for call in calls if call.socket == "p.total")

    plugs = """- p.fork -> p.split
- p.split -> p.choose
- {from: p.bill, to: p.total, argument: price}
- {from: p.start, to: p.total, argument: order}
- p.start -> p.fork
"""
    flow = load("choose: returns, split: each, start: same, total: bill", ORDER + PRICE + plugs)

    assert records(["price"]) == records(["price", "note"])
    assert flow.results("p.total") == ["price"] * 4


@pytest.mark.parametrize("choose", ["fails", "{task: fails_later, stream: true}"])
@pytest.mark.slow
def test_the_join_is_skipped_if_the_only_substitute_is_for_another_argument(
    load: Load, choose: str
) -> None:
    plugs = "- {from: p.choose, to: p.bill, argument: note, on: error}\n"
    flow = load(f"choose: {choose}", CHOICE + ORDER + PRICE + plugs)
    calls = flow.send("p.fork", ["note"]).trace().calls

    assert [call.socket for call in calls if call.status == "failed"] == ["p.choose"]
    assert flow.results("p.bill") == []
