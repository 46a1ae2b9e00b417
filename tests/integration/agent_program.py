"""agentd with stand-ins for workers: python agent_program.py MANNER [options of agentd]."""

import os
import sys
from functools import partial
from pathlib import Path

sys.path.insert(0, str(Path(__file__).parents[2]))

from agentd import __main__ as agentd
from agentd.machine import machine

if __name__ == "__main__":
    # A test that waits for a hung worker does not wait for twenty seconds.
    silence = float(os.environ.get("SILENCE", machine.Timeouts().silence))
    machine.Timeouts = partial(machine.Timeouts, silence=silence)  # type: ignore[misc,assignment]
    agentd.WORKER = (
        sys.executable,
        "-S",
        str(Path(__file__).with_name("fake_worker.py")),
        sys.argv[1],
    )
    agentd.PRELOADED = ()  # type: ignore[assignment]
    agentd.main(sys.argv[2:])
