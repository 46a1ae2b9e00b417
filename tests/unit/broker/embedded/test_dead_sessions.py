"""Each session of the embedded broker looks after those that follow it in a ring."""

from contextlib import ExitStack, closing
from pathlib import Path

from flowctl.broker.embedded.sessions import Presence, dead_successors


def test_each_dead_session_is_found_by_two_living_ones(tmp_path: Path) -> None:
    path = tmp_path / "broker.db"
    with ExitStack() as stack:
        living = [stack.enter_context(closing(Presence(path))).id for _ in range(5)]
        dead = {0, 1 << 62, *(session + step for session in living for step in (1, 2))}
        found = [dead_successors(path, own, {*living, *dead} - {own}) for own in living]
        assert dead_successors(path, living[0], dead) == dead
    assert set().union(*found) == dead
    assert {sum(session in some for some in found) for session in dead} == {2}
