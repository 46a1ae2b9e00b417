"""What the jobs of the leading scheduler share.

These are cached networks, and snapshots of the fleet and the queues.
"""
