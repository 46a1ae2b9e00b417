"""The steps of one call with their durations, as text."""

from collections.abc import Sequence

from flowctl.model.calls.timing import Step


def times_text(steps: Sequence[Step]) -> str:
    """Return one line for each step, and one for their sum.

    >>> print(times_text([("function", 0.0012), ("commit", 0.0004)]), end="")
        1.20 ms  function
        0.40 ms  commit
        1.60 ms  total
    """
    total = ("total", sum(seconds for _, seconds in steps))
    return "".join(f"{1000 * seconds:8.2f} ms  {name}\n" for name, seconds in [*steps, total])
