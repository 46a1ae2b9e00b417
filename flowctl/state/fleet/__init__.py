"""The observed state: agents, deployments, workers and schedulers."""
