"""The fixtures for the parts of a scheduler."""

from tests.support.scheduler_fixtures import beat, clock, control, declare, term

__all__ = ["beat", "clock", "control", "declare", "term"]
