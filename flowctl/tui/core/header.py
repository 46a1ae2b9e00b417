"""The header: the user's place, the state of cluster and connection, and the tabs. Pure."""

from collections.abc import Sequence
from dataclasses import dataclass
from typing import NamedTuple

from flowctl.base.text.formatting import duration, one_line, plural, without_address
from flowctl.output.render.basics.boxes import fit
from flowctl.output.render.basics.lines import Line, Span
from flowctl.output.render.basics.text_width import size
from flowctl.output.render.basics.tones import Tone
from flowctl.tui.core.background_reads import Link

ONE_ROW = 190
"""From this width, the tabs are in the first row."""
_TONES = {
    Link.CONNECTED: Tone.DIM,
    Link.STREAMING: Tone.DIM,
    Link.WAITING: Tone.DIM,
    Link.STALE: Tone.WARN,
    Link.GONE: Tone.WARN,
    Link.FAILED: Tone.BAD,
    Link.LOST: Tone.BAD,
}


class Label(NamedTuple):
    """A text of the header, and what a click on it does."""

    text: str
    tone: Tone = Tone.PLAIN
    click: str | int = ""
    """The ID of an action, or a number of levels to go up in the trail."""


class Tab(NamedTuple):
    """A view, or the menu, with the key and the ID of the action that opens it."""

    key: str
    name: str
    action: str
    current: bool = False


@dataclass(frozen=True, kw_only=True)
class State:
    """The content of the header."""

    trail: Sequence[str]
    """The breadcrumbs, from the top level to the present view."""
    network: str
    """Empty if none is selected."""
    noun: str = "network"
    """What the user calls a network."""
    link: Link
    """Whether the data of the view is current, or why not."""
    tabs: Sequence[Tab] = ()
    readonly: bool = False
    problems: int | None = None
    """None if it is unknown."""
    alerts: int = 0
    age: float = 0.0
    """Seconds since the view got data."""
    why: str = ""
    """Why the last read failed."""
    cluster: str = ""
    """The name of the cluster; empty for the default one."""
    production: bool = False


def selection(network: str, noun: str) -> str:
    """Return the selected network, or the words for all."""
    return network or f"all {noun}s"


def rows(state: State, width: int) -> list[list[Label]]:
    """Return the rows of the header, each `width` cells wide if the right end fits."""
    if width < ONE_ROW:
        return [_status(state, [], width), _tabs(state.tabs, width)]
    return [_status(state, _tabs(state.tabs, width), width)]


def lines(header: Sequence[Sequence[Label]], width: int) -> list[Line]:
    """Return the rows as lines."""
    return [fit(Line(tuple(Span(*label[:2]) for label in row)), width) for row in header]


def clicked(row: Sequence[Label], x: int) -> str | int:
    """Return what a click on a cell does; empty for nothing."""
    for label in row:
        if (x := x - size(label.text)) < 0:
            return label.click
    return ""


def _size(labels: Sequence[Label]) -> int:
    return sum(size(label.text) for label in labels)


def _room(tabs: Sequence[Tab]) -> int:
    return sum(len(tab.key + tab.name) + 3 for tab in tabs)


def _tabs(tabs: Sequence[Tab], width: int) -> list[Label]:
    """Return the tabs that fit: the first ones, the current one, and the last (the menu)."""
    shown = list(tabs)
    if shown and _room(shown) > width:
        shown[-1] = shown[-1]._replace(name="…")
    while len(shown) > 2 and _room(shown) > width:
        shown.pop(-3 if shown[-2].current else -2)
    labels: list[Label] = []
    for key, name, action, current in shown:
        tones = (Tone.HERE, Tone.HERE) if current else (Tone.KEY, Tone.PLAIN)
        labels += [Label(f" {key}", tones[0], action), Label(f" {name} ", tones[1], action)]
    return labels


def _status(state: State, tabs: Sequence[Label], width: int) -> list[Label]:
    """Return the place at the left and the state at the right. The current view is cut last."""
    right = [*tabs, Label("  "), *_health(state, tabs=bool(tabs))]
    room = width - _size(right)
    why = without_address(state.why)
    left = _location_labels(state, max(room // 2, room - size(why) - 2) if why else room)
    if why and (spare := room - _size(left) - 2) > 9:
        text = state.why if size(state.why) <= spare else one_line(why, spare)
        left.append(Label(f"  {text}", Tone.BAD))
    return [*left, Label(" " * (room - _size(left))), *right]


def _health(state: State, *, tabs: bool) -> list[Label]:
    labels = []
    if state.readonly:
        labels.append(Label("read-only  ", Tone.WARN))
    if state.link.fresh and state.problems is not None:
        labels.append(_problems(state.problems, state.alerts))
    since = duration(float(int(state.age)))
    age = f", {since}" if state.link is Link.WAITING else f", {since} old"
    link = f"{state.link}{'' if state.link.fresh or state.age < 1 else age} "
    labels.append(Label(link, _TONES[state.link]))
    # Tabs in the same row stay in their place while these texts change.
    reserved = 38 if state.readonly else 27
    padding = " " * (reserved - _size(labels)) if tabs else ""
    return [Label(padding), *labels]


def _problems(problems: int, alerts: int) -> Label:
    if problems:
        return Label(f"✗ {plural(problems, 'problem')}  ", Tone.BAD, "view.overview")
    if alerts:
        return Label(f"▲ {plural(alerts, 'alert')}  ", Tone.WARN, "view.alerts")
    return Label("✓ no problems  ", Tone.GOOD, "view.overview")


def _location_labels(state: State, room: int) -> list[Label]:
    """Return program, cluster, network and trail; omit what matters least until they fit."""
    program = [Label(" flowctl ", Tone.HEAD, "menu")]
    mark, tone = ("! ", Tone.CHIP) if state.production else ("", Tone.STRONG)
    name = f" {mark}{state.cluster} " if mark else state.cluster
    cluster = [Label(name, tone, "context")] if state.cluster else []
    network = [Label(selection(state.network, state.noun), Tone.NAME, "context")]
    chosen = network if state.network else []

    *parents, here = [
        Label(crumb, Tone.PLAIN if up else Tone.STRONG, up or "")
        for up, crumb in reversed(list(enumerate(reversed(state.trail))))
    ]
    folded = [Label("…", Tone.DIM, 1)] if parents else []

    labels: list[Label] = []
    for start, crumbs in (
        (program, [*cluster, *network, *parents]),
        (program, [*cluster, *chosen, *parents]),
        (program, [*cluster, *chosen, *folded]),
        ([], [*cluster, *chosen, *folded]),
    ):
        labels = [*start, Label(" ")]
        labels += [label for crumb in crumbs for label in (crumb, Label(" ▸ ", Tone.DIM))]
        if _size(labels) + size(here.text) <= room:
            break

    return [*labels, here._replace(text=one_line(here.text, max(1, room - _size(labels))))]
