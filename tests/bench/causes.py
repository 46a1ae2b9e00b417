"""`errors explain`: how often it finds planted causes, and causes of random failures; its time in a long history."""

from functools import partial
from pathlib import Path

from flowctl.services.repairs import failed_calls, failures
from tests.bench.figures import Notes
from tests.bench.large import _connect, _databases, _open, best, history
from tests.bench.options import Options
from tests.support.planted_causes import PLANTED, subjects, trial

TRIALS, RANDOM_TRIALS = 5, 200
CALLS = 1_100_000
"""A tenth is of the failing socket: too many to read them all, so they are probed."""
_INPUTS = """UPDATE call SET input_type = 'application/json',
    input = '{"id": "' || id || '", "country": "' || CASE WHEN status = 'failed' THEN 'CH' ELSE 'DE' END || '"}',
    failure = CASE WHEN status = 'failed' THEN '{"type": "KeyError", "message": "CH"}' END,
    error = CASE WHEN status = 'failed' THEN 'KeyError: CH' ELSE '' END
    WHERE processor = 'p00000'"""


def measure(home: Path, notes: Notes, _options: Options) -> None:
    """Simulate, then measure on both databases."""
    notes.take("simulated", _rates)
    for name, url in _databases():
        notes.take(f"{name}/{CALLS:,} calls, s", partial(_time, home / name, url()))


def _rates() -> dict[str, float]:
    planted = [
        (subjects(trial(seed, 1000, 0.01, cause)), cause.about)
        for cause in PLANTED.values()
        for seed in range(TRIALS)
    ]
    false = sum(
        bool(trial(seed, (50, 200, 800)[seed % 3], (0.02, 0.1, 0.3, 0.5)[seed % 4]).causes)
        for seed in range(RANDOM_TRIALS)
    )
    return {
        "planted causes found, and no other, %": 100 * sum(found == [about] for found, about in planted) / len(planted),
        "random failures with a cause, %": 100 * false / RANDOM_TRIALS,
    }  # fmt: skip


def _time(home: Path, url: str) -> float:
    with _open(home, url) as control:
        history(control, CALLS)
        with _connect(control.settings.state) as connection:
            connection.cursor().execute(_INPUTS)
        explain = partial(failures.explain, control, failed_calls.Choice(processor="p00000"))
        assert "have country=CH; none" in explain()[0][0].summary
        return best(explain)
