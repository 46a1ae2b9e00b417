"""Aligns the cells of a table with tabulate."""

from collections.abc import Sequence

lazy from tabulate import tabulate


def aligned_lines(rows: Sequence[Sequence[str]], is_right_aligned: Sequence[bool]) -> list[str]:
    """Return a line for each row; `is_right_aligned` has a value for each column."""
    text = tabulate(
        rows,
        tablefmt="plain",
        disable_numparse=True,
        preserve_whitespace=True,  # the rails of a tree begin with spaces
        colalign=["right" if is_right else "left" for is_right in is_right_aligned],
    )
    return [line.rstrip() for line in text.splitlines()]
