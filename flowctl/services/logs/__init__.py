"""Reading the logs of daemons, workers and calls, on this host and on others."""
