"""Operations on whole runs: where they are now, and replays with all that followed."""

from flowctl.base.lazy_modules import load_on_first_use

load_on_first_use(__name__)
