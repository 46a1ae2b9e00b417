"""Events, alerts and totals, and the removal of old records."""
