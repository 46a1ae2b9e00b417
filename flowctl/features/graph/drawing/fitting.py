"""Chooses the direction and the sizes of cards and labels: the largest that fit the space.

`_WITH_NUMBERS` and `_WITHOUT_NUMBERS` list the ways to draw a picture, the most detailed first. The
first way that fits is taken, and then enlarged into the remaining space.
"""

from collections.abc import Iterator, Sequence
from itertools import takewhile
from typing import NamedTuple

from msgspec import Struct
from msgspec.structs import replace

from flowctl.features.graph.drawing.bands import lay_out_in_bands
from flowctl.features.graph.drawing.labels import Level, label_width
from flowctl.features.graph.drawing.layout import (
    Layout,
    LayoutMetrics,
    OrderedComponent,
    Orient,
    lay_out,
)
from flowctl.features.monitoring.rules.build import Graph, Vertex
from flowctl.features.monitoring.rules.tasks import title_widths


class PictureOptions(Struct, frozen=True, kw_only=True):
    """How to draw a picture."""

    width: int = 0
    """Available columns; 0 for no limit."""
    height: int = 0
    """Available rows; 0 for no limit."""
    orient: Orient | None = None
    """The direction of reading; None for the one that fits best."""
    ascii: bool = False
    has_numbers: bool = False
    """Whether to reserve space for numbers."""
    level: Level | None = None
    """Detail of edge labels; None for as much as fits."""
    is_one_line: bool | None = None
    """Whether cards have only one line; None for what fits."""
    rows: int = 3
    """Maximum lines of measurements on a card."""
    columns: int = 0
    """As in `Choice`; 0 for the largest that fits."""
    spread: bool = False
    """Whether cards move apart to use the available space."""
    in_bands: bool = False
    """Whether a graph that `can_wrap` must do so."""


class Choice(NamedTuple):
    """A way to draw a graph."""

    orient: Orient
    level: Level
    columns: int = 0
    """The width of cards with numbers; in cards of one line, the width of the state."""
    is_one_line: bool = False
    """Cards of one line, placed as close as possible."""
    rows: int = 1
    """The lines of measurements on a card."""
    in_bands: bool = False
    """Whether long chains continue in further rows."""


_LR = Orient.LR
_TB = Orient.TB
_FULL, _SHORT, _RATE, _NONE = Level
_WITH_NUMBERS = (
    Choice(_LR, _FULL, 30),
    Choice(_LR, _FULL, 26),
    Choice(_LR, _SHORT, 24),
    Choice(_LR, _SHORT, 21),
    Choice(_LR, _RATE, 21),
    Choice(_LR, _RATE, 20),
    Choice(_LR, _SHORT, 17),
    Choice(_LR, _RATE, 16),
    Choice(_TB, _SHORT, 27),
    Choice(_TB, _RATE, 21),
    Choice(_TB, _RATE, 17),
    Choice(_LR, _NONE, 20),
    Choice(_LR, _NONE, 16),
    Choice(_LR, _NONE, 14),
    Choice(_TB, _NONE, 15),
    Choice(_TB, _SHORT, 19, True),
    Choice(_TB, _RATE, 13, True),
    Choice(_LR, _NONE, 12, True),
    Choice(_TB, _RATE, 9, True),
    Choice(_TB, _NONE, 9, True),
    Choice(_LR, _NONE, 0, True),
    Choice(_TB, _RATE, 0, True),
    Choice(_TB, _NONE, 0, True),
)
"""The most detailed first. The words of the state are the last to go; its sign always stays."""
_NARROW_TASKS = Choice(_LR, _NONE, 12)
"""The last choice with figures; those of tasks need fewer columns than the state of a processor."""
_BANDS_WITH_NUMBERS = tuple(
    Choice(_LR, level, columns, rows=rows, in_bands=True)
    for level, columns, rows in (
        (_SHORT, 24, 3),
        (_SHORT, 21, 2),
        (_RATE, 18, 2),
        (_RATE, 15, 2),
        (_RATE, 13, 2),
        (_RATE, 17, 1),
        (_RATE, 13, 1),
        (_NONE, 15, 1),
        (_NONE, 13, 1),
    )
)
_BANDS_WITHOUT_NUMBERS = (Choice(_LR, _SHORT, in_bands=True),)
"""Connected tasks take these before they turn, or lose their labels."""
_ROOMY = 140
"""Columns from which bands have long labels; with fewer, a chain would need too many bands."""
_NARROW = 100
"""With fewer columns, tasks lose the labels of their lines before they wrap."""
_WITHOUT_NUMBERS = (
    Choice(_LR, _FULL),
    Choice(_LR, _SHORT),
    Choice(_TB, _SHORT),
    Choice(_TB, _SHORT, is_one_line=True),
    Choice(_LR, _NONE),
    Choice(_TB, _NONE),
    Choice(_TB, _NONE, is_one_line=True),
    Choice(_LR, _NONE, is_one_line=True),
)
_COLUMNS_PER_ROW = 4
"""Keeps narrow cards from becoming tall."""
_MOST_STRETCH = {_LR: 24, _TB: 2}
_MOST_APART = {_LR: 3, _TB: 4}


