"""Simple tables: deployments, sockets, plugs, tasks and schedulers."""

from __future__ import annotations

from flowctl.render.basics.kinds import plural_of
from flowctl.tui.core.listview import ListView
from flowctl.tui.core.view import View


def _listing(kind_word: str, sentence: str) -> type[View]:
    class Listing(ListView):
        word, words, kind = plural_of(kind_word), sentence, kind_word

    Listing.__name__ = Listing.__qualname__ = plural_of(kind_word).capitalize()
    return Listing


LISTED = (
    _listing("deployment", "Deployments: concurrency assigned to each agent"),
    _listing("socket", "Sockets of processors: task, schedule, queue"),
    _listing("plug", "Plugs: connections between sockets"),
    _listing("task", "Tasks: the functions that sockets call"),
    _listing("scheduler", "Schedulers; one of them is the leader"),
)
