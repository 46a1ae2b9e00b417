"""The bars above and below the view: breadcrumbs, connection, messages and key hints. Pure."""

from __future__ import annotations

from collections.abc import Iterator, Sequence
from dataclasses import dataclass, field
from datetime import datetime

from flowctl.render.basics.lines import Line, Span, cut_off
from flowctl.render.basics.text_width import size
from flowctl.render.basics.tones import Tone
from flowctl.text.formatting import duration, one_line, plural, without_address
from flowctl.tui.core.actions import Action, Group
from flowctl.tui.core.background_reads import Link
from flowctl.tui.core.keymap import Keymap
from flowctl.tui.core.messages import Notice
from flowctl.tui.core.targets import Target

ALL = "all networks"
"""Shown instead of a network if none is selected."""
NAME = " flowctl "
STAYS = 8.0
"""Seconds for which a message is shown in the bottom bar."""

_TONES = {
    Link.CONNECTED: Tone.GOOD,
    Link.STREAMING: Tone.GOOD,
    Link.WAITING: Tone.DIM,
    Link.STALE: Tone.WARN,
    Link.GONE: Tone.WARN,
    Link.FAILED: Tone.BAD,
    Link.LOST: Tone.BAD,
}


@dataclass(frozen=True)
class State:
    """The content of the top bar."""

    trail: Sequence[str]
    context: str
    readonly: bool
    alerts: int = field(default=0, kw_only=True)
    link: Link
    age: float = 0.0
    why: str = ""
    cluster: str = ""
    """The name of the cluster; empty for the default one."""
    production: bool = False


def top(state: State, width: int) -> Line:
    """Return the top bar: breadcrumbs at the left, the state of the data at the right.

    If space is short, "all networks" and the name of the program are omitted first.
    """
    left, right = _ends(state, width, NAME, brief=False)
    for heading in (NAME, ""):
        if left[-1].text != state.trail[-1]:
            left, right = _ends(state, width, heading, brief=True)
    room = width - sum(len(span.text) for span in (*left, *right)) - 3
    if state.why and room > 9:
        why = state.why if len(state.why) <= room else without_address(state.why)
        left.append(Span(f"  {why[:room]}", Tone.BAD))
    return spread(left, right, width)


def _ends(state: State, width: int, heading: str, *, brief: bool) -> tuple[list[Span], list[Span]]:
    right = _right(state, brief=brief)
    room = width - sum(len(span.text) for span in right)
    return _trail(state.trail, room, heading), right


def _right(state: State, *, brief: bool) -> list[Span]:
    """Return the right part of the top bar; `brief` omits "all networks"."""
    right = [] if brief and state.context == ALL else [Span(state.context, Tone.NOTE)]
    if state.cluster:
        mark, tone = ("! ", Tone.CHIP) if state.production else ("", Tone.STRONG)
        right = [Span(f" {mark}{state.cluster} ", tone), Span(" "), *right]
    if state.alerts:
        right = [Span(f"! {plural(state.alerts, 'alert')}  ", Tone.BAD), *right]
    if state.readonly:
        right.append(Span("  read-only", Tone.WARN))
    return [*right, Span(f"  {_link_text(state)} ", _TONES[state.link])]


def _trail(trail: Sequence[str], room: int, heading: str) -> list[Span]:
    """Return the breadcrumbs; if space is short, only the last ones."""
    found = [Span(heading, Tone.STRONG)]
    crumbs, left = list(trail), room - len(heading) - 1
    while crumbs[:-1] not in ([], ["…"]) and len(" > ".join(crumbs)) + 1 > left:
        crumbs = ["…", *crumbs[2 if crumbs[0] == "…" else 1 :]]
    for number, crumb in enumerate(crumbs):
        found.append(Span(" > " if number else " ", Tone.DIM))
        left -= len(found[-1].text)
        found.append(Span(one_line(crumb, max(1, left)), Tone.HEAD))
        left -= len(found[-1].text)
    return found


def _link_text(state: State) -> str:
    if state.link.fresh or state.age < 1:
        return str(state.link)
    for_ = duration(float(int(state.age)))
    return f"{state.link}, {for_}" if state.link is Link.WAITING else f"{state.link}, {for_} old"


def spread(left: Sequence[Span], right: Sequence[Span], width: int) -> Line:
    """Return a line with text at both ends; only the left one is cut."""
    taken = sum(len(span.text) for span in right)
    kept, room = [], max(0, width - taken)
    for text, tone in left:
        kept.append(Span(text[:room], tone))
        room -= len(kept[-1].text)
    return Line((*kept, Span(" " * room), *right))


def recent(notices: Sequence[Notice], now: datetime) -> Notice | None:
    """Return the newest message if it is still to be shown."""
    if notices and (now - notices[-1].at).total_seconds() < STAYS:
        return notices[-1]
    return None


