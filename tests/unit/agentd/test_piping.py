"""What a program has read of a line."""

import os
import sys

from agentd.runtime.piping import Program


def test_a_program_that_ends_just_before_a_line_is_sent_has_not_read_it() -> None:
    program = Program(["true"], 0, [sys.executable])
    try:
        os.waitid(os.P_PID, program._process.pid, os.WEXITED | os.WNOWAIT)
        program.send(b"1\n")
        while not program.has_ended:
            program.handle_events()
        assert not program.has_read_input
    finally:
        program.kill()
