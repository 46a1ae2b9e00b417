"""What waits, and why: held calls, values in joins, and messages that no worker consumes."""

from flowctl.base.lazy_modules import load_on_first_use

load_on_first_use(__name__)
