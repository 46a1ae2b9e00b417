"""What the jobs of the leading scheduler share.

These are cached networks, and snapshots of the fleet and the queues.
"""

from flowctl.base.lazy_modules import load_on_first_use

load_on_first_use(__name__)