def best_layout(
    graph: Graph, components: Sequence[OrderedComponent], options: PictureOptions
) -> tuple[Choice, Layout]:
    """Return the first choice that fits.

    If none does, return the first that is narrow enough, or the narrowest.
    """
    choices = list(dict.fromkeys(_allowed_choices(graph, options)))
    for choice in choices:
        if layout := _layout_if_fitting(components, _metrics_of(graph, options, choice), options):
            return _enlarge(graph, components, options, choice, layout)
    least_detailed = [choice for choice in choices if choice.level is choices[-1].level][-3:]
    if options.in_bands:
        least_detailed = least_detailed[-1:]
    layouts = [
        (choice, _lay_out(components, _metrics_of(graph, options, choice)))
        for choice in least_detailed
    ]
    return min(layouts, key=lambda pair: max(pair[1].width, options.width))


def _allowed_choices(graph: Graph, options: PictureOptions) -> Iterator[Choice]:
    is_limited = bool(options.width or options.height)
    choices_by_detail: Sequence[Choice] = _WITH_NUMBERS if options.has_numbers else _WITHOUT_NUMBERS
    if options.has_numbers and graph.of_tasks:
        choices_by_detail = tuple(
            sorted((*choices_by_detail, _NARROW_TASKS), key=lambda choice: choice.is_one_line)
        )
    if options.width and can_wrap(graph):
        choices_by_detail = _with_bands(choices_by_detail, options)

    for choice in choices_by_detail:
        if options.is_one_line is None:
            is_allowed = is_limited or not choice.is_one_line
        else:
            is_allowed = choice.is_one_line is options.is_one_line

        if is_allowed and options.orient in (None, choice.orient):
            columns = options.columns or choice.columns
            yield choice._replace(level=options.level or choice.level, columns=columns)


def _with_bands(choices_by_detail: Sequence[Choice], options: PictureOptions) -> Sequence[Choice]:
    """Return the choices for connected tasks: one row if that is readable, then bands."""
    bands: Sequence[Choice] = _BANDS_WITHOUT_NUMBERS
    one_row = [*takewhile(lambda choice: choice.orient is _LR, choices_by_detail)]
    others = choices_by_detail[len(one_row) :]
    if options.has_numbers:
        is_roomy = options.width >= _ROOMY
        bands = [choice for choice in _BANDS_WITH_NUMBERS if is_roomy or choice.level is not _SHORT]
        one_row += [Choice(_LR, _RATE, columns) for columns in (14, 13)]
    if options.has_numbers and options.width < _NARROW:
        one_row += [Choice(_LR, _NONE, columns) for columns in (16, 14, 13)]
    return bands if options.in_bands else (*one_row, *bands, *others)


def can_wrap(graph: Graph) -> bool:
    """Return whether a graph may be drawn in bands, which would cut the frames of groups."""
    has_groups = any(vertex.group for vertex in graph.vertices)
    return graph.of_tasks and bool(graph.edges) and not has_groups


