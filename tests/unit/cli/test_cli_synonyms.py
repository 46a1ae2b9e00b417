"""`--concurrency` and `--slots`, and `--cpus`, the older name of both."""

import pytest

from agentd.__main__ import command_line
from flowctl.model.synonyms import OLDER
from tests.surface.listing import options


@pytest.mark.parametrize("name", ["--slots", "--cpus"])
def test_an_agent_takes_both_names(name: str) -> None:
    assert command_line().parse_args([name, "8"]).slots == 8


def test_every_command_with_a_cpus_flag_accepts_concurrency() -> None:
    known = set(options())
    older = [name.rpartition(" ")[0] for name in known if name.endswith(" --cpus")]
    assert len(older) == 6
    current = [name for name, before in OLDER.items() if before == "cpus"]
    for command in older:
        assert sum(f"{command} --{name}" in known for name in current) == 1, command
