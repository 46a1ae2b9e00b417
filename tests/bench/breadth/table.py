"""The table of the features (pure). A figure is `PART/CASE/FEATURE, beside YARDSTICK/MEASURE`."""

from tests.bench.figures import Figures, markdown_table

BESIDE = ", beside "
MILLISECONDS, RATIO = "ms", "ratio"
_PARTS = ("breadth-embedded", "breadth-servers")
_HEADERS = ("feature", "yardstick", "embedded, ms", "ratio", "with servers, ms", "ratio")


def table(figures: Figures) -> str:
    """Return each feature with its CPU time, and the ratio to its yardstick."""
    names = (name.rpartition("/")[0] for part in _PARTS for name in figures.below(f"{part}/"))
    columns = [(part, measure) for part in _PARTS for measure in (MILLISECONDS, RATIO)]
    rows = [
        [
            *name.partition("/")[2].split(BESIDE),
            *(figures.cell(f"{part}/{name}/{measure}") for part, measure in columns),
        ]
        for name in dict.fromkeys(names)
    ]
    return markdown_table(rows, _HEADERS)
