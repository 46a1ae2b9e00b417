"""`python -m flowctl`, and the console script."""

import gc
import sys

lazy from flowctl.base import distributions, exit_codes
lazy from flowctl.cli.app import run
lazy from flowctl.errors import Misconfigured

_STARTUP_OBJECTS = 200_000
"""Objects after which the first garbage collection runs; the imports of a command create fewer."""


def _defer_first_collection() -> None:
    """Collect no garbage during the imports, which leave none.

    That saves a tenth of the time of a short command.
    """
    thresholds = gc.get_threshold()

    def restore(_phase: str, _info: dict[str, int]) -> None:
        gc.set_threshold(*thresholds)
        gc.callbacks.remove(restore)

    gc.callbacks.append(restore)
    gc.set_threshold(_STARTUP_OBJECTS)


def _require_cluster() -> None:
    """Exit if only flowctl-client is installed, which lacks the packages of the command line."""
    try:
        distributions.require_cluster("the command flowctl")
    except Misconfigured as error:
        sys.stderr.write(f"error: {error}\ntry: {error.remedy}\n")
        sys.exit(exit_codes.USAGE)


def main() -> None:
    """Run the command line."""
    _defer_first_collection()
    _require_cluster()

    try:
        run()
    finally:
        # The process ends now; a last collection would take a tenth of the time of a command.
        gc.freeze()


if __name__ == "__main__":
    main()
