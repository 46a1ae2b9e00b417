"""Recording outcomes, publishing their messages, and acknowledging their deliveries."""
