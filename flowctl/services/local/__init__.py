"""Runs of a recipe on this machine, from start to end."""

from flowctl.base.lazy_modules import load_on_first_use

load_on_first_use(__name__)
