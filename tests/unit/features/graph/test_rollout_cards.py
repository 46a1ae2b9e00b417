"""The card of a processor with a canary."""

from msgspec.structs import replace

from flowctl.features.graph.drawing.cards import card_rows, headline
from flowctl.features.monitoring.rules.live import ProcessorLive
from flowctl.model.cluster.evidence import Side, Sides

SIDES = Sides(
    "price", "running", Side(9, 90, 900, 9, 0.021, 0.05), Side(12, 10, 100, 50, 1.5, 2), 0
)
LIVE = ProcessorLive(desired=2, running=2, status="running", rate=50, dead_letters=3, sides=SIDES)


def texts(numbers: ProcessorLive, width: int, height: int) -> list[str]:
    return ["".join(text for text, _ in row) for row in card_rows(numbers, width, height)]


def test_both_versions_are_shown_as_far_as_they_fit() -> None:
    assert texts(LIVE, 26, 3) == [
        "◇ canary at 10%",
        " old @9  90%  ✗1.0%  21ms",
        "new @12  10%   ✗50%  1.5s",
    ]
    assert texts(LIVE, 10, 2) == [" @9  ✗1.0%", "@12   ✗50%"]
    assert "✗ 3 dead letters" in texts(LIVE, 26, 5)


def test_no_size_of_a_card_is_exceeded() -> None:
    for width in range(1, 40):
        for height in range(2, 8):
            rows = texts(LIVE, width, height)
            assert len(rows) == height
            assert max(map(len, rows[-2:])) <= width


def test_an_undecided_canary_is_the_headline() -> None:
    undecided = replace(LIVE, dead_letters=0, sides=replace(SIDES, status="undecided"))
    assert headline(undecided).wordings[0] == "canary undecided"
