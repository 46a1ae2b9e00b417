"""Aligns the cells of a table with tabulate."""

import sys
import threading
from collections.abc import Sequence
from importlib import import_module
from types import ModuleType

from flowctl.output.render.basics import text_width


def aligned_lines(rows: Sequence[Sequence[str]], is_right_aligned: Sequence[bool]) -> list[str]:
    """Return a line for each row; `is_right_aligned` has a value for each column."""
    library = _import_tabulate()
    # The rails of a tree begin with spaces. Before 0.10, a variable of the module keeps them.
    vars(library)["PRESERVE_WHITESPACE"] = True
    options = {"preserve_whitespace"}.intersection(library.tabulate.__code__.co_varnames)
    text: str = library.tabulate(
        rows,
        tablefmt="plain",
        disable_numparse=True,
        **dict.fromkeys(options, True),
        colalign=["right" if is_right else "left" for is_right in is_right_aligned],
    )
    return [line.rstrip() for line in text.splitlines()]


def _import_tabulate() -> ModuleType:
    """Import tabulate without importlib.metadata and wcwidth.

    These two would take a fifth of the time of a listing. tabulate uses importlib.metadata only to
    look up the version of tabulate. wcwidth is optional, and is replaced by `text_width`.
    """
    metadata = ModuleType("importlib.metadata")
    vars(metadata).update(version=lambda _name: "unknown", PackageNotFoundError=LookupError)
    widths = ModuleType("wcwidth")
    vars(widths).update(wcswidth=text_width.size)

    is_only_thread = threading.active_count() == 1  # another thread could import a substitute
    substitutes = [
        module
        for module in (metadata, widths)
        if is_only_thread and module.__name__ not in sys.modules
    ]

    sys.modules.update({substitute.__name__: substitute for substitute in substitutes})
    try:
        library = import_module("tabulate")
    finally:
        for substitute in substitutes:
            del sys.modules[substitute.__name__]

    vars(library).update(wcwidth=widths, WIDE_CHARS_MODE=True)
    return library
