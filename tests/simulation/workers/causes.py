"""Recognizes the known faults of the engine that need stepped workers; see `known_faults.py`."""

from __future__ import annotations

from tests.simulation.graph import Flow
from tests.simulation.laws import Violation


