"""One factor for the intervals of periodic work, so that tests need not wait for it in real time.

With `FLOWCTL_TIME_SCALE=0.1` the scheduler plans, scales, samples, evaluates alerts and deletes old
records ten times as often. Timeouts keep their length: on a busy machine, shorter ones would
declare living processes dead.
"""

import os
from math import inf

from flowctl.errors import Misconfigured


def scaled(seconds: float) -> float:
    """Return an interval multiplied by `FLOWCTL_TIME_SCALE`, which is 1 by default.

    Raises:
        Misconfigured: the variable is not a positive number.
    """
    text = os.environ.get("FLOWCTL_TIME_SCALE", "").strip() or "1"
    try:
        factor = float(text)
    except ValueError:
        factor = 0.0
    if not 0 < factor < inf:
        raise Misconfigured(
            f'environment FLOWCTL_TIME_SCALE: invalid factor "{text}"', remedy="such as 0.5"
        )
    return seconds * factor
