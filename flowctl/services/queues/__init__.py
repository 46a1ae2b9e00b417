"""Queues and their messages: inspect, move, purge, delay and clean up."""

from flowctl.base.lazy_modules import load_on_first_use

load_on_first_use(__name__)
