"""Alert rules, active alerts, and the channels that report them."""
