"""Recorded calls: their pages, their retention, and the history of their changes."""

from flowctl.base.lazy_modules import load_on_first_use

load_on_first_use(__name__)
