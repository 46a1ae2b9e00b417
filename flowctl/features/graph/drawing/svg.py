"""Renders the layout of the text picture as SVG, cell for cell."""

from collections.abc import Iterator
from html import escape

from flowctl.base.text.formatting import printable
from flowctl.features.graph.drawing.frames import Frame
from flowctl.features.graph.drawing.layout import Box, Orient, Point, Wire
from flowctl.features.graph.drawing.picture import Drawing, texts
from flowctl.features.graph.drawing.renderer import TextSlot
from flowctl.features.monitoring.rules.build import Edge
from flowctl.features.monitoring.rules.live import Overlay

CELL, LINE = 8, 18
"""Pixels of a cell: its width and its height."""
_HEAD = """<svg xmlns="http://www.w3.org/2000/svg" width="{w}" height="{h}" viewBox="0 0 {w} {h}">
<style>
  text {{ font: 13px ui-monospace, monospace; fill: #1b1f24; text-anchor: middle }}
  .label {{ font-size: 11px; fill: #57606a; paint-order: stroke; stroke: #fff; stroke-width: 4px }}
  .title {{ font-weight: 600 }}
  rect {{ fill: #f6f8fa; stroke: #57606a; rx: 4px }}
  .group {{ fill: none; stroke: #8c959f; stroke-dasharray: 1 3 }}
  polyline {{ fill: none; stroke: #57606a; stroke-width: 1.5px; stroke-linejoin: round }}
  .error {{ stroke: #cf222e; stroke-dasharray: 2 3 }}
  .back {{ stroke-dasharray: 6 4 }}
  .calls {{ stroke-dasharray: 1 4 }}
</style>
<defs><marker id="head" viewBox="0 0 8 8" refX="8" refY="4" markerWidth="7" markerHeight="7"
 orient="auto"><path d="M0 0L8 4L0 8z" fill="#57606a"/></marker></defs>
<rect width="100%" height="100%" style="fill:#fff;stroke:none"/>"""


def svg(drawing: Drawing, overlay: Overlay | None = None) -> str:
    """Return a drawing as SVG."""
    layout = drawing.layout
    size = {"w": CELL * (layout.width + 2), "h": LINE * (layout.height + 2)}
    parts = [_HEAD.format(**size)]
    parts += [text for frame in layout.frames for text in _frame(frame)]
    parts += [_line(edge, layout.wires[edge.name], layout.orient) for edge in drawing.graph.edges]
    notes = {vertex.name: vertex.note for vertex in drawing.graph.vertices}
    parts += [_card(box, notes[name]) for name, box in layout.boxes.items()]
    parts += _text_elements(drawing, overlay)
    return "\n".join([*parts, "</svg>", ""])


def _at(x: float, y: float) -> str:
    return f"{CELL * (x + 1.5):g},{LINE * (y + 1.5):g}"


def _line(edge: Edge, wire: Wire, orient: Orient) -> str:
    """Return a line with both ends drawn out to the borders of the cards."""
    dx, dy = (1.0, 0.0) if orient is Orient.LR else (0.0, 1.0)
    if wire.back:
        dx = -dx
        dy = -dy

    first = wire.points[0]
    last = wire.points[-1]
    way = [_at(first.x - dx / 2, first.y - dy / 2), *map(_cell, wire.points)]
    way.append(_at(last.x + dx / 2, last.y + dy / 2))

    if edge.is_faint:
        kind = "calls"
    elif edge.error:
        kind = "error"
    else:
        kind = "back" if wire.back else "plain"

    return f'<polyline class="{kind}" marker-end="url(#head)" points="{" ".join(way)}"/>'


def _cell(point: Point) -> str:
    return _at(point.x, point.y)


def _frame(frame: Frame) -> Iterator[str]:
    """Yield the frame of a group through the middle of its cells, and its title."""
    left, top, right, bottom = frame.area
    x = CELL * (left + 0.5)
    y = LINE * (top + 0.5)
    width = CELL * (right - left + 2)
    height = LINE * (bottom - top + 2)
    yield f'<rect class="group" x="{x:g}" y="{y:g}" width="{width}" height="{height}"/>'
    place = f'x="{CELL * (left + 1)}" y="{y + 4:g}" style="text-anchor:start"'
    yield f'<text class="label" {place}>{escape(frame.name)}</text>'


def _card(box: Box, note: str) -> str:
    """Return a card; browsers show its note where the pointer is."""
    x = CELL * (box.x + 1)
    y = LINE * (box.y + 1)
    size = f'width="{CELL * box.width}" height="{LINE * box.height}"'
    hint = f"><title>{escape(printable(note))}</title></rect>" if note else "/>"
    return f'<rect x="{x}" y="{y}" {size}{hint}'


def _text_elements(drawing: Drawing, overlay: Overlay | None) -> Iterator[str]:
    for slot, text, part, *_ in texts(drawing, overlay):
        if text:
            yield _text_element(slot, text, part)


def _text_element(slot: TextSlot, text: str, kind: str) -> str:
    x = slot.x + (slot.width if slot.middle else len(text)) / 2
    place = f'x="{CELL * (x + 1):g}" y="{LINE * (slot.y + 1.5) + 4:g}"'
    return f'<text class="{kind}" {place}>{escape(text)}</text>'
