"""The desired state: networks and their parts, secrets, locks and the change log."""

from flowctl.base.lazy_modules import load_on_first_use

load_on_first_use(__name__)