def _enlarge(
    graph: Graph,
    components: Sequence[OrderedComponent],
    options: PictureOptions,
    choice: Choice,
    layout: Layout,
) -> tuple[Choice, Layout]:
    """Give the remaining space to the lines of cards, and then to the distances between cards."""
    most = min(options.rows, max(3, choice.columns // _COLUMNS_PER_ROW))
    if options.has_numbers and not choice.is_one_line:
        for rows in range(most, choice.rows, -1):
            taller = choice._replace(rows=rows)
            if enlarged := _layout_if_fitting(
                components, _metrics_of(graph, options, taller), options
            ):
                choice = taller
                layout = enlarged
                break

    if choice.in_bands or not options.spread:
        return choice, layout

    metrics = _metrics_of(graph, options, choice)
    is_horizontal = choice.orient is _LR
    layers = max((len(component.mesh.layers) for component in components), default=1)
    free = options.width - layout.width if is_horizontal else options.height - layout.height
    share = max(free // (layers + 1), min(2, free // max(1, layers - 1)))
    stretch = max(0, min(share, _MOST_STRETCH[choice.orient]))

    # Labels on horizontal lines can use the additional length.
    label = stretch * 2 // 3 if is_horizontal and metrics.label else 0
    metrics = replace(metrics, label=metrics.label + label, stretch=stretch - label)

    # A margin remains around cards that moved apart.
    inner = replace(options, height=options.height - 2) if is_horizontal else options
    for apart in range(_MOST_APART[choice.orient], -1, -1):
        if enlarged := _layout_if_fitting(
            components, replace(metrics, apart=apart), inner if apart else options
        ):
            return choice, enlarged
    return choice, layout


def _metrics_of(graph: Graph, options: PictureOptions, choice: Choice) -> LayoutMetrics:
    titles = title_widths(graph)
    cards = {
        vertex.name: _size_with_numbers(vertex, choice, titles[vertex.name])
        if options.has_numbers
        else _size_without_numbers(vertex, choice)
        for vertex in graph.vertices
    }

    is_aligned = (
        choice.is_one_line
        and choice.level is _SHORT
        and options.has_numbers
        and choice.orient is _TB
    )
    if is_aligned:  # all cards get the same size, like the rows of a table
        cards = dict.fromkeys(cards, max(cards.values(), default=(0, 0)))

    return LayoutMetrics(
        orient=choice.orient,
        cards=cards,
        label=label_width(
            graph, choice.level, has_numbers=options.has_numbers, is_horizontal=choice.orient is _LR
        ),
        dense=choice.is_one_line,
        centred=options.has_numbers and not choice.is_one_line,
        width=options.width,
        as_table=graph.of_tasks and choice.is_one_line and choice.orient is _TB,
        in_bands=choice.in_bands,
    )


def _size_without_numbers(vertex: Vertex, choice: Choice) -> tuple[int, int]:
    texts = [vertex.title] if choice.is_one_line else [vertex.title, *vertex.rows]
    height = 1 if choice.is_one_line and choice.orient is _TB else len(texts) + 2
    return max(map(len, texts)) + 4, height


def _size_with_numbers(vertex: Vertex, choice: Choice, title_width: int) -> tuple[int, int]:
    name = len(vertex.title)
    if not choice.is_one_line:
        longest = max([name if choice.in_bands else name + 2, *map(len, vertex.rows)])
        rows = choice.rows + len(vertex.rows)
        if choice.in_bands:  # a band is as high as its highest card
            rows = max(choice.rows, 1 + len(vertex.rows))
        return max(choice.columns, longest + 4), rows + 2
    # Horizontal lines need a box, as each has a row of its own.
    if choice.orient is _LR:
        return max(choice.columns, name + 4), 3
    return title_width + 5 + choice.columns, 1


def _layout_if_fitting(
    components: Sequence[OrderedComponent], metrics: LayoutMetrics, options: PictureOptions
) -> Layout | None:
    """Return the layout if it fits.

    A lower bound of its size avoids computing most of the layouts that do not fit.
    """

    def fits(width: int, height: int) -> bool:
        return width <= (options.width or width) and height <= (options.height or height)

    least_sizes = (_least_size(component, metrics) for component in components)
    if not (metrics.in_bands or all(fits(*size) for size in least_sizes)):
        return None
    layout = _lay_out(components, metrics)
    return layout if fits(layout.width, layout.height) else None


def _lay_out(components: Sequence[OrderedComponent], metrics: LayoutMetrics) -> Layout:
    return (lay_out_in_bands if metrics.in_bands else lay_out)(components, metrics)


def _least_size(component: OrderedComponent, metrics: LayoutMetrics) -> tuple[int, int]:
    """Return a lower bound of the width and height of a component; a bend takes one cell."""
    cards = [metrics.cards[name] for name in component.names]
    vertex_count = component.mesh.vertex_count
    layers = [
        [cards[item] if item < vertex_count else (1, 1) for item in row]
        for row in component.mesh.layers
    ]
    widths = [[width for width, _ in layer] for layer in layers]
    heights = [[height for _, height in layer] for layer in layers]
    gaps = len(layers) - 1
    if metrics.orient is _LR:
        return sum(map(max, widths)) + gaps * (3 + metrics.label), max(map(sum, heights))
    return max(sum(row) + len(row) - 1 for row in widths), sum(map(max, heights)) + gaps
