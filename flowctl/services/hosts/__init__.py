"""Installing, upgrading and running the daemons, on this host or over SSH."""

from flowctl.lazy_modules import load_on_first_use

load_on_first_use(__name__)
