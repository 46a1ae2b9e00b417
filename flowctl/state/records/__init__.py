"""Events, tags, totals and large values, and the removal of old records."""
