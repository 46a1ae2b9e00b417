"""Widgets and themes that know nothing of flowctl's objects."""
