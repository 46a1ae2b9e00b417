"""Long chains of tasks continue in further rows, and each line still leads to its card."""

from itertools import pairwise
from random import Random

import pytest
from msgspec import structs

from flowctl.features.graph.drawing.picture import PictureOptions, draw
from flowctl.features.monitoring.rules.build import Graph
from tests.support import drawings

INGEST = (
    "ingest fetch split read_page assemble classify submit poll keep_unclassified triage review"
    " index finish undo"
)


def of_tasks(pairs: list[tuple[str, str]]) -> Graph:
    return structs.replace(drawings.graph(*(f"{a}>{b}" for a, b in pairs)), of_tasks=True)


@pytest.mark.parametrize(("width", "height"), [(116, 24), (196, 22)])
def test_long_chain_fits_as_cards_with_labels(width: int, height: int) -> None:
    pairs = [*pairwise(INGEST.split()), ("poll", "triage"), ("triage", "index")]
    graph = of_tasks([*pairs, ("relay", "ingest"), ("relay", "mark_sent")])
    drawing = draw(graph, PictureOptions(width=width, height=height, has_numbers=True))
    assert drawing.layout.width <= width
    assert drawing.layout.height <= height
    assert drawing.picture.labels
    assert not drawing.is_one_line


@pytest.mark.parametrize("seed", range(20))
@pytest.mark.slow
def test_wrapped_picture_has_the_edges_of_its_graph(seed: int) -> None:
    random = Random(seed)
    names = [f"task{number}" for number in range(random.randint(8, 14))]
    further = {tuple(random.sample(names, 2)) for _ in range(random.randint(0, 4))}
    graph = of_tasks(sorted({*pairwise(names), *further, ("other", "part")}))
    drawing = draw(graph, PictureOptions(width=random.choice((76, 116)), in_bands=True))
    assert drawing.layout.width <= drawing.options.width
    drawings.read(drawing)


def test_short_flow_stays_in_one_row_on_a_small_screen() -> None:
    graph = of_tasks([*pairwise(["checkout", "price", "bill", "ship"]), ("checkout", "reserve")])
    boxes = draw(graph, PictureOptions(width=76, height=13, has_numbers=True)).layout.boxes
    assert boxes["checkout"].x < boxes["price"].x < boxes["bill"].x < boxes["ship"].x