_HINTED = {
    "graph.bottleneck": "bottleneck", "graph.next": "problem",
    "logs.follow": "follow", "logs.level": "level", "logs.since": "since",
    "look.open": "open", "draft.add": "add", "graph.try": "try", "socket.send": "send",
    "look.messages": "messages", "look.failures": "failures", "look.trace": "waterfall",
    "look.describe": "describe", "look.logs": "logs",
    "stage.more": "scale", "processor.pause": "pause", "processor.resume": "resume",
    "queue.purge": "purge", "agent.drain": "drain", "agent.resume": "resume",
    "failure.retry": "retry", "call.replay": "run again", "schedule.fire": "run now",
    "journal.command": "copy command",
    "prompt.filter": "filter", "prompt.command": "command", "help": "all keys", "back": "back",
}  # fmt: skip
"""The actions that have a hint, the most useful first, each with a short description."""

_RUNNING = frozenset({"graph.try", "socket.send"})
"""Actions that run functions, which read-only mode refuses like changes."""


def hints(
    actions: Sequence[Action], keymap: Keymap, target: Target | None, *, readonly: bool = False
) -> list[tuple[str, str]]:
    """Return the hints of the present view: keys with short descriptions."""
    keymap = keymap.among(actions)
    known = {action.id: action for action in actions}
    found = []
    for action in (known[name] for name in _HINTED if name in known):
        if readonly and (action.group is Group.CHANGE or action.id in _RUNNING):
            continue
        if action.when is not None and (target is None or not action.when(target)):
            continue
        key = keymap.key_label(action)
        if action.id == "stage.more":
            key = f"{key} {keymap.key_label(known['stage.less'])}"
        if key:
            sought = action.id == "prompt.filter" and "text.next" in known
            found.append((key, "search" if sought else _HINTED[action.id]))
    return found


def bottom(
    chips: Sequence[Span], notice: Notice | None, keys: Sequence[tuple[str, str]], width: int
) -> Line:
    """Return the bottom bar: staged changes, else the latest message, else key hints.

    Staged changes are followed by the latest message, or by a hint how to apply them. A message is
    followed by the key hints that fit.
    """
    if chips:
        end = max((n for n, span in enumerate(chips) if span.tone is Tone.CHIP), default=-1) + 2
        spans = [*chips[:end], Span(f" {notice.text}", notice.tone)] if notice else chips
        return cut_off(Line((Span(" "), *spans)), width)
    if notice is None:
        return Line((Span(" "), *_hints(_fitting_hints(keys, width - 1))))
    text = notice.text if size(notice.text) < width else without_address(notice.text)
    spans = cut_off(Line((Span(f" {text}", notice.tone),)), width).spans
    left = width - sum(size(span.text) for span in spans) - 3
    fitting = _fitting_hints(keys, left)
    room = left - sum(_room(key) for key in fitting)
    if not fitting or room < 0:
        return Line(tuple(spans))
    return Line((*spans, Span(" " * (room + 3)), *_hints(fitting)))


def hints_within(keys: Sequence[tuple[str, str]], width: int) -> list[Span]:
    """Return the hints that there is room for, the most useful first."""
    return [*_hints(_fitting_hints(keys, width))]


def _hints(keys: Sequence[tuple[str, str]]) -> Iterator[Span]:
    for key, word in keys:
        yield from (Span(key, Tone.HEAD), Span(f" {word}  ", Tone.DIM))


def _room(hint: tuple[str, str]) -> int:
    return len(hint[0]) + len(hint[1]) + 3


def _fitting_hints(keys: Sequence[tuple[str, str]], width: int) -> list[tuple[str, str]]:
    """Return the hints that fit; the one for the help is always included."""
    kept = list(keys)
    while len(kept) > 1 and sum(map(_room, kept)) > width:
        last = len(kept) - 1
        kept.pop(last - 1 if kept[last][1] == _HINTED["help"] else last)
    return kept


def span_at(spans: Sequence[Span], x: int) -> tuple[int, int]:
    """Return the index of the span in a cell and the offset within it; the index is -1 after the last one."""
    for number, span in enumerate(spans):
        if x < size(span.text):
            return number, x
        x -= size(span.text)
    return -1, 0


def key_at(spans: Sequence[Span], x: int) -> str:
    """Return the key whose hint is shown in a cell; empty if there is none.

    A hint is a key with the tone of a heading, followed by its description in a dim tone.
    """
    number, inside = span_at(spans, x)
    if number > 0 and spans[number].tone is Tone.DIM:
        number, inside = number - 1, 0
    if number < 0 or spans[number].tone is not Tone.HEAD:
        return ""
    before = spans[number].text[: inside + 1]
    keys = spans[number].text.split()
    return keys[min(before.rstrip().count(" "), len(keys) - 1)]
