"""Running processors and agents: start, stop, scale, lock, and wait for a state."""

from flowctl.base.lazy_modules import load_on_first_use

load_on_first_use(__name__)
