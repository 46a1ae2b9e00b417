"""Large values: their stores, their way into and out of them, and their collection."""
