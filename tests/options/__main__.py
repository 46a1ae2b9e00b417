"""Try every law on every line, and print the violations.

`python -m tests.options [REGEX]` takes some minutes; the expression selects lines. It also adds to each
line the other options of its command, and prints those that make no difference. Review these: one may
be implied by the line, or select all of the sample; any other needs a mark such as `UnusedWith`.
"""

import re
import sys
from pathlib import Path
from tempfile import mkdtemp

from tests.options import cases, laws, sample
from tests.options.trials import open_trials


def main(pattern: str = "") -> int:
    faults = 0
    with open_trials(Path(mkdtemp(prefix="flowctl-options-"))) as run:
        sample.fill(run)
        for text in filter(re.compile(pattern).search, cases.LINES):
            line = laws.Line.parse(text)
            for doubt in laws.combinations_act(run, line):
                print(f"to review: {text}: {doubt}", flush=True)
            for law in (*laws.OF_EACH_LINE, *laws.OF_CHANGES, *laws.OF_OUTPUT):
                for fault in law(run, line):
                    print(f"{text}: {fault}", flush=True)
                    faults += 1
        for text in filter(re.compile(pattern).search, cases.LISTINGS):
            for fault in laws.selection_is_listed(
                run, laws.Line.parse(text), cases.LISTINGS[text], 2
            ):
                print(f"{text}: {fault}", flush=True)
                faults += 1
    return bool(faults)


if __name__ == "__main__":
    sys.exit(main(*sys.argv[1:]))
