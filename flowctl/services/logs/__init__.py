"""Reading the logs of daemons, workers and calls, on this host and on others."""

from flowctl.base.lazy_modules import load_on_first_use

load_on_first_use(__name__)
