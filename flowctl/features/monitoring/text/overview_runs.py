"""The panel of runs in the overview. Pure."""

from collections.abc import Sequence
from datetime import datetime

from flowctl.base.text.formatting import NOTHING, plural
from flowctl.features.monitoring.text.overview import Item
from flowctl.model.listed_runs import ListedRun
from flowctl.output.render.basics.lines import cut_off, line
from flowctl.output.render.basics.text_width import pad, size
from flowctl.output.render.basics.tones import Tone, tone_of
lazy from flowctl.output.render.calls import run_lists


def approvals(count: int, open_key: str) -> list[Item]:
    """Return a link to the calls that wait for a decision, if there are any."""
    text = f"◌ {plural(count, 'call')} {'waits' if count == 1 else 'wait'} for a decision"
    shown = line((text, Tone.WARN), ("; ", Tone.DIM), (open_key, Tone.KEY), " here lists them")
    return [Item(shown, view="approvals")] if count else []


def runs(listed: Sequence[ListedRun], now: datetime, width: int, queued: str) -> list[Item]:
    """Return a line for each run, with the cells that the list of runs has in this width.

    `queued` is the note about runs that are not listed.
    """
    note = [Item(cut_off(line((queued, Tone.NOTE)), width), view="queues")] if queued else []
    if not listed:
        return note or [Item(line(("no run is open or has failed", Tone.DIM)))]

    table = run_lists.runs(listed, now, width=width)
    widths = {
        index: max(size(cells[index]) for cells in table.rows)
        for index, column in enumerate(table.columns)
        if not column.wide and any(cells[index] != NOTHING for cells in table.rows)
    }

    items = []
    for run, cells, document in zip(listed, table.rows, table.items, strict=True):
        pieces = []
        for index, cell_width in widths.items():
            column = table.columns[index]
            text = pad(cells[index], cell_width, right=column.right)
            pieces.append((f"{text}  ", _tone(column.key, run)))
        items.append(Item(cut_off(line(*pieces), width), "run", run.id, run.network, "", document))

    return [*items, *note]


def _tone(key: str, run: ListedRun) -> Tone:
    tones = {
        "id": Tone.DIM,
        "task": Tone.NAME,
        "status": tone_of("status", run.status),
        "progress": Tone.NOTE,
        "note": run_lists.note_tone(run),
    }
    return tones.get(key, Tone.PLAIN)
