"""A web shop whose orders are paid and confirmed in the background."""
