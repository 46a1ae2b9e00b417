"""Calls: their records, the commit of outcomes, the outbox, timers, joins and canvases."""
