"""Queues and their messages: inspect, move, purge, delay and clean up."""
