"""Entry point of a worker: `python -m agentd.worker TOKEN ASSIGNMENT`."""

import gc
import sys

if __name__ == "__main__":
    # Imports leave no garbage. Searching for it takes a seventh of the time that a worker needs to
    # start.
    gc.disable()
    from agentd.worker.main import main
    from flowctl.base.deferred_imports import load_own_modules

    load_own_modules()
    gc.freeze()
    gc.enable()
    sys.exit(main(sys.argv[1:]))
